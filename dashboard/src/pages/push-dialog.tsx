/** The dialogs that create or edit a push subscription, and that show its secret. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { ApiError, at, change } from "../api.ts";
import { Command, Field } from "../components.tsx";
import { Dialog, notify } from "../dialog.tsx";
import { nameOf } from "../format.ts";
import { read, write } from "../settings.ts";
import type { Push } from "../types.ts";

interface PushDialogProps {
  /** Null for a new subscription. */
  push: Push | null;
  /** The initial source of a new subscription. */
  from?: string;
  /** The names of the existing subscriptions. */
  taken?: string[];
  saved?: (push: Push) => void;
  close: () => void;
}

type Typed = ReturnType<typeof initial>;

function initial(push: Push | null, from: string) {
  return {
    name: push?.name ?? "",
    url: push?.url ?? "",
    queue: nameOf(push?.from ?? from),
    concurrency: String(push?.concurrency ?? 8),
    timeout: write("time", push?.timeout_ms ?? 30_000),
    rate: write("count", push?.rate),
  };
}

export function PushDialog({ push, from = "", taken, saved, close }: PushDialogProps): JSX.Element {
  const [typed, setTyped] = useState(initial(push, from));
  // The broker does not return the values of headers, so they can only be kept or replaced.
  const [replaced, setReplaced] = useState<string | null>(push?.headers.length ? null : "");
  // The broker does not send stored headers to a new URL.
  const headers = replaced ?? (typed.url.trim() === push?.url ? null : "");
  const isWebhook = push ? push.from !== undefined : !/^\s*tcp:/i.test(typed.url);
  const field = (name: keyof Typed) => ({
    value: typed[name],
    spellcheck: false,
    onInput: (event: { currentTarget: { value: string } }) => {
      setTyped({ ...typed, [name]: event.currentTarget.value });
    },
  });
  const act = async () => {
    const { name } = typed;
    // A PUT would change the existing subscription.
    if (taken?.includes(name)) {
      throw new ApiError(0, `Push subscription ${name} already exists. Choose another name.`);
    }
    const result = await change<Push>("PUT", at`pushes/${name}`, {
      url: typed.url.trim(),
      timeout: `${String(read("time", typed.timeout, "Timeout") ?? 0)}ms`,
      ...(isWebhook && webhookFields(typed, headers)),
    });
    saved?.(result);
    notify(`Saved push subscription ${name}.`);
  };
  return (
    <Dialog title={push ? `Edit ${push.name}` : "New push subscription"} isWide act={act}
      verb={push ? "Save" : "Create the subscription"} close={close}>
      <div class="pair">
        {!push && <Field label="Name"><input required {...field("name")} /></Field>}
        {isWebhook && <Field label="Queue"><input required {...field("queue")} /></Field>}
      </div>
      <Field label="URL" hint="It must be in push.allow. Use tcp://HOST:PORT for dial-back.">
        <input required placeholder="https://" {...field("url")} />
      </Field>
      <div class="pair">
        <Field label="Timeout"><input required {...field("timeout")} /></Field>
        {isWebhook && (
          <>
            <Field label="Concurrency" hint="The most requests at a time">
              <input required {...field("concurrency")} />
            </Field>
            <Field label="Rate limit" hint="Requests per second">
              <input placeholder="none" {...field("rate")} />
            </Field>
          </>
        )}
      </div>
      {isWebhook && <Headers stored={push?.headers ?? []} text={headers} change={setReplaced} />}
      {isWebhook && <p class="hint">The subscription will consume with your permissions.</p>}
    </Dialog>
  );
}

function webhookFields(typed: Typed, headers: string | null): Record<string, unknown> {
  return {
    from: `queue:${typed.queue}`,
    concurrency: read("count", typed.concurrency, "Concurrency"),
    // 0 removes the limit.
    rate: read("count", typed.rate, "Rate limit") ?? 0,
    ...(headers !== null && { headers: parseHeaders(headers) }),
  };
}

/** Parses HTTP headers, which have no types. An error omits the line, which can be secret. */
function parseHeaders(text: string): Record<string, string> {
  return Object.fromEntries(text.split("\n").flatMap((line, index) => {
    const [, name, value = ""] = /^\s*([^:\s]+)\s*:(.*)$/.exec(line) ?? [];
    if (name !== undefined) return [[name, value.trim()]];
    if (line.trim() === "") return [];
    throw new ApiError(0, `Headers: line ${index + 1} is not valid. Write it as NAME: VALUE.`);
  }));
}

interface HeadersProps {
  stored: string[];
  /** Null keeps the stored headers. */
  text: string | null;
  change: (text: string) => void;
}

function Headers({ stored, text, change }: HeadersProps): JSX.Element {
  if (text === null) {
    return (
      <div class="buttons start">
        <button type="button" onClick={() => { change(""); }}>Replace the headers</button>
      </div>
    );
  }
  const replaces = stored.length > 0 ? ` Saving replaces the stored ${stored.join(", ")}.` : "";
  return (
    <Field label="Headers" hint={`One NAME: VALUE per line. Values stay hidden.${replaces}`}>
      <textarea rows={3} spellcheck={false} autocomplete="off" value={text}
        onInput={(event) => { change(event.currentTarget.value); }} />
    </Field>
  );
}

/** Shows a new secret. The broker returns it only once, and the page does not keep it. */
export function Secret({ of, close }: { of: Push; close: () => void }): JSX.Element {
  return (
    <Dialog title={`Signing secret of ${of.name}`} verb="Done" isWide isNotice
      act={() => Promise.resolve()} close={close}>
      <p>Copy this secret now, because it is not shown again.</p>
      <p><Command text={of.secret ?? ""} /></p>
      <p>The endpoint uses it to verify that a request comes from this broker.</p>
    </Dialog>
  );
}
