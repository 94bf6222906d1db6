/** All queues: the broker searches, sorts and pages, so that any number of them is quick. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Page as PageOf, Queue } from "../answers.ts";
import { withQuery } from "../api.ts";
import { useLive } from "../live.ts";
import { Ago, Count, Empty, Page, Pending, Speed, Table, Tag } from "../parts.tsx";
import { link, setQuery, type Route } from "../route.ts";
import { inEffect } from "../settings.ts";
import { bytes, exact } from "../words.ts";

const COUNT = 50;

/** Columns that can be sorted, by the words of the broker. */
const COLUMNS = [
  { sort: "name", name: "Queue", class: "" },
  { sort: "ready", name: "Waiting", class: "number" },
  { sort: "open", name: "Handled now", class: "number wide" },
  { sort: "published", name: "In /s", class: "number" },
  { sort: "delivered", name: "Out /s", class: "number" },
  { sort: "oldest", name: "Oldest waits", class: "number wide" },
  { sort: "bytes", name: "Size", class: "number wide" },
] as const;

export function QueuesPage({ route }: { route: Route }): JSX.Element {
  const search = route.query.get("search") ?? "";
  const sort = route.query.get("sort") ?? "name";
  const descending = route.query.get("descending") ?? "";
  // Pages belong to one order and one search.
  const order = JSON.stringify([search, sort, descending]);
  const [turned, setTurned] = useState<{ order: string; pages: string[] }>({ order, pages: [] });
  const pages = turned.order === order ? turned.pages : [];
  const turnTo = (pages: string[]) => { setTurned({ order, pages }); };
  const after = pages.at(-1) ?? "";
  const path = withQuery("queues", { search, sort, descending, after, count: COUNT });
  const { data, problem } = useLive<PageOf<Queue>>(path);
  const total = data?.total ?? data?.items.length ?? 0;
  const from = pages.length * COUNT;
  return (
    <Page title="Queues">
      <div class="tools">
        <input
          type="search"
          placeholder="Search queues"
          aria-label="Search queues"
          value={search}
          onInput={(event) => { setQuery({ search: event.currentTarget.value }); }}
        />
        <span class="hint" role="status">
          {data && (total === 1 ? "1 queue" : `${exact(total)} queues`)}
        </span>
      </div>
      {(problem ?? !data) && <Pending problem={problem} />}
      {data?.items.length === 0 && <NoQueues search={search} />}
      {data && data.items.length > 0 && (
        <Table label="Queues" head={<Head sort={sort} descending={descending} />}>
          {data.items.map((queue) => <Row key={queue.name} queue={queue} />)}
        </Table>
      )}
      {data && (pages.length > 0 || data.next) && (
        <div class="pages">
          <button disabled={pages.length === 0} onClick={() => { turnTo(pages.slice(0, -1)); }}>
            Previous
          </button>
          <span class="hint">{exact(from + 1)} to {exact(from + data.items.length)}</span>
          <button
            disabled={!data.next}
            onClick={() => { if (data.next) turnTo([...pages, data.next]); }}
          >
            Next
          </button>
        </div>
      )}
    </Page>
  );
}

function Head({ sort, descending }: { sort: string; descending: string }): JSX.Element {
  const by = (name: string) => {
    // Numbers are interesting from the top, names from A.
    const isUp = sort === name ? descending === "true" : name === "name";
    setQuery({ sort: name, descending: isUp ? "" : "true" });
  };
  const order = descending ? "descending" : "ascending";
  return (
    <>
      {COLUMNS.map((column) => (
        <th
          key={column.sort}
          class={column.class}
          aria-sort={sort === column.sort ? order : undefined}
        >
          <button type="button" onClick={() => { by(column.sort); }}>{column.name}</button>
        </th>
      ))}
      <th class="number wide">Consumers</th>
    </>
  );
}

function Row({ queue }: { queue: Queue }): JSX.Element {
  // Dead letters wait for people.
  const isIdle = queue.ready > 0 && queue.subscriptions === 0 && !queue.name.endsWith("/dead");
  return (
    <tr>
      <th scope="row">
        <a href={link(["queues", queue.name])}>{queue.name}</a>
        {inEffect(queue).paused === true && <Tag isBad>paused</Tag>}
      </th>
      <td class="number"><Count of={queue.ready} /></td>
      <td class="number wide"><Count of={queue.open} /></td>
      <td class="number"><Speed of={queue.rates?.published} /></td>
      <td class="number"><Speed of={queue.rates?.delivered} /></td>
      <td class="number wide">{queue.oldest ? <Ago since={queue.oldest} /> : "–"}</td>
      <td class="number wide">{bytes(queue.bytes)}</td>
      <td class={`number wide ${isIdle ? "warn-text" : ""}`}>{queue.subscriptions}</td>
    </tr>
  );
}

function NoQueues({ search }: { search: string }): JSX.Element {
  if (search) return <Empty>No queue has “{search}” in its name.</Empty>;
  return (
    <Empty command='courant pub queue:hello "first message" --declare'>
      There is no queue yet. This makes one, with a message in it:
    </Empty>
  );
}
