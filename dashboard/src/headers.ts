/** Converts headers to and from lines of `NAME: VALUE`. Ambiguous text is quoted as in JSON. */
import type { HeaderValue } from "./types.ts";
import { ApiError } from "./api.ts";
import { exactNumber } from "./json.ts";

const LINE = /^\s*("(?:[^"\\]|\\.)*"|[^":][^:]*?)\s*:\s*(.*?)\s*$/;

/** Parses header lines. Numbers, true, false and null keep their types. */
export function readHeaders(text: string): Record<string, HeaderValue> {
  const lines = text.split("\n").filter((line) => line.trim());
  return Object.fromEntries(lines.map((line) => {
    const [, name, value] = LINE.exec(line) ?? [];
    if (name === undefined || value === undefined) {
      throw new ApiError(0, `Invalid header “${line}”. Write each header as NAME: VALUE.`);
    }
    return [unquoted(name), readValue(value)];
  }));
}

/** Formats headers so that `readHeaders` returns them unchanged. */
export function writeHeaders(headers: Record<string, HeaderValue>): string {
  const lines = Object.entries(headers).map(([name, value]) => {
    const isPlain = !/^["\s]|[:\n]|\s$/.test(name) && name !== "";
    return `${isPlain ? name : JSON.stringify(name)}: ${writeValue(value)}`;
  });
  return lines.join("\n");
}

/** Formats a value. Text is quoted if it could be taken for another type. */
export function writeValue(value: HeaderValue): string {
  const isBare = typeof value === "string" && /^.+$/.test(value) && readValue(value) === value;
  return isBare ? value : JSON.stringify(value);
}

/** Formats a value without quotes. */
export function valueText(value: HeaderValue): string {
  return typeof value === "string" ? value : JSON.stringify(value);
}

/** Returns true for a 64-bit integer, or for a whole number that is written as a float. */
function isWhole(text: string): boolean {
  if (!/^(0|-?[1-9]\d*)(\.0)?$/.test(text)) return false;
  return text.endsWith(".0") || BigInt.asIntN(64, BigInt(text)) === BigInt(text);
}

function readValue(text: string): HeaderValue {
  // A value stays text if converting it to a number would lose digits.
  const isPlain = Number.isSafeInteger(Number(text)) && !text.includes(".");
  if (isWhole(text) && !isPlain) return exactNumber(text) ?? text;
  if (/^-?\d/.test(text) && String(Number(text)) === text) return Number(text);
  if (text === "true" || text === "false") return text === "true";
  return text === "null" ? null : unquoted(text.trim());
}

function unquoted(text: string): string {
  if (!text.startsWith('"')) return text;
  try {
    return String(JSON.parse(text));
  } catch {
    return text;
  }
}
