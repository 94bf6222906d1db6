/** The list of push subscriptions, on its own page and on the page of a queue. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { at, change } from "../api.ts";
import {
  Ago, Card, Empty, NoneVisible, Page, Pending, ResourceLink, Table, Tag, Truncated,
} from "../components.tsx";
import { attempt } from "../dialog.tsx";
import { useList } from "../live.ts";
import { link, setQuery, type Route } from "../route.ts";
import type { Push, PushResponse } from "../types.ts";
import { useMay } from "../user.ts";
import { PushDialog, Secret } from "./push-dialog.tsx";

const STATES: Record<string, string> = {
  denied: "URL not allowed",
  unauthorized: "owner not allowed",
  no_queue: "queue missing",
};

export function PushesPage({ route }: { route: Route }): JSX.Element {
  const { data, problem } = useList<Push>("pushes");
  const [created, setCreated] = useState<Push | null>(null);
  const may = useMay();
  // The source of a new subscription is in the URL, so that a queue's page can link to the dialog.
  const from = route.query.get("new");
  return (
    <Page title="Push subscriptions">
      {may("configure") && (
        <div class="tools">
          <button class="primary" onClick={() => { setQuery({ new: "queue:" }); }}>
            New push subscription
          </button>
        </div>
      )}
      {(problem ?? !data) && <Pending problem={problem} />}
      {data?.items.length === 0 && (
        <Empty>
          <NoneVisible what="push subscriptions">There are no push subscriptions yet.</NoneVisible>
          {" "}A push subscription sends each message of a queue to a URL, as a signed webhook.
        </Empty>
      )}
      {data && data.items.length > 0 && <Pushes of={data.items} />}
      {data && <Truncated list={data} />}
      {from !== null && data && (
        <PushDialog
          push={null}
          from={from}
          taken={data.items.map((one) => one.name)}
          saved={setCreated}
          close={() => { setQuery({ new: "" }); }}
        />
      )}
      {from === null && created?.secret && (
        <Secret of={created} close={() => { setCreated(null); }} />
      )}
    </Page>
  );
}

/** The push subscriptions of one queue, if it has any. */
export function PushesOfQueue({ name }: { name: string }): JSX.Element | null {
  const own = useList<Push>("pushes").data?.items.filter((one) => one.from === `queue:${name}`);
  if (!own?.length) return null;
  return <Card title="Push subscriptions"><Pushes of={own} isOfOne /></Card>;
}

function Pushes({ of, isOfOne = false }: { of: Push[]; isOfOne?: boolean }): JSX.Element {
  const may = useMay();
  const head = (
    <>
      <th>Subscription</th>
      {!isOfOne && <th class="wide">Queue</th>}
      <th>Latest response</th>
      <th><span class="unseen">Actions</span></th>
    </>
  );
  return (
    <div class="stacked">
      <Table label="Push subscriptions" head={head}>
        {of.map((push) => (
          <tr key={push.name}>
            <th scope="row">
              <a href={link(["pushes", push.name])}>{push.name}</a><PushState of={push} />
              <span class="hint under">{push.url}</span>
              {push.problem && <span class="hint under warn-text">{push.problem}</span>}
            </th>
            {!isOfOne && (
              <td class="wide breakable">{push.from ? <ResourceLink to={push.from} /> : "–"}</td>
            )}
            <td class="short"><Latest of={push.responses[0]} /></td>
            <td class="number">
              {may("configure") && (
                <button class="quiet small" onClick={() => togglePush(push)}
                  aria-label={`${push.paused ? "Resume" : "Pause"} ${push.name}`}>
                  {push.paused ? "Resume" : "Pause"}
                </button>
              )}
            </td>
          </tr>
        ))}
      </Table>
    </div>
  );
}

function Latest({ of }: { of: PushResponse | undefined }): JSX.Element {
  if (!of) return <>–</>;
  return <><Outcome of={of} /> <span class="hint"><Ago since={of.at} ago /></span></>;
}

export function Outcome({ of }: { of: PushResponse }): JSX.Element {
  return <span class={of.outcome === "delivered" ? "" : "warn-text"}>{outcomeText(of)}</span>;
}

/** Describes a response: delivered (200), unreachable. */
export function outcomeText({ outcome, status }: PushResponse): string {
  return status === undefined ? outcome : `${outcome} (${status})`;
}

export function PushState({ of: { state, from } }: { of: Push }): JSX.Element {
  return (
    <>
      <Tag isBad={state !== "active" && state !== "starting"}>{STATES[state] ?? state}</Tag>
      {from === undefined && <Tag>dial-back</Tag>}
    </>
  );
}

/** Pauses a push subscription, or resumes it if it is paused. */
export function togglePush({ name, paused }: Push): Promise<void> {
  return attempt(async () => {
    await change("POST", paused ? at`pushes/${name}/resume` : at`pushes/${name}/pause`);
    return `${paused ? "Resumed" : "Paused"} push subscription ${name}.`;
  });
}
