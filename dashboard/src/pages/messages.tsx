/** Browses and filters the messages of a queue without consuming them. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { at, change, refresh, request, withQuery } from "../api.ts";
import { Count, Empty, Pending, Table, Tag } from "../components.tsx";
import { Dialog, notify } from "../dialog.tsx";
import { bytes, cause, exact, moment, plural } from "../format.ts";
import { useLive, usePolled } from "../live.ts";
import { attemptsOf, death, matches, preview, sizeOf, type Filter } from "../message.ts";
import type { Explained, Page, QueuedMessage } from "../types.ts";
import { Content, Pairs } from "./content.tsx";
import { DeadLetterActions } from "./dead-letter.tsx";
import { Findings } from "./findings.tsx";

/** The size of a page. A search stops once it has found at least this many messages. */
const COUNT = 25;
/** A search reads at most this many batches of this size before the user has to continue it. */
const SEARCH = { batches: 20, count: 100 };
const NO_FILTER: Filter = { text: "", state: "" };

const STATES: Record<string, string> = {
  ready: "Ready",
  delivered: "Unacked",
  delayed: "Delayed",
  blocked: "Blocked by key",
  leaving: "Being removed",
};

interface Found extends Page<QueuedMessage> {
  /** The number of messages that were compared with the filter. Null without a filter. */
  searched: number | null;
}

/** Loads the next page. The broker cannot search bodies, so the filter is applied here. */
async function load(
  path: string,
  after: string | null,
  filter: Filter,
  signal: AbortSignal,
): Promise<Found> {
  const get = (after: string | null, count: number) =>
    request<Page<QueuedMessage>>("GET", withQuery(path, { after, count }), undefined, signal);
  if (!filter.text && !filter.state) return { ...await get(after, COUNT), searched: null };
  const found = { items: [] as QueuedMessage[], next: after, searched: 0 };
  for (let batch = 0; batch < SEARCH.batches; batch++) {
    const { items, next } = await get(found.next, SEARCH.count);
    found.items.push(...items.filter((one) => matches(one, filter)));
    found.searched += items.length;
    found.next = next;
    if (!next || found.items.length >= COUNT) break;
  }
  return found;
}

/** Only an empty, unfiltered list is polled, so that rows do not move while the user reads them. */
function whileEmpty({ items, searched }: Found): number {
  return items.length === 0 && searched === null ? 3000 : 0;
}

interface MessagesProps {
  queue: string;
  /** Query parameters that select a group of dead letters. */
  only?: Record<string, string>;
}

export function Messages({ queue, only }: MessagesProps): JSX.Element {
  const [{ filter, pages }, setView] = useState({ filter: NO_FILTER, pages: [] as string[] });
  const path = withQuery(at`queues/${queue}/messages`, only ?? {});
  const after = pages.at(-1) ?? null;
  const key = withQuery(path, { after, ...filter });
  const { data, problem } = usePolled(key, (end) => load(path, after, filter, end), whileEmpty);
  const turnTo = (pages: string[]) => { setView({ filter, pages }); };
  if (!data) return <Pending problem={problem} />;
  const { items, next, searched } = data;
  const none = searched !== null ? "No messages match the filter."
    : pages.length > 0 ? "There are no more messages."
    : only ? "No dead letters are left in this group." : "This queue has no messages.";
  return (
    <>
      <div class="tools">
        <FilterFields hasState={!only} apply={(filter) => { setView({ filter, pages: [] }); }} />
        <span class="hint" role="status">
          {searched === null
            ? "Oldest first"
            : `${plural(items.length, "match", "matches")} in ${plural(searched, "message")}`}
        </span>
        <button class="end" onClick={refresh}>Refresh</button>
      </div>
      {problem && <Pending problem={problem} />}
      {items.length === 0
        ? <Empty>{none}{searched !== null && next && " Choose Next to search further."}</Empty>
        : <MessageTable queue={queue} of={items} />}
      {(pages.length > 0 || next) && (
        <div class="pages">
          <button disabled={pages.length === 0} onClick={() => { turnTo(pages.slice(0, -1)); }}>
            Previous
          </button>
          <button
            disabled={!next || next === after}
            onClick={() => { if (next) turnTo([...pages, next]); }}
          >
            Next
          </button>
        </div>
      )}
    </>
  );
}

interface FilterProps {
  hasState: boolean;
  apply: (filter: Filter) => void;
}

/** The filter's fields. A change is applied once the user pauses typing. */
function FilterFields({ hasState, apply }: FilterProps): JSX.Element {
  const [typed, setTyped] = useState(NO_FILTER);
  useEffect(() => {
    if (typed === NO_FILTER) return;
    const timer = setTimeout(() => { apply(typed); }, 250);
    return () => { clearTimeout(timer); };
  }, [typed]);
  return (
    <>
      <input
        type="search"
        placeholder="Filter by body, ID, key or header"
        aria-label="Filter messages"
        value={typed.text}
        onInput={(event) => { setTyped({ ...typed, text: event.currentTarget.value }); }}
      />
      {hasState && (
        <select
          aria-label="State"
          value={typed.state}
          onChange={(event) => { setTyped({ ...typed, state: event.currentTarget.value }); }}
        >
          <option value="">All states</option>
          {Object.entries(STATES).filter(([state]) => state !== "leaving").map(([state, label]) => (
            <option key={state} value={state}>{label}</option>
          ))}
        </select>
      )}
    </>
  );
}

function MessageTable({ queue, of }: { queue: string; of: QueuedMessage[] }): JSX.Element {
  const [open, setOpen] = useState("");
  const head = (
    <>
      <th>Time</th>
      <th class="wide">ID</th>
      <th class="number wide">Size</th>
      <th class="number wide">Attempts</th>
      <th class="wide">State</th>
      <th>Body</th>
    </>
  );
  return (
    <Table label="Messages" head={head}>
      {of.map((one) => (
        <Row
          key={one.id}
          queue={queue}
          one={one}
          isOpen={open === one.id}
          toggle={() => { setOpen(open === one.id ? "" : one.id); }}
        />
      ))}
    </Table>
  );
}

interface RowProps {
  queue: string;
  one: QueuedMessage;
  isOpen: boolean;
  toggle: () => void;
}

function Row({ queue, one, isOpen, toggle }: RowProps): JSX.Element {
  const size = sizeOf(one.message);
  return (
    <>
      <tr>
        <td class="short">{one.enqueued ? moment(one.enqueued) : "–"}</td>
        <td class="short wide"><code>{one.id}</code></td>
        <td class="number wide" title={`${exact(size)} B`}>{bytes(size)}</td>
        <td class="number wide"><Count of={attemptsOf(one)} /></td>
        <td class="short wide">
          {STATES[one.state] ?? one.state}
          {one.failed > 0 && <Tag isBad>{exact(one.failed)} failed</Tag>}
        </td>
        <td class="preview">
          <button class="quiet small disclosure" aria-expanded={isOpen} onClick={toggle}>
            <code>{preview(one.message)}</code>
          </button>
        </td>
      </tr>
      {isOpen && <tr class="expanded"><td colSpan={6}><Details queue={queue} one={one} /></td></tr>}
    </>
  );
}

function Details({ queue, one }: { queue: string; one: QueuedMessage }): JSX.Element {
  const [isDeleting, setDeleting] = useState(false);
  // For a ready message, the explanation would only repeat that of the queue.
  const isHeld = one.state !== "ready" && one.state !== "leaving";
  const path = withQuery(at`queues/${queue}/explain`, { message: one.id });
  const { data } = useLive<Explained>(isHeld ? path : null, 0);
  const remove = async () => {
    await change("DELETE", at`queues/${queue}/messages/${one.id}`);
    notify("Deleted the message.");
  };
  return (
    <div class="details">
      {data && <Findings of={data.findings} />}
      <Pairs of={facts(one)} />
      <Content of={one.message} />
      <div class="buttons start">
        {death(one.message, "queue") && <DeadLetterActions queue={queue} message={one} />}
        <button class="small" onClick={() => { setDeleting(true); }}>Delete</button>
      </div>
      {isDeleting && (
        <Dialog
          title="Delete this message?"
          verb="Delete the message"
          isDangerous
          act={remove}
          close={() => { setDeleting(false); }}
        >
          <p>The message will be deleted permanently. It will not be dead-lettered.</p>
        </Dialog>
      )}
    </div>
  );
}

/** Returns the origin and the delivery history of a message. */
function facts(one: QueuedMessage): Record<string, string> {
  const { message, client_id, user, until } = one;
  const origin = death(message, "queue");
  const exchange = origin ? death(message, "exchange") : message.exchange;
  const queue = origin ? `queue ${origin}` : "this queue";
  const why = [cause(death(message, "cause")), death(message, "error")].filter(Boolean).join(": ");
  return {
    ID: one.id,
    State: STATES[one.state] ?? one.state,
    Size: bytes(sizeOf(message)),
    Attempts: exact(attemptsOf(one)),
    Priority: String(one.priority ?? ""),
    "Published by": [client_id, user && `user ${user}`].filter(Boolean).join(", ") || "unknown",
    "Published to": exchange ? `exchange ${exchange}` : queue,
    "Routing key": (origin ? death(message, "key") : message.key) ?? "",
    "Publisher's timestamp": message.timestamp ? moment(message.timestamp) : "",
    "Dead-lettered from": origin && `${origin}, ${moment(Number(death(message, "time")))}`,
    Reason: origin && why,
    "Delayed until": until ? moment(until) : "",
    "Last error": one.reason ?? "",
  };
}
