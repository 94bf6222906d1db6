/** JSON in which an integer keeps all of its digits. */

import { hasPromiseOrError, rejectOpaque } from "./opaque.js";

/** Unlike a quantifier, the repeated class lets V8 skip most characters. */
const LONG_NUMBER = new RegExp("\\d".repeat(16));
const LONG_INTEGER = /(?<![\d."])\d{16}/;
const MANGLED = ["{}", '{"0":'];
const BUFFER = '{"type":"Buffer","data":[';
const TOKEN = /\\.|"|-?\d[-+.\deE]*/g;

let hasWarned = false;

/** Like `JSON.parse`, but an integer that a number cannot hold safely becomes a `bigint`. */
export function parseJson(text: string): unknown {
  const value: unknown = JSON.parse(text);
  if (!LONG_NUMBER.test(text) || !LONG_INTEGER.test(text)) return value;
  const mark = newMark();
  let isInString = false;
  const quoted = text.replace(TOKEN, (token) => {
    if (token === '"') isInString = !isInString;
    return !isInString && needsBigInt(token) ? `"${mark}${token}"` : token;
  });
  if (quoted.length === text.length) return value;
  return JSON.parse(quoted, (_, it: unknown) =>
    typeof it === "string" && it.startsWith(mark) ? BigInt(it.slice(mark.length)) : it,
  );
}

function needsBigInt(token: string): boolean {
  const number = Number(token);
  if (Number.isSafeInteger(number) || !/^-?\d+$/.test(token)) return false;
  // JavaScript and Go write a float such as 1e20 without an exponent.
  return Math.abs(number) <= 2 ** 64 || String(number) !== token;
}

/** Like `JSON.stringify`, but writes a `bigint` as an integer, and rejects what it would mangle. */
export function stringifyJson(value: unknown): string {
  try {
    // A replacer is slow, so it runs only if the output has a shape that mangled values have.
    const output: string | undefined = JSON.stringify(value);
    const has = (shape: string) => output?.includes(shape);
    if (!MANGLED.some(has) && (hasWarned || !has(BUFFER)) && !hasPromiseOrError(value))
      return output;
  } catch {
    // Unless a bigint was the cause, the second attempt throws again.
  }
  let mark: string | undefined;
  const output = JSON.stringify(value, function (this: Record<string, unknown>, key, it: unknown) {
    // A Buffer's toJSON has already run, so only its holder still has the original.
    if ((it as { type?: unknown } | null)?.type === "Buffer") warnOfBuffer(key, this[key]);
    if (typeof it !== "bigint") return rejectLossy(key, it);
    mark ??= newMark();
    return `${mark}${it}`;
  });
  return mark ? output.replace(new RegExp(`"${mark}(-?\\d+)"`, "g"), "$1") : output;
}

/** Returns a random prefix, which tells a quoted integer from the strings in the data. */
function newMark(): string {
  return `${crypto.getRandomValues(new Uint32Array(4)).join("_")}:`;
}

function warnOfBuffer(key: string, value: unknown): void {
  if (hasWarned || !ArrayBuffer.isView(value)) return;
  hasWarned = true;
  console.warn(
    `courant: the Buffer at the key ${JSON.stringify(key)} is sent in JSON as an object with an ` +
      "array of numbers. Restore it with Buffer.from(), or use a base64 string or the msgpack codec.",
  );
}

function rejectLossy(key: string, value: unknown): unknown {
  if (typeof value !== "object" || value === null) return value;
  const isCollection = value instanceof Map || value instanceof Set;
  const where = key === "" ? "" : ` at the key ${JSON.stringify(key)}`;
  if (!isCollection && !ArrayBuffer.isView(value) && !(value instanceof ArrayBuffer)) {
    rejectOpaque(value, "JSON", where);
    return value;
  }
  const fix = isCollection
    ? "Convert it to an object or an array, or use the msgpack codec"
    : "Convert it to a base64 string or an array, or send a Uint8Array as the payload or with the msgpack codec";
  throw new TypeError(`JSON cannot hold the ${value.constructor.name}${where}. ${fix}.`);
}
