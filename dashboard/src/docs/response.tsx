/** Sends a request, and displays the response as it arrives. */
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { Block } from "./parts.tsx";
import { send, type Prepared } from "./request.ts";

/** The most characters to display: the end of a stream, or the start of any other response. */
const TEXT_MAX = 200_000;

export interface Result {
  state: "running" | "done" | "canceled" | "failed";
  response?: Response;
  text: string;
  isTruncated: boolean;
  /** The time until the response headers arrived. */
  milliseconds: number;
}

async function run(request: Prepared, signal: AbortSignal, show: (result: Result) => void) {
  let result: Result = { state: "running", text: "", isTruncated: false, milliseconds: 0 };
  const update = (change: Partial<Result>) => {
    result = { ...result, ...change };
    show(result);
  };
  update({});
  try {
    const start = performance.now();
    const response = await send(request, signal);
    update({ response, milliseconds: Math.round(performance.now() - start) });
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    for (let chunk = await reader?.read(); chunk && !chunk.done; chunk = await reader?.read()) {
      const all = result.text + chunk.value;
      const text = request.isStream ? all.slice(-TEXT_MAX) : all.slice(0, TEXT_MAX);
      update({ text, isTruncated: result.isTruncated || all.length > TEXT_MAX });
    }
    update({ state: "done" });
  } catch {
    update({ state: signal.aborted ? "canceled" : "failed" });
  }
}

interface Sender {
  result: Result | undefined;
  start: (request: Prepared) => void;
  cancel: () => void;
  /** Removes the result of a finished request. */
  clear: () => void;
}

/** Runs one request at a time. Leaving the page cancels it. */
export function useSender(): Sender {
  const [result, setResult] = useState<Result>();
  const running = useRef<AbortController | null>(null);
  const cancel = () => running.current?.abort();
  useEffect(() => cancel, []);
  const start = (request: Prepared) => {
    if (running.current) return;
    running.current = new AbortController();
    void run(request, running.current.signal, setResult).finally(() => { running.current = null; });
  };
  const clear = () => {
    if (!running.current) setResult(undefined);
  };
  return { result, start, cancel, clear };
}

/** Indents compact JSON without parsing it, which would round large integers. */
function indented(json: string): string {
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.max(depth, 0))}`;
  return json.replaceAll(/"[^"\\]*(?:\\.[^"\\]*)*"?|\{\}|\[\]|[{}[\],:]/g, (token) => {
    if (token === "{" || token === "[") {
      depth += 1;
      return token + line();
    }
    if (token === "}" || token === "]") {
      depth -= 1;
      return line() + token;
    }
    if (token === ",") return token + line();
    return token === ":" ? ": " : token;
  });
}

function progress({ state, response, milliseconds }: Result): string {
  switch (state) {
    case "running":
      return response ? "Receiving…" : "Waiting for the response…";
    case "canceled":
      return response ? "Canceled." : "Canceled. The broker may have processed the request.";
    case "failed":
      return response ? "The connection was lost." : "No response. Check that the broker is up.";
    case "done":
      return `${milliseconds} ms`;
  }
}

export function ResponseView({ result }: { result: Result | undefined }): JSX.Element {
  const response = result?.response;
  const headers = [...(response?.headers ?? [])].map(([name, value]) => `${name}: ${value}`);
  const isJson = response?.headers.get("Content-Type")?.includes("json");
  return (
    <div class="result">
      {result && <h3>Response</h3>}
      <p role="status">
        {response && (
          <span class={`status ${response.ok ? "good" : "bad"}`}>
            {response.status} {response.statusText}
          </span>
        )}{" "}
        {result && progress(result)}
      </p>
      {result?.text && (
        <Block label="Response body" text={isJson ? indented(result.text) : result.text} />
      )}
      {result?.isTruncated && <p class="hint">Only part of the body is shown. Use curl for all.</p>}
      {response && (
        <details>
          <summary>Response headers</summary>
          <Block label="Response headers" text={headers.join("\n")} />
        </details>
      )}
    </div>
  );
}
