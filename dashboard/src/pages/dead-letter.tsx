/** Redrives one dead letter with an edited body and headers. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { MovedMessages, NewMessage, QueuedMessage, Settled } from "../types.ts";
import { at, change, ApiError } from "../api.ts";
import { Dialog, notify } from "../dialog.tsx";
import { describe } from "../errors.ts";
import { readHeaders, writeHeaders } from "../headers.ts";
import { death, ownHeaders, pretty } from "../message.ts";
import { Field } from "../components.tsx";
import { nameOf } from "../format.ts";
import { publish } from "./publish.tsx";

interface DeadLetterProps {
  queue: string;
  message: QueuedMessage;
  /** Runs once the edited message has replaced the dead letter. */
  then: () => void;
}

/** Throws the first error of a request that reports a result for each message. */
export function check({ refused: [first] }: MovedMessages | Settled): void {
  if (first) throw new ApiError(first.problem.status, describe(first.problem));
}

/** Returns false if a header has a large integer that an older browser has rounded. */
function isExact({ message }: QueuedMessage): boolean {
  const values = Object.values(ownHeaders(message));
  return values.every((value) => !Number.isInteger(value) || Number.isSafeInteger(value));
}

export function EditDeadLetter(props: DeadLetterProps): JSX.Element {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      {isExact(props.message)
        ? <button class="small" onClick={() => { setOpen(true); }}>Edit and redrive</button>
        : <span class="hint">Editing needs a newer browser, to keep a large integer exact.</span>}
      {isOpen && <Editor {...props} close={() => { setOpen(false); }} />}
    </>
  );
}

function Editor(props: DeadLetterProps & { close: () => void }): JSX.Element {
  const { queue, message: { id, message, priority } } = props;
  const shown = pretty(message.payload ?? "");
  const [body, setBody] = useState(shown);
  const [headers, setHeaders] = useState(writeHeaders(ownHeaders(message)));
  const [to, setTo] = useState(`queue:${death(message, "queue")}`);
  const act = async () => {
    const { content_type, content_encoding, correlation_id, reply_to, app_id, timestamp } = message;
    const properties = {
      content_type, content_encoding, correlation_id, reply_to, app_id, timestamp, priority,
      headers: readHeaders(headers),
    };
    const payload: Pick<NewMessage, "payload" | "payload_base64"> = message.payload_base64
      ? { payload_base64: message.payload_base64 }
      // An unedited body is published byte for byte.
      : { payload: body === shown ? (message.payload ?? "") : body };
    // Publish first. If the ack then fails, the message is duplicated rather than lost.
    await publish({ to, ...payload, properties });
    check(await change<Settled>("POST", at`queues/${queue}/settle`, { ack: [id] }));
    props.then();
    notify(`Published the edited message to ${nameOf(to)}.`);
  };
  return (
    <Dialog title="Edit and redrive" verb="Redrive" isWide act={act} close={props.close}>
      <Field label="Body">
        <textarea
          rows={10}
          value={message.payload_base64 ? "A binary body cannot be edited." : body}
          disabled={Boolean(message.payload_base64)}
          onInput={(event) => { setBody(event.currentTarget.value); }}
        />
      </Field>
      <Field label="Headers" hint="One per line, such as source: web">
        <textarea
          rows={3}
          value={headers}
          onInput={(event) => { setHeaders(event.currentTarget.value); }}
        />
      </Field>
      <Field label="Destination" hint="queue:NAME, topic:NAME or exchange:NAME">
        <input value={to} onInput={(event) => { setTo(event.currentTarget.value); }} required />
      </Field>
    </Dialog>
  );
}
