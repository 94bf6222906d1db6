/** The form that sends a request to the broker. */
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { Block, Labeled } from "./parts.tsx";
import {
  curl, dashboardUser, keyOf, prepare, type Credentials, type Draft, type Prepared,
} from "./request.ts";
import { ResponseView, useSender } from "./response.tsx";
import {
  contentOf, exampleOf, isStream, simplified, typesOf, type Operation, type Parameter,
} from "./spec.ts";

/** The inputs that carry over to other operations. They are kept only in memory. */
const shared: { credentials: Credentials; values: Record<string, string> } = {
  credentials: { kind: dashboardUser() ? "dashboard" : "none", user: "", password: "", token: "" },
  values: {},
};

function initialDraft(operation: Operation): Draft {
  const content = contentOf(operation.requestBody);
  const values = { ...shared.values };
  if (!content) return { values, headers: "", body: "" };
  return content.type.endsWith("json")
    ? {
      values,
      headers: `Content-Type: ${content.type}`,
      body: JSON.stringify(exampleOf(content.schema), null, 2),
    }
    : { values, headers: "Content-Type: text/plain", body: "two coffees" };
}

interface Editable<T> {
  value: T;
  set: (value: T) => void;
}

function ParameterInput(props: Editable<string> & { parameter: Parameter }): JSX.Element {
  const { parameter, value, set } = props;
  const schema = simplified(parameter.schema ?? {});
  const choices = typesOf(schema).includes("boolean") ? [true, false] : schema.enum;
  const sample = schema.default ?? schema.examples?.[0] ?? "";
  const required = parameter.required ?? false;
  return (
    <Labeled label={parameter.name} hint={required ? `${parameter.in}, required` : parameter.in}>
      {choices ? (
        <select value={value} onChange={(event) => { set(event.currentTarget.value); }}>
          <option value="">Not set</option>
          {choices.map(String).map((choice) => <option value={choice}>{choice}</option>)}
        </select>
      ) : (
        <input
          value={value}
          required={required}
          placeholder={typeof sample === "string" ? sample : JSON.stringify(sample)}
          autocomplete="off"
          autocapitalize="off"
          spellcheck={false}
          onInput={(event) => { set(event.currentTarget.value); }}
        />
      )}
    </Labeled>
  );
}

function CredentialInputs({ value, set }: Editable<Credentials>): JSX.Element {
  const user = dashboardUser();
  const input = (label: string, name: "user" | "password" | "token") => (
    <Labeled label={label}>
      <input
        {...(name !== "user" && { type: "password" })}
        value={value[name]}
        required
        autocomplete="off"
        autocapitalize="off"
        onInput={(event) => { set({ ...value, [name]: event.currentTarget.value }); }}
      />
    </Labeled>
  );
  const choose = (kind: string) => { set({ ...value, kind: kind as Credentials["kind"] }); };
  return (
    <div class="inputs">
      <Labeled label="Authentication">
        <select value={value.kind} onChange={(event) => { choose(event.currentTarget.value); }}>
          <option value="none">None</option>
          {user && <option value="dashboard">Dashboard login ({user})</option>}
          <option value="password">User and password</option>
          <option value="token">Bearer token</option>
        </select>
      </Labeled>
      {value.kind === "password" && <>{input("User", "user")}{input("Password", "password")}</>}
      {value.kind === "token" && input("Token", "token")}
    </div>
  );
}

function DraftInputs(props: Editable<Draft> & { operation: Operation }): JSX.Element {
  const { operation, value: draft, set } = props;
  const parameterInput = (parameter: Parameter) => {
    const key = keyOf(parameter);
    const change = (value: string) => {
      if (parameter.in === "path" || key === "query:namespace") shared.values[key] = value;
      set({ ...draft, values: { ...draft.values, [key]: value } });
    };
    return <ParameterInput parameter={parameter} value={draft.values[key] ?? ""} set={change} />;
  };
  const area = (name: "headers" | "body") => (
    <textarea
      value={draft[name]}
      rows={Math.min(Math.max(draft[name].split("\n").length, 2), 16)}
      autocapitalize="off"
      spellcheck={false}
      onInput={(event) => { set({ ...draft, [name]: event.currentTarget.value }); }}
    />
  );
  return (
    <>
      <div class="inputs">{operation.parameters?.map(parameterInput)}</div>
      <Labeled label="Headers" hint="one Name: value per line">{area("headers")}</Labeled>
      {operation.requestBody && <Labeled label="Body">{area("body")}</Labeled>}
    </>
  );
}

function Command({ request }: { request: Prepared }): JSX.Element {
  const command = curl(request);
  const [note, setNote] = useState("");
  const block = useRef<HTMLDivElement>(null);
  useEffect(() => { setNote(""); }, [command]);
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(command);
      setNote("Copied.");
    } catch {
      // Pages that are served without TLS have no clipboard access.
      if (block.current) getSelection()?.selectAllChildren(block.current);
      setNote("Selected. Copy it with your keyboard.");
    }
  };
  return (
    <>
      <div class="heading">
        <h3>curl</h3>
        <span class="hint" aria-live="polite">{note}</span>
        <button type="button" class="small" onClick={copy}>Copy</button>
      </div>
      <div ref={block}><Block label="curl command" text={command} /></div>
    </>
  );
}

export function TryIt({ operation }: { operation: Operation }): JSX.Element {
  const [draft, setDraft] = useState(() => initialDraft(operation));
  const [credentials, setCredentials] = useState(shared.credentials);
  const form = useRef<HTMLFormElement>(null);
  const { result, start, cancel, clear } = useSender();
  let request: Prepared | undefined;
  let problem = "";
  try {
    request = prepare(operation, draft, credentials);
  } catch (error) {
    problem = error instanceof Error ? error.message : String(error);
  }
  const send = () => {
    if (form.current?.reportValidity() && request) start(request);
    else clear();
  };
  // Enter in a field sends only requests that change nothing. A stream can acknowledge messages.
  const isSafe = operation.method === "GET" && !isStream(operation);
  const submit = (event: Event) => {
    event.preventDefault();
    if (isSafe) send();
  };
  const isRunning = result?.state === "running";
  return (
    <section class="card try" aria-labelledby="try-it">
      <h2 id="try-it">Try it</h2>
      <form ref={form} noValidate onSubmit={submit}>
        <DraftInputs operation={operation} value={draft} set={setDraft} />
        <CredentialInputs
          value={credentials}
          set={(value) => { setCredentials(shared.credentials = value); }}
        />
        {problem && <p class="callout bad" role="alert">{problem}</p>}
        <div class="actions">
          <button
            class={operation.method === "DELETE" ? "danger" : "primary"}
            aria-disabled={isRunning || !request}
            {...(isSafe ? { type: "submit" } : { type: "button", onClick: send })}
          >
            Send {operation.method} request
          </button>
          {isRunning && <button type="button" onClick={cancel}>Cancel</button>}
          {!isSafe && <span class="hint">This request runs on the live broker.</span>}
        </div>
      </form>
      <ResponseView result={result} />
      {request && <Command request={request} />}
    </section>
  );
}
