/** The search box of every page, and the results of a search. */
import type { JSX } from "preact";
import { useLayoutEffect, useMemo, useState } from "preact/hooks";
import { Empty, Field, Page, Problem } from "../components.tsx";
import { statusOf, useScan, type Query, type Scan } from "../find.ts";
import { exact, plural } from "../format.ts";
import { useLive, usePolled } from "../live.ts";
import { dedupKeyIn, idIn } from "../message.ts";
import { link, type Route } from "../route.ts";
import type { Overview } from "../types.ts";
import { useMay, useMayAll } from "../user.ts";
import { MessageTable } from "./message-table.tsx";
import { QueueField } from "./queue-field.tsx";
import { summary } from "./timeline.tsx";

const FIELDS = {
  "": "All fields",
  id: "ID",
  correlation_id: "Correlation ID",
  dedup_key: "Deduplication key",
  ordering_key: "Ordering key",
  header: "Header",
  body: "Body",
};

/** Opens the results. If they are already open, the search starts over. */
function search(event: Event, query: { text: string }): void {
  event.preventDefault();
  const hash = link(["messages"], { ...query, text: query.text.trim() });
  if (hash === location.hash) dispatchEvent(new HashChangeEvent("hashchange"));
  else location.hash = hash;
}

export function SearchBox(): JSX.Element | null {
  const [text, setText] = useState("");
  if (!useMay()("consume")) return null;
  const submit = (event: Event) => {
    search(event, { text });
    setText("");
  };
  return (
    <form class="find" role="search" onSubmit={submit}>
      <input type="search" placeholder="Find a message" aria-label="Find a message"
        autocapitalize="none" value={text}
        onInput={(event) => { setText(event.currentTarget.value); }} />
    </form>
  );
}

export function SearchPage({ route }: { route: Route }): JSX.Element {
  const get = (name: string) => route.query.get(name) ?? "";
  const query = useMemo(() => ({ text: get("text"), by: get("by"), queue: get("queue") }), [route]);
  const [typed, setTyped] = useState(query);
  useLayoutEffect(() => { setTyped(query); }, [query]);
  const readsAll = useMayAll("consume");
  if (!useMay()("consume")) {
    return <Page title="Search"><Empty>Searching requires the consume permission.</Empty></Page>;
  }
  return (
    <Page title="Search">
      <form class="tools question query" onSubmit={(event) => { search(event, typed); }}>
        <Field label="Text">
          <input required autocapitalize="none" value={typed.text}
            onInput={(event) => { setTyped({ ...typed, text: event.currentTarget.value }); }} />
        </Field>
        <Field label="Search by">
          <select value={typed.by}
            onChange={(event) => { setTyped({ ...typed, by: event.currentTarget.value }); }}>
            {Object.entries(FIELDS).map(([by, name]) => (
              <option key={by} value={by}>{name}</option>
            ))}
          </select>
        </Field>
        <QueueField label="Queue" placeholder="All queues" value={typed.queue}
          set={(queue) => { setTyped({ ...typed, queue }); }} />
        <button class="primary">Search</button>
      </form>
      <p class="hint">
        The search is case-sensitive.
        {typed.by === "header" ? " Enter a whole value, or NAME=VALUE."
          : typed.by && typed.by !== "body" && " Enter the whole value."}
        {!readsAll && " It covers only the queues that you have permission to consume from."}
      </p>
      {query.text && <Results query={query} />}
    </Page>
  );
}

function Results({ query }: { query: Query }): JSX.Element {
  const scan = useScan(query);
  const all = useLive<Overview>(useMayAll("consume") && !query.queue ? "overview" : null, 0).data;
  const key = dedupKeyIn(query.text);
  const id = !query.by || query.by === "id" ? (key ? query.text : idIn(query.text)) : null;
  const isEmpty = scan.phase === "done" && scan.items.length === 0;
  // The broker may remember the outcome of an ID. Many order numbers look like IDs, so this waits
  // until nothing else has matched, unless the text names a key.
  const wanted = id && (isEmpty || key) ? encodeURIComponent(id) : null;
  const status = usePolled(wanted, (end) => statusOf(id ?? "", end), 0).data;
  const timeline = link(["messages", id ?? ""]);
  const total = all ? all.ready + all.delayed + all.open : 0;
  return (
    <>
      <ScanProgress scan={scan} total={total} />
      {scan.items.length > 0 && <MessageTable of={scan.items} mode="search" />}
      {status && status.state !== "unknown" ? (
        <p class="callout breakable">
          <code>{key ?? id}</code> is a {key ? "deduplication key" : "message ID"}.{" "}
          {summary(status)}{" "}
          <a href={timeline}>View its timeline</a>
        </p>
      ) : (
        <p class={isEmpty ? "breakable" : "breakable hint"}>
          A message that has left its queue can be found only by its ID, or by its deduplication key
          as <code>key:KEY</code>.{" "}
          {id && <a href={timeline}>Look up {id}{!key && " as a message ID"}</a>}
        </p>
      )}
    </>
  );
}

const PHASES = {
  running: "Searching…",
  paused: "Search paused.",
  canceled: "Search canceled.",
  failed: "Search incomplete.",
  done: "Search complete.",
};

/** `total` is an estimate of the number of messages, or 0 if there is none. */
export function ScanProgress({ scan, total = 0 }: { scan: Scan; total?: number }): JSX.Element {
  const { phase, scanned, items } = scan;
  const isRunning = phase === "running";
  return (
    <>
      {scan.problem && <Problem text={scan.problem} />}
      <div class="tools scan">
        {phase !== "done" && (
          <button onClick={isRunning ? scan.cancel : scan.resume}>
            {isRunning ? "Cancel search" : "Continue search"}
          </button>
        )}
        {isRunning && (scanned < total
          ? <progress key="known" aria-label="Search progress" value={scanned / total} />
          : <progress aria-label="Search progress" />)}
        <span role="status" aria-busy={isRunning}>
          {PHASES[phase]} {plural(items.length, "match", "matches")} in {exact(scanned)}
          {scanned === 1 ? " message" : " messages"}{phase !== "done" && " so far"}.
        </span>
      </div>
    </>
  );
}
