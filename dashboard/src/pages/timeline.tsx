/** The page of one message: its state, why it failed, its events and its queued copies. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { refresh } from "../api.ts";
import { Ago, Card, Page, Pending, ResourceLink, Tag } from "../components.tsx";
import { statusOf } from "../find.ts";
import { cause, exact, moment, sentence } from "../format.ts";
import { entriesOf, type Entry } from "../history.ts";
import { usePolled } from "../live.ts";
import { dedupKeyIn, failureOf, keyOf, sizeOf, stateName } from "../message.ts";
import { link, type Route } from "../route.ts";
import type { Failure, Listed, MessageStatus } from "../types.ts";
import { useMayAll } from "../user.ts";
import { Content } from "./content.tsx";
import { EarlierFailure, LastFailure } from "./failure.tsx";
import { Details } from "./message-details.tsx";
import { MessageTable } from "./message-table.tsx";

/** The number of events that are shown before the user expands the list. */
const EVENTS_SHOWN = 10;
/** More copies than this are listed in a table. */
const CARDS_MAX = 3;

const SUMMARIES: Record<string, string> = {
  ready: "is ready for delivery",
  delayed: "is delayed",
  blocked: "is waiting for an earlier message with the same ordering key",
  delivered: "was delivered and is still unacked",
  leaving: "is being moved or dead-lettered",
  dead: "is a dead letter",
  acked: "was acknowledged",
  canceled: "was canceled",
  discarded: "was discarded without an ack",
};

const EVENTS: Record<string, string> = {
  failed: "Attempt failed in",
  dead_lettered: "Dead-lettered from",
  moved: "Moved from",
  canceled: "Canceled in",
  discarded: "Discarded from",
  acked: "Acknowledged in",
};

const TONES: Record<string, string> = {
  acked: "good", dead: "bad", dead_lettered: "bad", discarded: "bad", failed: "bad",
};

/** Describes the state of a known message in one sentence. */
export function summary({ state, copies }: MessageStatus): string {
  const queued = copies.filter((one) => one.state !== "retained");
  if (queued.length > 1) return `The message has ${exact(queued.length)} queued copies.`;
  const [one] = queued;
  const until = one?.until ? ` until ${moment(one.until)}` : "";
  const place = one ? ` in queue ${one.queue}` : "";
  return `The message ${SUMMARIES[state] ?? `has the state “${state}”`}${until}${place}.`;
}

function lastFailure(events: Entry[]): string {
  const [last, before] = events.filter((one) => TONES[one.event] === "bad").reverse();
  if (!last) return "";
  // The consumer's reason is recorded with the final attempt.
  const isFinal = last.event !== "failed" && ["max-attempts", "rejected"].includes(last.cause);
  const reason = last.reason || (isFinal && before?.queue === last.queue && before.reason);
  return [cause(last.cause), reason].filter(Boolean).join(": ");
}

function whileQueued({ state, copies }: MessageStatus): number {
  if (state === "acked") return 0;
  return state === "leaving" ? 1000 : copies.length > 0 ? 5000 : 0;
}

export function TimelinePage({ route }: { route: Route }): JSX.Element {
  const [, id = ""] = route.path;
  const key = dedupKeyIn(id);
  // A key can contain a question mark, which `usePolled` would take for the start of a query.
  const { data, problem } =
    usePolled(encodeURIComponent(id), (signal) => statusOf(id, signal), whileQueued);
  // Only the first ID still finds the message after a retry or a move.
  const first = data?.copies[0]?.first_id ?? id;
  useEffect(() => {
    if (first !== id) location.replace(link(["messages", first]));
  }, [first]);
  const title = key ? `Message with key ${key}` : `Message ${id}`;
  if (!data || first !== id) {
    const search = link(["messages"], { text: key ?? id, by: key ? "dedup_key" : "id" });
    return (
      <Page title={title}>
        <Pending problem={problem} />
        {problem && <a href={search}>Search for this {key ? "key" : "ID"}</a>}
      </Page>
    );
  }
  const { state, copies, result } = data;
  const entries = entriesOf(data);
  const failure = copies.map(failureOf).find(Boolean) ?? lastFailure(entries);
  // The failures of a job that has succeeded in the end all stay collapsed.
  const featured = state === "acked" ? undefined : data.failures?.at(-1);
  const latest = entries.findLast((one) => one.event === "failed")?.failure;
  return (
    <Page title={title} about={<Tag isBad={TONES[state] === "bad"}>{stateName(state)}</Tag>}>
      {problem && <Pending problem={problem} />}
      <div class={`callout breakable ${TONES[state] ?? ""}`} role="status">
        {state === "unknown" ? <Unknown isKey={key !== null} of={data} /> : <p>{summary(data)}</p>}
        {failure && state !== "acked" && <p><b>Last failure:</b> {failure}</p>}
      </div>
      {featured && <LastFailure of={featured} isLatest={featured === latest} />}
      <Events of={entries} since={data.since} featured={featured} />
      <Copies of={copies} />
      {result && (
        <Card title="Result">
          <div class="details">
            <Content of={result.message} isCut={sizeOf(result.message) < (result.bytes ?? 0)} />
          </div>
        </Card>
      )}
    </Page>
  );
}

function Unknown({ isKey, of }: { isKey: boolean; of: MessageStatus }): JSX.Element {
  const readsAll = useMayAll("consume");
  const name = isKey ? "key" : "ID";
  return (
    <>
      <p>The broker has no record of this {name}.</p>
      <p>
        {isKey
          ? "The message may have been canceled, or its deduplication window may have ended"
          : `The message may have left its queue before ${moment(of.since)}`}
        , or the {name} may be mistyped or from another namespace.
        {!readsAll && " It may also be in a queue that you have no permission to consume from."}
      </p>
    </>
  );
}

interface EventsProps {
  of: Entry[];
  since: number;
  /** The failure whose details are shown above the timeline. */
  featured: Failure | undefined;
}

function Events({ of, since, featured }: EventsProps): JSX.Element {
  const [isAll, setAll] = useState(false);
  // The publish stays visible while older events are hidden.
  const rows = of.map((one, at) => ({ one, at })).filter(({ one, at }) =>
    isAll || at >= of.length - EVENTS_SHOWN || one.event === "published");
  return (
    <Card title="Timeline" side={<button class="small" onClick={refresh}>Refresh</button>}>
      {rows.length < of.length && (
        <button class="small" onClick={() => { setAll(true); }}>
          Show all {exact(of.length)} events
        </button>
      )}
      {of.length === 0 ? <p>No failures or other events are recorded.</p> : (
        <ol class="timeline">
          {rows.map(({ one, at }) => <Row key={at} of={one} featured={featured} />)}
        </ol>
      )}
      <p class="hint">
        The broker remembers outcomes back to {moment(since)} (<Ago since={since} ago />), even
        across restarts. A restart forgets failed attempts, except the last one of a message that
        is still in a queue.
      </p>
    </Card>
  );
}

function Row({ of, featured }: { of: Entry; featured: Failure | undefined }): JSX.Element {
  const notes = [cause(of.cause), of.consumer && `consumer ${of.consumer}`].filter(Boolean);
  return (
    <li class={TONES[of.event]}>
      <span class="hint">
        {of.event === "acked" && "about "}{of.time ? moment(of.time) : "Time unknown"}
      </span>
      <div>
        {of.event === "published" ? <p>Published</p> : (
          <p>
            {EVENTS[of.event] ?? `${sentence(cause(of.event))} in`}{" "}
            <ResourceLink to={`queue:${of.queue}`} />
            {notes.length > 0 && `: ${notes.join(", ")}`}
            {of.reason && <code class="under">{of.reason}</code>}
          </p>
        )}
        {of.failure && of.failure !== featured && <EarlierFailure of={of.failure} />}
      </div>
    </li>
  );
}

function Copies({ of }: { of: Listed[] }): JSX.Element {
  if (of.length > CARDS_MAX) return <MessageTable of={of} mode="copies" />;
  return (
    <>
      {of.map((one) => (
        <Card key={keyOf(one)} class="breakable"
          title={<>In queue <ResourceLink to={`queue:${one.queue}`} /></>}>
          <Details one={one} isOnTimeline />
        </Card>
      ))}
    </>
  );
}
