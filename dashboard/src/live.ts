/** Hooks that poll the broker. Polling pauses while the tab is hidden. */
import { useEffect, useState } from "preact/hooks";
import { ApiError, reason, request, whenChanged, withQuery } from "./api.ts";
import { useMissingShards } from "./shards.tsx";
import type { Page } from "./types.ts";

export interface Live<T> {
  /** The latest result. It is kept while only the query of the path changes. */
  data: T | undefined;
  /** The error of the latest attempt, if it failed. */
  problem: string | undefined;
}

interface Kept<T> {
  from: string | null;
  data?: T;
  problem?: string;
}

/** The polling interval in milliseconds, or 0 for none. A function must have a stable identity. */
type Every<T> = number | ((data: T) => number);

/** The most pages that `useList` loads. */
const PAGES_MAX = 10;

/** Polls a path below /v1. */
export function useLive<T>(path: string | null, every: Every<T> = 5000): Live<T> {
  return usePolled(path, (signal) => request<T>("GET", path ?? "", undefined, signal), every);
}

/** Polls all pages of a list. `next` is set in the result if the list was too long to load. */
export function useList<T>(path: string | null, every = 5000): Live<Page<T>> {
  return usePolled(path, async (signal) => {
    const all: Page<T> = { items: [], next: null };
    for (let pages = 0; pages < PAGES_MAX && (pages === 0 || all.next); pages++) {
      const query = { count: 1000, after: all.next };
      const page = await request<Page<T>>("GET", withQuery(path ?? "", query), undefined, signal);
      all.items.push(...page.items);
      all.next = page.next;
      all.missing_shards = [...all.missing_shards ?? [], ...page.missing_shards ?? []];
    }
    return all;
  }, every);
}

/** Calls `load` repeatedly. `path` must change whenever `load` would load something else. */
export function usePolled<T>(
  path: string | null,
  load: (signal: AbortSignal) => Promise<T>,
  every: Every<T>,
): Live<T> {
  const from = path?.split("?", 1)[0] ?? null;
  const [kept, setKept] = useState<Kept<T>>({ from });
  const [turn, setTurn] = useState(0);
  useEffect(() => {
    if (path === null) return;
    const end = new AbortController();
    let timer = 0;
    let isDue = false;
    const read = async () => {
      isDue = false;
      let ms = typeof every === "number" ? every : 5000;
      try {
        const data = await load(end.signal);
        if (end.signal.aborted) return;
        if (typeof every === "function") ms = every(data);
        setKept({ from, data });
      } catch (problem) {
        if (end.signal.aborted) return;
        // An invalid request would only fail again.
        ms = problem instanceof ApiError && problem.status === 400 ? 0 : 5000;
        // The frame already reports an unreachable broker.
        if (problem instanceof ApiError && problem.status === 0) return;
        setKept((old) => ({ ...(old.from === from ? old : { from }), problem: reason(problem) }));
      } finally {
        if (ms > 0 && !end.signal.aborted) timer = window.setTimeout(next, ms);
      }
    };
    const next = () => {
      isDue = true;
      if (!document.hidden) void read();
    };
    const look = () => {
      if (isDue && !document.hidden) void read();
    };
    document.addEventListener("visibilitychange", look);
    next();
    return () => {
      end.abort();
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", look);
    };
  }, [path, every, turn]);
  useEffect(() => whenChanged(() => {
    setTurn((old) => old + 1);
  }), []);
  const isThis = kept.from === from;
  const data = isThis ? kept.data : undefined;
  useMissingShards(data);
  return { data, problem: isThis ? kept.problem : undefined };
}
