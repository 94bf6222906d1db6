/** Converts headers to and from lines of `NAME: VALUE`. Ambiguous text is quoted as in JSON. */
import type { HeaderValue } from "./types.ts";
import { ApiError } from "./api.ts";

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
    const isText = typeof value === "string";
    const isBare = !isText || (value !== "" && !value.includes("\n") && readValue(value) === value);
    const written = isBare ? String(value) : JSON.stringify(value);
    return `${isPlain ? name : JSON.stringify(name)}: ${written}`;
  });
  return lines.join("\n");
}

function readValue(text: string): HeaderValue {
  // A value stays text if converting it to a number would lose digits.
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
