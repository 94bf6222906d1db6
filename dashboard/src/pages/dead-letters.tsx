/** Dead letters, grouped by cause and error, and the messages of one group. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { DeadGroup, Groups, Overview, Page as PageOf } from "../types.ts";
import { at, withQuery } from "../api.ts";
import { useLive } from "../live.ts";
import { useMay, useMayAll } from "../user.ts";
import { Ago, Count, Empty, NoneVisible, Page, Pending, Table } from "../components.tsx";
import { link, type Route } from "../route.ts";
import { cause, nameOf, plural, sentence } from "../format.ts";
import { Messages } from "./messages.tsx";
import { RedriveDialog, type Selection } from "./redrive.tsx";
import { Workers } from "./workers.tsx";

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
  // Grouping reads the messages, but the overview counts them with only the inspect permission.
  const readsAll = useMayAll("consume");
  const counted = useLive<Overview>(readsAll ? null : "overview").data?.dead_letters ?? 0;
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
      {!readsAll && (
        <p class="callout">
          {counted > total && `Dead-letter queues hold ${plural(counted, "message")}. `}
          Listing dead letters requires the consume permission on their queue, which you
          {may("consume") ? " have only for some queues." : " do not have."}
        </p>
      )}
      {readsAll && data.groups.length === 0 && (
        <Empty>
          <NoneVisible what="dead letters">There are no dead letters.</NoneVisible> New ones can
          take ten seconds to appear. A <a href={link(["queues"])}>queue</a> keeps the messages that
          fail if it has “Maximum attempts” or a “Dead-letter destination” in its settings.
        </Empty>
      )}
      {!readsAll && may("consume") && data.groups.length === 0 && (
        <Empty>
          There are no dead letters that you may read. New ones can take ten seconds to appear.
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
  const path = withQuery(at`queues/${queue}/messages`, { ...only, count: 1 });
  const first = useLive<PageOf<unknown>>(path).data;
  const isEmpty = first?.items.length === 0 && !first.next;
  return (
    <Page
      title={error || sentence(why) || "Dead letters"}
      about={<span class="hint">{error && why} in {from ? nameOf(from) : queue}</span>}
    >
      <div class="tools">
        <a class="button" href={link(["dead-letters"])}>All dead letters</a>
        {may("consume") && !isEmpty && (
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
