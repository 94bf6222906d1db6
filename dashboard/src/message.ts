/** Formats message bodies, reads dead-letter headers, and matches messages against a filter. */
import type { HeaderValue, Message, QueuedMessage } from "./types.ts";
import { valueText } from "./headers.ts";

/** Longer bodies are not reformatted. */
const PRETTY_MAX = 1_000_000;

/** Returns the start of a body, on one line. */
export function preview(message: Message): string {
  const text = message.payload?.slice(0, 300).replaceAll(/\s+/g, " ").trim();
  if (text) return text;
  return message.payload_base64 ? "(binary)" : "(empty)";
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

export interface Filter {
  /** Text to find in the ID, body, routing key, headers, publisher or last error. */
  text: string;
  /** A message state, or empty for all. */
  state: string;
}

/** Returns true if a message passes a filter. Case is ignored. */
export function matches(one: QueuedMessage, { text, state }: Filter): boolean {
  if (state && one.state !== state) return false;
  const { payload, key, correlation_id, headers } = one.message;
  const all = Object.entries(headers ?? {});
  const lines = all.map(([name, value]) => `${name}: ${valueText(value)}`);
  const wanted = text.trim().toLowerCase();
  return [one.id, key, correlation_id, one.user, one.client_id, one.reason, ...lines, payload]
    .some((field) => field?.toLowerCase().includes(wanted));
}
