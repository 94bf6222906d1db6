/** Replays a queue's retained messages, in the same queue or in a new one. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Counted, Queue } from "../types.ts";
import { at, change } from "../api.ts";
import { Dialog, notify } from "../dialog.tsx";
import { Field } from "../components.tsx";
import { inEffect, read, write } from "../settings.ts";
import { link } from "../route.ts";
import { bytes, clock, day, plural } from "../format.ts";

/** Returns true if a queue retains acknowledged messages. */
export function retains(queue: Queue): boolean {
  const { retain, retain_bytes } = inEffect(queue);
  return retain != null || retain_bytes != null || queue.retained > 0;
}

interface RewindProps {
  queue: Queue;
  close: () => void;
}

export function Rewind(props: RewindProps): JSX.Element {
  return retains(props.queue) ? <Replay {...props} /> : <EnableRetention {...props} />;
}

function Replay({ queue, close }: RewindProps): JSX.Element {
  const { name } = queue;
  const [typed, setTyped] = useState(() => local(Date.now() - 3_600_000));
  const [isFork, setFork] = useState(false);
  const [to, setTo] = useState(`${name}-replay`);
  const from = new Date(typed).getTime();
  const act = async () => {
    const path = isFork ? at`queues/${name}/fork` : at`queues/${name}/rewind`;
    const fields = { since: from, ...(isFork && { name: to }) };
    const { messages } = await change<Counted>("POST", path, fields);
    if (isFork) {
      notify(`Created queue ${to} with ${plural(messages, "message")}.`);
      location.hash = link(["queues", to]);
    } else {
      notify(`Requeued ${plural(messages, "message")}.`);
    }
  };
  return (
    <Dialog
      title={`Rewind ${name}`}
      verb={isFork ? "Create the queue" : "Replay messages"}
      isReady={!Number.isNaN(from)}
      act={act}
      close={close}
    >
      <Field label="Published since">
        <input
          type="datetime-local"
          step="1"
          required
          value={typed}
          onInput={(event) => { setTyped(event.currentTarget.value); }}
        />
      </Field>
      <Field label="Replay into">
        <select
          value={isFork ? "fork" : ""}
          onChange={(event) => { setFork(event.currentTarget.value === "fork"); }}
        >
          <option value="">This queue</option>
          <option value="fork">A new queue</option>
        </select>
      </Field>
      {isFork && (
        <Field label="Name of the new queue">
          <input required value={to} onInput={(event) => { setTo(event.currentTarget.value); }} />
        </Field>
      )}
      {!Number.isNaN(from) && (
        <p class="plan">
          Retained messages published since {moment(from)} will be
          {isFork ? ` copied to ${to}. Queue ${name} will not change.` : " delivered again."}
        </p>
      )}
      {risks(queue, isFork).map((text) => (
        <p key={text} class="callout bad" role="alert">{text}</p>
      ))}
      <p class="hint">
        The queue retains {plural(queue.retained, "acknowledged message")}
        {" "}({bytes(queue.retained_bytes)}).
      </p>
    </Dialog>
  );
}

/** Describes the settings that can remove replayed messages. A fork inherits these settings. */
function risks(queue: Queue, isFork: boolean): string[] {
  const settings = inEffect(queue);
  const subject = isFork ? "The new queue" : "This queue";
  const found = [];
  if (settings.message_ttl != null) {
    const ttl = write("time", settings.message_ttl);
    found.push(`${subject} has a message TTL of ${ttl}. ` +
      "Replayed messages that are older than that may expire before they are delivered.");
  }
  const isLimited = settings.max_length != null || settings.max_bytes != null;
  if (isLimited && settings.overflow === "drop-oldest") {
    found.push(`${subject} drops its oldest messages when it is full. ` +
      "Replayed messages may be dropped before they are delivered.");
  }
  return found;
}

/** Offers to turn on retention for a queue that has nothing to replay. */
function EnableRetention({ queue, close }: RewindProps): JSX.Element {
  const [typed, setTyped] = useState("24 h");
  const act = async () => {
    const retain = read("time", typed, "Retention time");
    await change("PATCH", at`queues/${queue.name}`, { retain });
    notify(`New messages are now retained for ${typed}.`);
  };
  return (
    <Dialog title={`Rewind ${queue.name}`} verb="Turn on retention" act={act} close={close}>
      <p>
        This queue does not retain acknowledged messages, so there is nothing to replay. Turn on
        retention to be able to replay the messages that arrive from now on.
      </p>
      <Field label="Retention time" hint="For example, 24 h. It counts from a message's arrival.">
        <input
          required
          value={typed}
          onInput={(event) => { setTyped(event.currentTarget.value); }}
        />
      </Field>
    </Dialog>
  );
}

/** Formats a time for a `datetime-local` field: 2026-12-21T14:05:10. */
function local(ms: number): string {
  return new Date(ms).toLocaleString("sv").replace(" ", "T");
}

/** Formats a time of day, with the date unless it is today. */
function moment(ms: number): string {
  const isToday = new Date(ms).toDateString() === new Date().toDateString();
  return isToday ? clock(ms) : `${clock(ms)} on ${day(ms)}`;
}
