/** Merges a message's publish time, events and failure details into the entries of its timeline. */
import type { Failure, MessageEvent, MessageStatus } from "./types.ts";

export interface Entry extends Omit<MessageEvent, "time"> {
  /** A failure from before a restart may have no time. */
  time: number | undefined;
  failure?: Failure;
}

const BLANK = { queue: "", cause: "", consumer: "", reason: "" };

/** Returns the entries, oldest first. */
export function entriesOf({ published, events, failures = [] }: MessageStatus): Entry[] {
  const entries: Entry[] = events.map((one) => ({ ...one }));
  for (const failure of failures) {
    const { time, queue = "", reason = "" } = failure;
    const free =
      entries.filter((one) => one.event === "failed" && !one.failure && one.queue === queue);
    // Several attempts can fail within one millisecond. The failure that is stored with a message
    // is its last one, and lacks the exact time.
    const match = free.find((one) => one.time === time && one.reason === reason)
      ?? free.find((one) => one.time === time)
      ?? free.findLast((one) => one.reason === reason);
    if (match) {
      match.failure = failure;
      continue;
    }
    // The broker has forgotten the event, so all failures that still have one are later.
    const next = entries.findIndex((one) =>
      one.event === "failed" ? !one.failure : isAfter(one, failure));
    const entry = { ...BLANK, event: "failed", time, queue, reason, failure };
    entries.splice(next < 0 ? entries.length : next, 0, entry);
  }
  return published ? [{ ...BLANK, event: "published", time: published }, ...entries] : entries;
}

function isAfter(entry: Entry, { time }: Failure): boolean {
  return time !== undefined && (entry.time ?? 0) >= time;
}
