/** Searches for messages in the broker, and looks up the status of one. */
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { admin, reason } from "./api.ts";
import { sizeOf } from "./message.ts";
import type { HeaderValue, Listed, Message, MessageStatus, Page } from "./types.ts";

/** A scan pauses each time that it has found this many more messages. */
const MATCHES_MAX = 100;

/** The admin API has the exchange and the routing key outside of the message. */
type Match = Listed & { exchange?: string; key?: string };

function listed({ exchange = "", key = "", ...one }: Match): Listed {
  const headers = Object.entries(one.message.headers ?? {})
    .map(([name, value]) => [name, untagged(value)] as const);
  const message = { ...one.message, exchange, key, headers: Object.fromEntries(headers) };
  const isCut = sizeOf(message) < (one.bytes ?? 0);
  return { ...one, message: isCut ? asText(message) : message };
}

/** The admin API tags some types of headers, as in `{"timestamp": 1}`. */
function untagged(value: HeaderValue | Record<string, string | number>): HeaderValue {
  const isTagged = value !== null && typeof value === "object" && !("rawJSON" in value);
  return isTagged ? Object.values(value)[0] ?? null : value as HeaderValue;
}

/** A text that is cut within a character arrives in base64. This drops that character. */
function asText(message: Message): Message {
  if (!message.payload_base64) return message;
  const bytes = Uint8Array.from(atob(message.payload_base64), (byte) => byte.charCodeAt(0));
  const payload = new TextDecoder().decode(bytes, { stream: true });
  return payload.includes("\uFFFD") ? message : { ...message, payload, payload_base64: null };
}

export async function statusOf(id: string, signal: AbortSignal): Promise<MessageStatus> {
  const status = await admin<MessageStatus>({ op: "message_status", id, result: true }, signal);
  const copies = status.copies.map(listed);
  return { ...status, copies, ...(status.result && { result: listed(status.result) }) };
}

export interface Query {
  text: string;
  by?: string;
  queue?: string;
  state?: string;
  /** Narrows the broker's matches. */
  keep?: (one: Listed) => boolean;
}

interface Progress extends Page<Listed> {
  scanned: number;
  phase: "running" | "paused" | "canceled" | "failed" | "done";
  problem?: string;
}

export interface Scan extends Progress {
  cancel: () => void;
  /** Continues after a pause, a cancel or an error. */
  resume: () => void;
}

const START: Progress = { items: [], next: null, scanned: 0, phase: "running" };

async function nextPage(query: Query, before: Progress, signal: AbortSignal): Promise<Progress> {
  const { keep = () => true, text, ...options } = query;
  const given = Object.entries({ ...options, after: before.next }).filter(([, value]) => value);
  const page = await admin<Page<Match> & { scanned: number }>(
    { op: "find", text, ...Object.fromEntries(given) }, signal);
  return {
    items: [...before.items, ...page.items.map(listed).filter(keep)],
    next: page.next,
    scanned: before.scanned + page.scanned,
    phase: page.next ? "running" : "done",
  };
}

/** Runs a search page by page. It starts over whenever `query` is a different object. */
export function useScan(query: Query): Scan {
  const [progress, setProgress] = useState(START);
  const running = useRef<AbortController | null>(null);
  const stop = () => running.current?.abort();
  const run = async (from: Progress) => {
    stop();
    const { signal } = running.current = new AbortController();
    let now: Progress = { ...from, phase: "running", problem: "" };
    while (!signal.aborted) {
      setProgress(now);
      if (now.phase !== "running") return;
      try {
        now = await nextPage(query, now, signal);
        if (now.next && now.items.length >= from.items.length + MATCHES_MAX) now.phase = "paused";
      } catch (problem) {
        now = { ...now, phase: "failed", problem: reason(problem) };
      }
    }
  };
  useLayoutEffect(() => {
    void run(START);
    return stop;
  }, [query]);
  return {
    ...progress,
    cancel: () => {
      stop();
      setProgress((old) => (old.phase === "running" ? { ...old, phase: "canceled" } : old));
    },
    resume: () => void run(progress),
  };
}
