/** Calculates rates from the counters in two consecutive responses. */
import { useRef } from "preact/hooks";

interface Reading {
  of: unknown;
  at: number;
  counts: Map<string, number>;
  rates: Map<string, number>;
}

/** Returns the rate per second for each name. The map is empty until the second response. */
export function useRates<T>(
  items: T[] | undefined,
  name: (item: T) => string,
  count: (item: T) => number | null,
): Map<string, number> {
  const last = useRef<Reading | null>(null);
  const before = last.current;
  if (!items) return new Map();
  if (before?.of === items) return before.rates;
  const at = Date.now();
  const seconds = before ? (at - before.at) / 1000 : 0;
  // A very short interval would give an inaccurate rate.
  if (before && seconds < 2) return before.rates;
  const counts = new Map(items.flatMap((item) => {
    const value = count(item);
    return value === null ? [] : [[name(item), value]];
  }));
  const rates = new Map<string, number>();
  for (const [one, value] of counts) {
    const then = before?.counts.get(one);
    if (then !== undefined) rates.set(one, Math.max(0, value - then) / seconds);
  }
  last.current = { of: items, at, counts, rates };
  return rates;
}
