/** Dead letters as a work bench: by cause and error, one or all, as they are or mended. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { DeadGroup } from "../answers.ts";
import { useLive } from "../live.ts";
import { useMay } from "../me.ts";
import { Ago, Count, Empty, Page, Pending, Table } from "../parts.tsx";
import { link, type Route } from "../route.ts";
import { cause, nameOf, plural } from "../words.ts";
import { Messages } from "./messages.tsx";
import { SendBack, type Selection } from "./send-back.tsx";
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
      <th>Why</th>
      <th class="number">Messages</th>
      <th class="number wide">Last</th>
      <th class="number wide">First</th>
      <th><span class="unseen">What to do</span></th>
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
        <Empty command="courant set queue:NAME max-attempts=5">
          There are none. Messages that fail too often are kept here if their queue says how often
          that is:
        </Empty>
      )}
      {!data.is_complete && (
        <p class="callout">There are more than were counted; the groups show the first of them.</p>
      )}
      {data.groups.length > 0 && (
        <Table label="Dead letters by cause and error" head={head}>
          {data.groups.map((group) => (
            <Group
              key={JSON.stringify([group.queue, group.from, group.cause, group.error])}
              group={group}
              sendBack={may("consume") ? () => { select(group); } : undefined}
            />
          ))}
        </Table>
      )}
      {selection && (
        <SendBack selection={selection} close={() => { select(null); }} />
      )}
    </Page>
  );
}

interface GroupProps {
  group: DeadGroup;
  sendBack: (() => void) | undefined;
}

function Group({ group, sendBack }: GroupProps): JSX.Element {
  const { queue, from, error } = group;
  const why = error || cause(group.cause);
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
        {sendBack && (
          <button class="small" aria-label={`Send back: ${why}`} onClick={sendBack}>
            Send back
          </button>
        )}
      </td>
    </tr>
  );
}

function OneGroup({ selection }: { selection: Selection }): JSX.Element {
  const [isAsking, setAsking] = useState(false);
  const { queue, error, from } = selection;
  const why = selection.cause ? cause(selection.cause) : "dead letters";
  const only = Object.fromEntries(
    Object.entries({ cause: selection.cause, error, from }).filter(([, value]) => value !== null),
  ) as Record<string, string>;
  return (
    <Page
      title={error || why}
      about={<span class="hint">{why}{from && ` in ${nameOf(from)}`}</span>}
    >
      <div class="tools">
        <a class="button" href={link(["dead-letters"])}>All dead letters</a>
        <button class="primary" onClick={() => { setAsking(true); }}>Send all of these back</button>
      </div>
      <Workers />
      <Messages queue={queue} only={only} />
      {isAsking && (
        <SendBack selection={selection} close={() => { setAsking(false); }} />
      )}
    </Page>
  );
}
