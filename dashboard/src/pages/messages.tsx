/** Browses and filters the messages of a queue without consuming them. */
import type { JSX } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { at, refresh, withQuery } from "../api.ts";
import { Empty, Pending } from "../components.tsx";
import { useScan } from "../find.ts";
import { useLive } from "../live.ts";
import { death, stateIn, stateName } from "../message.ts";
import type { Listed, Page, QueuedMessage } from "../types.ts";
import { MessageTable } from "./message-table.tsx";
import { ScanProgress } from "./search.tsx";

/** The size of a page. */
const COUNT = 25;
const NO_FILTER = { text: "", state: "" };
const STATES = ["ready", "delivered", "delayed", "blocked", "dead"];

type Filter = typeof NO_FILTER;

interface MessagesProps {
  queue: string;
  /** Query parameters that select a group of dead letters. */
  only?: Record<string, string>;
}

export function Messages(props: MessagesProps): JSX.Element {
  const [filter, setFilter] = useState(NO_FILTER);
  const isFiltered = filter.text !== "" || filter.state !== "";
  return (
    <>
      <div class="tools">
        <FilterFields hasState={!props.only} apply={setFilter} />
        <span class="hint">Oldest first</span>
        <button class="end" onClick={isFiltered ? () => { setFilter({ ...filter }); } : refresh}>
          Refresh
        </button>
      </div>
      {isFiltered ? <Filtered {...props} filter={filter} /> : <Unfiltered {...props} />}
    </>
  );
}

function Filtered({ queue, only = {}, filter }: MessagesProps & { filter: Filter }): JSX.Element {
  const keep = ({ message }: Listed) => Object.entries(only).every(([name, value]) =>
    value === (name === "from" ? `queue:${death(message, "queue")}` : death(message, name)));
  const query = useMemo(() => ({ ...filter, queue, keep }), [filter, queue, JSON.stringify(only)]);
  const scan = useScan(query);
  return (
    <>
      <ScanProgress scan={scan} />
      {scan.items.length > 0 && <MessageTable of={scan.items} mode="queue" />}
      {scan.items.length === 0 && scan.phase === "done" && (
        <Empty>No messages match the filter.{filter.text && " It is case-sensitive."}</Empty>
      )}
    </>
  );
}

/** Only an empty list is polled, so that rows do not move while the user reads them. */
function whileEmpty({ items }: Page<QueuedMessage>): number {
  return items.length === 0 ? 3000 : 0;
}

function Unfiltered({ queue, only }: MessagesProps): JSX.Element {
  const [pages, turnTo] = useState<string[]>([]);
  const after = pages.at(-1) ?? null;
  const path = withQuery(at`queues/${queue}/messages`, { ...only, after, count: COUNT });
  const { data, problem } = useLive(path, whileEmpty);
  const items = useMemo(
    () => data?.items.map((one) => ({ ...one, queue, state: stateIn(queue, one) })) ?? [], [data]);
  if (!data) return <Pending problem={problem} />;
  const { next } = data;
  const none = pages.length > 0 ? "There are no more messages."
    : only ? "No dead letters are left in this group." : "This queue has no messages.";
  return (
    <>
      {problem && <Pending problem={problem} />}
      {items.length === 0
        ? <Empty>{none}</Empty>
        : <MessageTable key={after} of={items} mode="queue" />}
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
    const timer = setTimeout(() => { apply({ ...typed, text: typed.text.trim() }); }, 250);
    return () => { clearTimeout(timer); };
  }, [typed]);
  return (
    <>
      <input
        type="search"
        autocapitalize="none"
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
          {STATES.map((state) => <option key={state} value={state}>{stateName(state)}</option>)}
        </select>
      )}
    </>
  );
}
