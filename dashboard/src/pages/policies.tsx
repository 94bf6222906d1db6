/** The policies and operator policies of the namespace. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Page as PageOf, Policy } from "../types.ts";
import { change } from "../api.ts";
import { Dialog, notify } from "../dialog.tsx";
import { useLive } from "../live.ts";
import { useMayAll } from "../user.ts";
import { Card, Empty, Page, Pending, Table } from "../components.tsx";
import { display, SETTINGS } from "../settings.ts";
import { nameOf, pathOf, PolicyDialog, TARGETS } from "./policy.tsx";

type Question = { about: "edit"; of: Policy | null } | { about: "delete"; of: Policy } | null;

const SECTIONS = [
  { isOperator: false, title: "Policies", about: "A policy applies settings to the queues and " +
    "exchanges whose names match its pattern. If several match, the highest priority wins." },
  { isOperator: true, title: "Operator policies", about: "An operator policy applies in " +
    "addition to the ordinary policy and overrides it. For limits, the lowest value applies." },
];

export function PoliciesPage(): JSX.Element {
  const { data, problem } = useLive<PageOf<Policy>>("policies");
  const [question, setQuestion] = useState<Question>(null);
  const mayChange = useMayAll("configure");
  const close = () => { setQuestion(null); };
  return (
    <Page title="Policies">
      {data && mayChange && (
        <div class="tools">
          <button class="primary" onClick={() => { setQuestion({ about: "edit", of: null }); }}>
            New policy
          </button>
        </div>
      )}
      {(problem ?? !data) && <Pending problem={problem} />}
      {data && SECTIONS.map(({ isOperator, title, about }) => {
        const policies = data.items.filter((one) => one.operator === isOperator)
          .sort((a, b) => b.priority - a.priority);
        return (
          <Card key={title} title={title} class="stacked">
            <p class="hint">{about}</p>
            {policies.length === 0
              ? <Empty>There are no {title.toLowerCase()}.</Empty>
              : (
                <Table label={title} head={<Head />}>
                  {policies.map((one) => (
                    <Row key={one.name} policy={one} open={mayChange ? setQuestion : null} />
                  ))}
                </Table>
              )}
          </Card>
        );
      })}
      {question?.about === "edit" && <PolicyDialog policy={question.of} close={close} />}
      {question?.about === "delete" && <Delete policy={question.of} close={close} />}
    </Page>
  );
}

function Head(): JSX.Element {
  return (
    <>
      <th>Name</th>
      <th>Pattern</th>
      <th>Settings</th>
      <th><span class="unseen">Actions</span></th>
    </>
  );
}

interface RowProps {
  policy: Policy;
  /** Null if the user may not change policies. */
  open: ((question: Question) => void) | null;
}

function Row({ policy, open }: RowProps): JSX.Element {
  const { name, pattern, apply_to, priority, settings, alternate } = policy;
  return (
    <tr>
      <th scope="row">{name}<span class="hint under">Priority {priority}</span></th>
      <td class="breakable">
        {pattern ? <code>{pattern}</code> : "All names"}
        <span class="hint under">{TARGETS[apply_to] ?? apply_to}</span>
      </td>
      <td class="breakable">
        <ul>
          {SETTINGS.filter((one) => one.name in settings).map((one) => (
            <li key={one.name}>{one.label}: {display(one, settings[one.name])}</li>
          ))}
          {alternate && <li>Alternate exchange: {alternate}</li>}
        </ul>
      </td>
      <td class="number">
        {open && (
          <>
            <button class="quiet small" aria-label={`Edit ${nameOf(policy)}`}
              onClick={() => { open({ about: "edit", of: policy }); }}>
              Edit
            </button>
            <button class="quiet small" aria-label={`Delete ${nameOf(policy)}`}
              onClick={() => { open({ about: "delete", of: policy }); }}>
              Delete
            </button>
          </>
        )}
      </td>
    </tr>
  );
}

function Delete({ policy, close }: { policy: Policy; close: () => void }): JSX.Element {
  const act = async () => {
    await change("DELETE", pathOf(policy));
    notify(`Deleted ${nameOf(policy)}.`);
  };
  return (
    <Dialog title={`Delete ${nameOf(policy)}?`} verb="Delete the policy" isDangerous act={act}
      close={close}>
      <p>
        Its settings stop applying at once. If another policy matches the same queues or exchanges,
        that policy applies instead, and its limits can remove messages.
      </p>
    </Dialog>
  );
}
