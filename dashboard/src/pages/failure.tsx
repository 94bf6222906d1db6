/** The details that a consumer has sent with a failure. All of them are rendered as plain text. */
import type { JSX } from "preact";
import { Card } from "../components.tsx";
import { duration, exact, moment } from "../format.ts";
import type { Failure } from "../types.ts";
import { Pairs } from "./content.tsx";

/** The broker cuts a stack trace at this many bytes. The page does not rely on that. */
const STACK_MAX = 4096;

/** `isLatest` is false if a later attempt has failed without details, as when a lease expires. */
export function LastFailure({ of, isLatest }: { of: Failure; isLatest: boolean }): JSX.Element {
  return (
    <Card title={isLatest ? "Last failed attempt" : "Last failed attempt with details"}>
      <div class="details">
        <Pairs of={{ Time: of.time ? moment(of.time) : "", ...facts(of) }} />
        <Stack text={of.stack} />
      </div>
    </Card>
  );
}

/** The host and the duration on one line, with the stack trace collapsed below them. */
export function EarlierFailure({ of }: { of: Failure }): JSX.Element {
  return (
    <>
      <p class="hint">{runOf(of)}</p>
      {of.stack && <details><summary>Stack trace</summary><Stack text={of.stack} /></details>}
    </>
  );
}

function facts({ host, duration_ms: ms }: Failure): { Host: string; Duration: string } {
  return { Host: host, Duration: ms === undefined ? "" : duration(ms) };
}

function runOf(failure: Failure): string {
  const { Host: host, Duration: time } = facts(failure);
  return host || time ? `Ran${time && ` for ${time}`}${host && ` on ${host}`}` : "";
}

function Stack({ text }: { text: string }): JSX.Element | null {
  if (!text) return null;
  return (
    <>
      <pre class="body stack" tabIndex={0}>{text.slice(0, STACK_MAX)}</pre>
      {text.length > STACK_MAX && (
        <p class="hint">Only the first {exact(STACK_MAX)} characters are shown.</p>
      )}
    </>
  );
}
