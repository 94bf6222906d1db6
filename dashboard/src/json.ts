/**
 * Parses JSON without changing the numbers in headers. A JavaScript number would round a 64-bit
 * integer, which then no longer matches its binding, and would turn the float 1.0 into an integer.
 */
import type { ExactNumber } from "./types.ts";

const { rawJSON } = JSON as { rawJSON?: (text: string) => ExactNumber };

/** Returns a value that `JSON.stringify` writes as `digits`, or undefined in an older browser. */
export function exactNumber(digits: string): ExactNumber | undefined {
  return rawJSON?.(digits);
}

export function parseJson(text: string): unknown {
  if (!text.includes('"headers"')) return JSON.parse(text);
  // A value is visited before its object, whose name is not yet known.
  const kept = new WeakMap<object, [string, ExactNumber][]>();
  function revive(this: object, name: string, value: unknown, context?: { source?: string }) {
    if (Number.isInteger(value) && context?.source) {
      const isFloat = /[.e]/i.test(context.source);
      const digits = isFloat ? `${BigInt(value as number)}.0` : context.source;
      const exact = (isFloat || !Number.isSafeInteger(value)) && exactNumber(digits);
      if (exact) kept.set(this, [...kept.get(this) ?? [], [name, exact]]);
    }
    const numbers = name === "headers" && kept.get(value as object);
    return numbers ? { ...value as object, ...Object.fromEntries(numbers) } : value;
  }
  return JSON.parse(text, revive);
}
