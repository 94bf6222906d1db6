/** Describes a handler's error for the broker: a short reason, and details with a stack trace. */

import { messageOf } from "../errors.js";
import type { Platform } from "../net/platform.js";
import { fromUtf8, toUtf8, truncatedUtf8 } from "../wire/bytes.js";

/** Separates the reason from the details. */
const SEPARATOR = "\x1e";
const REASON_MAX = 512;
const STACK_MAX = 4000;
/** A stack shows this many errors: the first ones and the root causes. */
const SHOWN_MAX = 10;
/** A getter can produce causes without end. */
const VISITED_MAX = 1000;
const CUT = "…";
const CUT_BYTES = 3;
/** A frame in the format of V8, or in that of Firefox and Safari. */
const FRAME = /^\s+at |^\S*@\S+:\d+:\d+$/;
/** JSON needs six bytes for each of these, and the broker drops details above 16 KiB. */
const CONTROLS = /(?![\t\n])\p{Cc}/gu;
const OWN_FRAME = /[\\/]courant-client[\\/]dist[\\/]/;

export function reasonOf(error: unknown): Uint8Array {
  return truncatedUtf8(messageOf(error).replaceAll(SEPARATOR, " "), REASON_MAX);
}

/** Returns the text that follows the reason. It omits a field that it cannot determine. */
export function detailsOf(platform: Platform, ms: number, thrown?: { error: unknown }): string {
  const stack = thrown && orUndefined(() => stackOf(thrown.error));
  const host = platform.hostname && orUndefined(platform.hostname);
  return SEPARATOR + JSON.stringify({ stack, host, duration_ms: Math.round(ms) });
}

function orUndefined(read: () => string): string | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}

interface Section {
  head: string;
  frames: string;
}

/**
 * Renders an error with its causes in at most `STACK_MAX` bytes. Unlike `util.inspect`, it omits
 * the other properties, in which HTTP and database clients keep credentials.
 */
function stackOf(error: unknown): string {
  const sections = Array.from(related(error), ([each, label]) => toSection(each, label));
  const omitted = sections.length - SHOWN_MAX;
  if (omitted > 1) {
    sections.splice(SHOWN_MAX / 2, omitted, { head: `${CUT} ${omitted} more errors`, frames: "" });
  }
  // Each section gets an equal share, and the short ones leave their surplus to the others.
  const ascending = sections.slice().sort((a, b) => sizeOf(a) - sizeOf(b));
  let left = STACK_MAX - (sections.length - 1);
  for (const [index, section] of ascending.entries()) {
    const share = Math.floor(left / (sections.length - index));
    section.head = cut(section.head, Math.max(share >> 1, share - toUtf8(section.frames).length));
    section.frames = cut(section.frames, share - toUtf8(section.head).length);
    left -= sizeOf(section);
  }
  const stack = sections.map(({ head, frames }) => head + frames).join("\n");
  return stack.replace(CONTROLS, " ");
}

/** Returns an error, its causes and its members, each with a label, depth first. */
function related(error: unknown): Map<unknown, string> {
  const found = new Map<unknown, string>();
  const visit = (each: unknown, label: string) => {
    if (found.has(each) || found.size === VISITED_MAX) return;
    found.set(each, label);
    // An error from another realm, as in Jest, fails `instanceof`.
    const { cause, errors } = Object(each);
    if (Array.isArray(errors) && hasStack(each)) {
      for (const [index, it] of errors.entries())
        visit(it, `Error ${index + 1} of ${errors.length}: `);
    }
    if (cause !== undefined) visit(cause, "Caused by: ");
  };
  visit(error, "");
  return found;
}

function hasStack(error: unknown): error is Error & { stack: string } {
  return typeof Object(error).stack === "string";
}

function toSection(error: unknown, label: string): Section {
  if (!hasStack(error)) return { head: label + messageOf(error), frames: "" };
  // The stack lacks the message in some browsers, and has an outdated one if it was changed.
  const { name, message, stack } = error;
  const lines = stack.replace(`: ${message}\n`, "\n").split("\n");
  const frames = lines.filter((line) => FRAME.test(line) && !OWN_FRAME.test(line));
  return {
    head: label + (message ? `${name}: ${message}` : name),
    frames: frames.map((line) => `\n${line}`).join(""),
  };
}

function sizeOf({ head, frames }: Section): number {
  return toUtf8(head + frames).length;
}

/** Also replaces lone surrogates, which the broker's JSON parser would reject. */
function cut(text: string, max: number): string {
  const bytes = toUtf8(text);
  if (bytes.length <= max) return fromUtf8(bytes);
  return fromUtf8(truncatedUtf8(text, max - CUT_BYTES)) + CUT;
}
