/** Delivers again what a queue keeps: to its consumers, or in a new queue. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Queue } from "../answers.ts";
import { at, change } from "../api.ts";
import { Dialog, tell } from "../dialog.tsx";
import { Field } from "../parts.tsx";
import { inEffect, read, write } from "../settings.ts";
import { link } from "../route.ts";
import { bytes, clock, day, plural } from "../words.ts";

/** Whether a queue keeps what was handled. */
export function keeps(queue: Queue): boolean {
  const { retain, retain_bytes } = inEffect(queue);
  return retain != null || retain_bytes != null || queue.retained > 0;
}

interface RewindProps {
  queue: Queue;
  /** The moment that was picked; an hour ago if none was. */
  since?: number;
  close: () => void;
}

export function Rewind(props: RewindProps): JSX.Element {
  return keeps(props.queue) ? <Again {...props} /> : <Keep {...props} />;
}

function Again({ queue, since, close }: RewindProps): JSX.Element {
  const { name } = queue;
  const [typed, setTyped] = useState(() => local(since ?? Date.now() - 3_600_000));
  const [isFork, setFork] = useState(false);
  const [to, setTo] = useState(`${name}-again`);
  const from = new Date(typed).getTime();
  const act = async () => {
    const path = isFork ? at`queues/${name}/fork` : at`queues/${name}/rewind`;
    const said = { since: from, ...(isFork && { name: to }) };
    const { messages } = await change<{ messages: number }>("POST", path, said);
    if (isFork) {
      tell(`Queue ${to} is made, with ${plural(messages, "message")}.`);
      location.hash = link(["queues", to]);
    } else {
      tell(`${plural(messages, "message is", "messages are")} delivered again.`);
    }
  };
  return (
    <Dialog
      title={`Rewind ${name}`}
      verb={isFork ? "Make the queue" : "Deliver again"}
      isReady={!Number.isNaN(from)}
      act={act}
      close={close}
    >
      <Field label="Since">
        <input
          type="datetime-local"
          step="1"
          required
          value={typed}
          onInput={(event) => { setTyped(event.currentTarget.value); }}
        />
      </Field>
      <Field label="Where">
        <select
          value={isFork ? "fork" : ""}
          onChange={(event) => { setFork(event.currentTarget.value === "fork"); }}
        >
          <option value="">in this queue</option>
          <option value="fork">in a new queue</option>
        </select>
      </Field>
      {isFork && (
        <Field label="Name of the new queue">
          <input required value={to} onInput={(event) => { setTo(event.currentTarget.value); }} />
        </Field>
      )}
      {!Number.isNaN(from) && (
        <p class="plan">
          Deliver again what was published since {moment(from)}
          {isFork ? `, in ${to}. ${name} stays as it is.` : "."}
        </p>
      )}
      {risks(queue, isFork).map((text) => (
        <p key={text} class="callout bad" role="alert">{text}</p>
      ))}
      <p class="hint">
        {plural(queue.retained, "message")} that {queue.retained === 1 ? "was" : "were"} handled
        {queue.retained === 1 ? " is" : " are"} kept, {bytes(queue.retained_bytes)}.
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

/** Offers to keep messages from now on, where none are kept. */
function Keep({ queue, close }: RewindProps): JSX.Element {
  const [typed, setTyped] = useState("24 h");
  const act = async () => {
    const retain = read("time", typed, "Keep them for");
    await change("PATCH", at`queues/${queue.name}`, { retain });
    tell(`Handled messages are kept for ${typed} from now on.`);
  };
  return (
    <Dialog title={`Rewind ${queue.name}`} verb="Keep messages" act={act} close={close}>
      <p>
        This queue keeps nothing that was handled, so there is nothing to deliver again. It can keep
        what comes from now on.
      </p>
      <Field label="Keep them for" hint="As in 24 h, from when they came">
        <input
          required
          value={typed}
          onInput={(event) => { setTyped(event.currentTarget.value); }}
        />
      </Field>
    </Dialog>
  );
}

/** A moment as its field takes it, in the reader's zone: 2026-12-21T14:05:10. */
function local(ms: number): string {
  return new Date(ms).toLocaleString("sv").replace(" ", "T");
}

/** 14:05:10 today, with its day on others. */
function moment(ms: number): string {
  const isToday = new Date(ms).toDateString() === new Date().toDateString();
  return isToday ? clock(ms) : `${clock(ms)} on ${day(ms)}`;
}
