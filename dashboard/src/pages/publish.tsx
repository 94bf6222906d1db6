/** Publishes a test message to a queue or an exchange. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, ApiError } from "../api.ts";
import { Dialog, notify } from "../dialog.tsx";
import { describe } from "../errors.ts";
import { nameOf, plural } from "../format.ts";
import { readHeaders } from "../headers.ts";
import { Field } from "../components.tsx";
import type { Confirmed, NewMessage, Problem } from "../types.ts";

/** The fields of a confirm or of an error. */
type Outcome = Partial<Confirmed & Problem>;

/** Publishes one message and returns the number of queues that received it. Throws on an error. */
export async function publish(message: NewMessage): Promise<number> {
  const body = { messages: [message] };
  const { outcomes: [outcome] } = await change<{ outcomes: Outcome[] }>("POST", "publish", body);
  const { name = "", detail, status = 0, queues = 0 } = outcome ?? {};
  if (detail) throw new ApiError(status, describe({ name, detail }));
  return queues;
}

function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** The text in the fields of a message. */
export interface Draft {
  body: string;
  headers: string;
}

/** Returns the content type and the headers of a draft. */
export function propertiesOf({ body, headers }: Draft): Record<string, unknown> {
  const content_type = isJson(body) ? "application/json" : "text/plain";
  return { content_type, headers: readHeaders(headers) };
}

interface DraftProps {
  draft: Draft;
  change: (draft: Draft) => void;
}

export function DraftFields({ draft, change }: DraftProps): JSX.Element {
  return (
    <>
      <Field label="Body">
        <textarea
          rows={5}
          value={draft.body}
          onInput={(event) => { change({ ...draft, body: event.currentTarget.value }); }}
        />
      </Field>
      <Field label="Headers" hint="One per line, such as source: web">
        <textarea
          rows={2}
          value={draft.headers}
          onInput={(event) => { change({ ...draft, headers: event.currentTarget.value }); }}
        />
      </Field>
    </>
  );
}

/** The optional properties of a test message. */
const PROPERTIES = [
  { name: "content_type", label: "Content type", placeholder: "detected from the body" },
  { name: "correlation_id", label: "Correlation ID", placeholder: "not set" },
  { name: "reply_to", label: "Reply to", placeholder: "not set" },
];

interface PublishProps {
  /** `queue:NAME` or `exchange:NAME`. */
  to: string;
  close: () => void;
}

export function Publish({ to, close }: PublishProps): JSX.Element {
  const [draft, setDraft] = useState<Draft>({ body: '{"test": true}', headers: "" });
  const [key, setKey] = useState("");
  const [typed, setTyped] = useState<Record<string, string>>({});
  const isRouted = to.startsWith("exchange:");
  const act = async () => {
    const given = Object.fromEntries(Object.entries(typed).filter(([, value]) => value));
    const properties = { ...propertiesOf(draft), ...given };
    const queues = await publish({ to, key, payload: draft.body, properties });
    if (!isRouted) notify("Published the message.");
    else if (queues > 0) notify(`Published the message to ${plural(queues, "queue")}.`);
    else notify("Published the message, but it was not routed to any queue.", true);
  };
  return (
    <Dialog title={`Publish to ${nameOf(to)}`} verb="Publish" isWide act={act} close={close}>
      {isRouted && (
        <Field label="Routing key">
          <input spellcheck={false} value={key}
            onInput={(event) => { setKey(event.currentTarget.value); }} />
        </Field>
      )}
      <DraftFields draft={draft} change={setDraft} />
      <div class="pair">
        {PROPERTIES.map(({ name, label, placeholder }) => (
          <Field key={name} label={label}>
            <input spellcheck={false} placeholder={placeholder} value={typed[name] ?? ""}
              onInput={(event) => { setTyped({ ...typed, [name]: event.currentTarget.value }); }} />
          </Field>
        ))}
      </div>
    </Dialog>
  );
}