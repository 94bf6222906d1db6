/** Dead letters, grouped by cause and error, and the messages of one group. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { DeadGroup } from "../types.ts";
import { useLive } from "../live.ts";
import { useMay } from "../user.ts";
import { Ago, Count, Empty, Page, Pending, Table } from "../components.tsx";
import { link, type Route } from "../route.ts";
import { cause, nameOf, plural, sentence } from "../format.ts";
import { Messages } from "./messages.tsx";
import { RedriveDialog, type Selection } from "./redrive.tsx";
import { Workers } from "./workers.tsx";

interface Groups {
  groups: DeadGroup[];
  is_complete: boolean;
}

export function DeadLettersPage({ route }: { route: Route }): JSX.Element {
  const queue = route.query.get("queue");
  if (queue === null) return <AllGroups />;
  const get = (name: string) => route.query.get(name);
  return (
    <OneGroup selection={{ queue, cause: get("cause"), error: get("error"), from: get("from") }} />
  );
}

function AllGroups(): JSX.Element {
  const { data, problem } = useLive<Groups>("dead-letters");
  const [selection, select] = useState<Selection | null>(null);
  const may = useMay();
  if (!data) return <Page title="Dead letters"><Pending problem={problem} /></Page>;
  const head = (
    <>
      <th>Reason</th>
      <th class="number">Messages</th>
      <th class="number wide">Newest</th>
      <th class="number wide">Oldest</th>
      <th><span class="unseen">Actions</span></th>
    </>
  );
  const total = data.groups.reduce((sum, group) => sum + group.messages, 0);
  return (
    <Page
      title="Dead letters"
      about={total > 0 && <span class="hint">{plural(total, "message")}</span>}
    >
      <Workers />
      {data.groups.length === 0 && (
        <Empty>
          There are no dead letters. To keep the messages that fail, set “Maximum attempts” or a
          “Dead-letter destination” in the settings of a <a href={link(["queues"])}>queue</a>.
        </Empty>
      )}
      {!data.is_complete && (
        <p class="callout">There are too many dead letters to count, so some are not included.</p>
      )}
      {data.groups.length > 0 && (
        <Table label="Dead letters by cause and error" head={head}>
          {data.groups.map((group) => (
            <Group
              key={JSON.stringify([group.queue, group.from, group.cause, group.error])}
              group={group}
              redrive={may("consume") ? () => { select(group); } : undefined}
            />
          ))}
        </Table>
      )}
      {selection && (
        <RedriveDialog selection={selection} close={() => { select(null); }} />
      )}
    </Page>
  );
}

interface GroupProps {
  group: DeadGroup;
  redrive: (() => void) | undefined;
}

function Group({ group, redrive }: GroupProps): JSX.Element {
  const { queue, from, error } = group;
  const why = error || sentence(cause(group.cause));
  return (
    <tr>
      <th scope="row">
        <a href={link(["dead-letters"], { queue, cause: group.cause, error, from })}>{why}</a>
        <span class="hint under">{error && cause(group.cause)} in {nameOf(from)}</span>
      </th>
      <td class="number"><Count of={group.messages} /></td>
      <td class="number wide"><Ago since={group.newest} ago /></td>
      <td class="number wide"><Ago since={group.oldest} ago /></td>
      <td class="number">
        {redrive && (
          <button class="small" aria-label={`Redrive: ${why}`} onClick={redrive}>
            Redrive
          </button>
        )}
      </td>
    </tr>
  );
}

function OneGroup({ selection }: { selection: Selection }): JSX.Element {
  const [isAsking, setAsking] = useState(false);
  const may = useMay();
  const { queue, error, from } = selection;
  const why = selection.cause ? cause(selection.cause) : "";
  const only = Object.fromEntries(
    Object.entries({ cause: selection.cause, error, from }).filter(([, value]) => value !== null),
  ) as Record<string, string>;
  return (
    <Page
      title={error || sentence(why) || "Dead letters"}
      about={<span class="hint">{error && why} in {from ? nameOf(from) : queue}</span>}
    >
      <div class="tools">
        <a class="button" href={link(["dead-letters"])}>All dead letters</a>
        {may("consume") && (
          <button class="primary" onClick={() => { setAsking(true); }}>Redrive all</button>
        )}
      </div>
      <Workers />
      <Messages queue={queue} only={only} />
      {isAsking && (
        <RedriveDialog selection={selection} close={() => { setAsking(false); }} />
      )}
    </Page>
  );
}
