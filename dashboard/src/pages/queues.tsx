/** The list of queues. The broker searches, sorts and paginates it, so it can be any length. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Page as PageOf, Queue } from "../types.ts";
import { withQuery } from "../api.ts";
import { useLive } from "../live.ts";
import { contentsOf } from "../queue-role.ts";
import { Ago, Count, Page, Pending, Rate, Search, Table } from "../components.tsx";
import { link, setQuery, type Route } from "../route.ts";
import { bytes, exact } from "../format.ts";
import { NewQueueButton } from "./new-queue.tsx";
import { NoQueues } from "./no-queues.tsx";
import { QueueTags } from "./queue.tsx";

const COUNT = 50;

/** The columns, with the broker's sort key for those that have one. */
const COLUMNS = [
  { sort: "name", name: "Name", class: "" },
  { sort: "ready", name: "Ready", class: "number" },
  { sort: "open", name: "Unacked", class: "number" },
  { sort: null, name: "Delayed", class: "number wide" },
  { sort: null, name: "Consumers", class: "number wide" },
  { sort: "published", name: "Publish rate", class: "number wide" },
  { sort: "delivered", name: "Deliver rate", class: "number wide" },
  { sort: "oldest", name: "Oldest message", class: "number wide" },
  { sort: "bytes", name: "Size", class: "number wide" },
] as const;

export function QueuesPage({ route }: { route: Route }): JSX.Element {
  const search = route.query.get("search") ?? "";
  const sort = route.query.get("sort") ?? "name";
  const descending = route.query.get("descending") ?? "";
  // Changing the search or the order returns to the first page.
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
        <Search label="Search queues" value={search} />
        <span class="hint" role="status">
          {data && (total === 1 ? "1 queue" : `${exact(total)} queues`)}
        </span>
        <NewQueueButton />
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
    // The first click sorts names in ascending order and numbers in descending order.
    const isUp = sort === name ? descending === "true" : name === "name";
    setQuery({ sort: name, descending: isUp ? "" : "true" });
  };
  const order = descending ? "descending" : "ascending";
  return (
    <>
      {COLUMNS.map((column) => (
        <th
          key={column.name}
          class={column.class}
          aria-sort={sort === column.sort ? order : undefined}
        >
          {column.sort
            ? <button type="button" onClick={() => { by(column.sort); }}>{column.name}</button>
            : column.name}
        </th>
      ))}
    </>
  );
}

function Row({ queue }: { queue: Queue }): JSX.Element {
  // Dead letters and results normally have no consumers.
  const isIdle = queue.ready > 0 && queue.subscriptions === 0 && contentsOf(queue) === "work";
  return (
    <tr>
      <th scope="row">
        <a href={link(["queues", queue.name])}>{queue.name}</a>
        <QueueTags queue={queue} />
      </th>
      <td class="number"><Count of={queue.ready} /></td>
      <td class="number"><Count of={queue.open} /></td>
      <td class="number wide"><Count of={queue.delayed} /></td>
      <td class={`number wide ${isIdle ? "warn-text" : ""}`}>{queue.subscriptions}</td>
      <td class="number wide"><Rate of={queue.rates.published} /></td>
      <td class="number wide"><Rate of={queue.rates.delivered} /></td>
      <td class="number wide">{queue.oldest ? <Ago since={queue.oldest} /> : "–"}</td>
      <td class="number wide">{bytes(queue.bytes)}</td>
    </tr>
  );
}
