/** Formats message bodies and states, and reads IDs and dead-letter headers. */
import type { HeaderValue, Listed, Message, QueuedMessage } from "./types.ts";
import { holdsDeadLetters } from "./queue-role.ts";
import { cause, sentence } from "./format.ts";
import { valueText } from "./headers.ts";
import { isMessagePack, unpack, type Unpacked } from "./msgpack.ts";

/** Longer bodies are not reformatted. */
const PRETTY_MAX = 1_000_000;
/** The number of characters that are shown of a MessagePack body. */
const UNPACKED_MAX = 100_000;
/** The number of characters of a preview. */
const PREVIEW_MAX = 300;
/** The number of bytes from which the preview of a MessagePack body is decoded. */
const PREVIEW_BYTES = 768;

/** Returns the start of a body, on one line. `size` is that of the whole body. */
export function preview(message: Message, size: number): string {
  const packed = isMessagePack(message.content_type) && bytesOf(message, PREVIEW_BYTES);
  const decoded = packed && unpack(packed, packed.length < size, PREVIEW_MAX);
  const start = decoded ? decoded.text : message.payload?.slice(0, PREVIEW_MAX);
  const text = start?.replaceAll(/\s+/g, " ").trim();
  if (text) return text;
  return message.payload_base64 ? "(binary)" : "(empty)";
}

/** Decodes a body whose content type is MessagePack. Returns null if it is not, or is invalid. */
export function unpacked(message: Message, isCut: boolean): Unpacked | null {
  return isMessagePack(message.content_type) ? unpack(bytesOf(message), isCut, UNPACKED_MAX) : null;
}

/** Returns up to `max` bytes of a body. A binary body arrives as text if it is valid UTF-8. */
function bytesOf({ payload, payload_base64 }: Message, max = Infinity): Uint8Array {
  if (!payload_base64) return new TextEncoder().encode(payload?.slice(0, max)).subarray(0, max);
  const binary = atob(payload_base64.slice(0, Math.ceil(max / 3) * 4));
  return new Uint8Array(Math.min(binary.length, max)).map((_, at) => binary.charCodeAt(at));
}

/** Indents JSON and leaves other text alone. Only whitespace changes, so numbers stay exact. */
export function pretty(text: string): string {
  if (!/^\s*[[{]/.test(text) || text.length > PRETTY_MAX) return text;
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const line = () => `\n${"  ".repeat(depth)}`;
  const spaced = text.replaceAll(/"(?:[^"\\]|\\.)*"|\s+|[^\s"]/g, (token) => {
    if (token.trim() === "") return "";
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
    if ("}]".includes(token)) return line() + token;
    if ("{[,".includes(token)) return token + line();
    return token === ":" ? ": " : token;
  });
  // A JSON string cannot contain a raw line break, so this matches only empty containers.
  return spaced.replaceAll(/([{[])\n\s*([}\]])/g, "$1$2");
}

/** Returns a hex dump of the first 512 bytes. */
export function hexadecimal(binary: string): string {
  const lines = binary.slice(0, 512).match(/[^]{1,16}/g) ?? [];
  const shown = lines.map((line) => {
    const codes = Array.from(line, (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0"));
    return `${codes.join(" ").padEnd(48)} ${line.replaceAll(/[^ -~]/g, ".")}`;
  });
  return shown.join("\n") + (binary.length > 512 ? "\n…" : "");
}

/** Returns a dead-letter header, such as `queue` or `cause`. Empty for other messages. */
export function death(message: Message, name: string): string {
  return valueText(message.headers?.[`dead-letter-${name}`] ?? "");
}

/** Returns the publisher's headers, without the dead-letter headers. */
export function ownHeaders(message: Message): Record<string, HeaderValue> {
  const all = Object.entries(message.headers ?? {});
  return Object.fromEntries(all.filter(([name]) => !name.startsWith("dead-letter-")));
}

/** Returns the size of a body in bytes. */
export function sizeOf({ payload, payload_base64 }: Message): number {
  if (payload_base64) return Math.floor((payload_base64.replace(/=+$/, "").length * 3) / 4);
  return new TextEncoder().encode(payload ?? "").length;
}

/** Returns the number of deliveries. For a dead letter, these are the ones in its old queue. */
export function attemptsOf({ message, deliveries, state }: QueuedMessage): number {
  // The broker counts neither a reject as a failed attempt, nor a delivery that is still unacked.
  const isRejected = death(message, "cause") === "rejected";
  const before = Number(death(message, "attempts")) + Number(isRejected);
  return before || deliveries + Number(state === "delivered");
}

/** Adds the state `dead` to a listed message, where a search is certain to report it too. */
export function stateIn(queue: string, { state, message }: QueuedMessage): string {
  const origin = death(message, "queue");
  const waits = state === "ready" || state === "blocked";
  return waits && origin && origin !== queue && holdsDeadLetters(queue) ? "dead" : state;
}

/** Describes why a message was dead-lettered. Empty for other messages. */
export function deathReason(message: Message): string {
  return [cause(death(message, "cause")), death(message, "error")].filter(Boolean).join(": ");
}

/** Describes the latest failure that is stored with a message, if any. */
export function failureOf({ failed, reason = "", message }: QueuedMessage): string {
  return failed > 0 ? reason : deathReason(message) || reason;
}

const STATES: Record<string, string> = {
  delivered: "Unacked",
  blocked: "Blocked by key",
  leaving: "Being removed",
  dead: "Dead letter",
  acked: "Acknowledged",
};

export function stateName(state: string): string {
  return STATES[state] ?? sentence(state);
}

/** Identifies a copy. The copies of a message in several queues share their ID. */
export function keyOf({ id, queue }: Listed): string {
  return `${id} ${queue}`;
}

const DIGITS = "0123456789abcdefghjkmnpqrstvwxyz";
const ID = new RegExp(`^(?!0)([${DIGITS}]{1,16})(\\.[${DIGITS}]{1,13})?$`);

/** Returns the ID if the text has the form of one. A consumer's ID also has a lease. */
export function idIn(text: string): string | null {
  return ID.exec(text.toLowerCase())?.[1] ?? null;
}

/** Returns the deduplication key in `key:KEY`, which the broker accepts in place of an ID. */
export function dedupKeyIn(text: string): string | null {
  return /^key:(.+)$/s.exec(text)?.[1] ?? null;
}

/**
 * Returns the cursor that starts a list of messages at this one. A cursor is the sequence number of
 * the previous message, and the low 64 bits of an ID are its sequence number.
 */
export function cursorAt(id: string): string {
  const digits = Array.from(id, (digit) => BigInt(DIGITS.indexOf(digit)));
  return String(BigInt.asUintN(64, digits.reduce((sum, digit) => sum * 32n + digit, 0n)) - 1n);
}
