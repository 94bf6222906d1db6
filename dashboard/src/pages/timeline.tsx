/** The page of one message: its state, why it failed, its events and its queued copies. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { refresh } from "../api.ts";
import { Ago, Card, Page, Pending, ResourceLink, Tag } from "../components.tsx";
import { statusOf } from "../find.ts";
import { cause, exact, moment, sentence } from "../format.ts";
import { usePolled } from "../live.ts";
import { failureOf, keyOf, stateName } from "../message.ts";
import { link, type Route } from "../route.ts";
import type { Listed, MessageEvent, MessageStatus } from "../types.ts";
import { useMayAll } from "../user.ts";
import { Content } from "./content.tsx";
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

/** Describes the state of a message in one sentence. */
export function summary({ state, copies }: MessageStatus): string {
  if (state === "unknown") return "The broker has no record of this ID.";
  const queued = copies.filter((one) => one.state !== "retained");
  if (queued.length > 1) return `The message has ${exact(queued.length)} queued copies.`;
  const [one] = queued;
  const until = one?.until ? ` until ${moment(one.until)}` : "";
  const place = one ? ` in queue ${one.queue}` : "";
  return `The message ${SUMMARIES[state] ?? `has the state “${state}”`}${until}${place}.`;
}

function lastFailure(events: MessageEvent[]): string {
  const [last, before] = events.filter((one) => TONES[one.event] === "bad").reverse();
  if (!last) return "";
  // The consumer's reason is recorded with the final attempt.
  const isFinal = last.event !== "failed" && ["max-attempts", "rejected"].includes(last.cause);
  const reason = last.reason || (isFinal && before?.queue === last.queue && before.reason);
  return [cause(last.cause), reason].filter(Boolean).join(": ");
}

function whileQueued({ state, copies }: MessageStatus): number {
  // The status of an old message that has ended needs a scan.
  if (state === "dead" || state === "acked") return 0;
  return state === "leaving" ? 1000 : copies.length > 0 ? 5000 : 0;
}

export function TimelinePage({ route }: { route: Route }): JSX.Element {
  const [, id = ""] = route.path;
  const { data, problem } = usePolled(id, (signal) => statusOf(id, signal), whileQueued);
  const readsAll = useMayAll("consume");
  // Only the first ID still finds the message after a retry or a move.
  const first = data?.copies[0]?.first_id ?? id;
  useEffect(() => {
    if (first !== id) location.replace(link(["messages", first]));
  }, [first]);
  const title = `Message ${id}`;
  if (!data || first !== id) {
    return (
      <Page title={title}>
        <Pending problem={problem} />
        {problem && <a href={link(["messages"], { text: id, by: "id" })}>Search for this ID</a>}
      </Page>
    );
  }
  const { state, copies, events, result } = data;
  const failure = copies.map(failureOf).find(Boolean) ?? lastFailure(events);
  return (
    <Page title={title} about={<Tag isBad={TONES[state] === "bad"}>{stateName(state)}</Tag>}>
      {problem && <Pending problem={problem} />}
      <div class={`callout breakable ${TONES[state] ?? ""}`} role="status">
        <p>{summary(data)}</p>
        {failure && state !== "acked" && <p><b>Last failure:</b> {failure}</p>}
        {state === "unknown" && (
          <p>
            The message may have left its queue before {moment(data.since)}, or the ID may be
            mistyped or from another namespace.
            {!readsAll && " It may also be in a queue that you have no permission to consume from."}
          </p>
        )}
      </div>
      <Events status={data} />
      <Copies of={copies} />
      {result && (
        <Card title="Result"><div class="details"><Content of={result.message} /></div></Card>
      )}
    </Page>
  );
}

function Events({ status: { events, since } }: { status: MessageStatus }): JSX.Element {
  const [isAll, setAll] = useState(false);
  const shown = isAll ? events : events.slice(-EVENTS_SHOWN);
  return (
    <Card title="Timeline" side={<button class="small" onClick={refresh}>Refresh</button>}>
      {shown.length < events.length && (
        <button class="small" onClick={() => { setAll(true); }}>
          Show all {exact(events.length)} events
        </button>
      )}
      {events.length === 0
        ? <p>No failures or other events are recorded.</p>
        : <ol class="timeline">{shown.map((one, at) => <Entry key={at} of={one} />)}</ol>}
      <p class="hint">
        The broker remembers events back to {moment(since)} (<Ago since={since} ago />). It forgets
        them when it restarts.
      </p>
    </Card>
  );
}

function Entry({ of }: { of: MessageEvent }): JSX.Element {
  const notes = [cause(of.cause), of.consumer && `consumer ${of.consumer}`].filter(Boolean);
  return (
    <li class={TONES[of.event]}>
      <span class="hint">{of.event === "acked" && "about "}{moment(of.time)}</span>
      <p>
        {EVENTS[of.event] ?? `${sentence(cause(of.event))} in`}{" "}
        <ResourceLink to={`queue:${of.queue}`} />
        {notes.length > 0 && `: ${notes.join(", ")}`}
        {of.reason && <code class="under">{of.reason}</code>}
      </p>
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
