/** Tells what the messages of a queue are, as the broker's `QueueRole` does. */
import type { Queue } from "./types.ts";

/** Returns true for the name of a default dead-letter queue. */
export function holdsDeadLetters(name: string): boolean {
  return name.endsWith("/dead");
}

/** The broker reports no oldest message for stored results, because they wait for nobody. */
export function contentsOf(queue: Queue): "work" | "dead-letters" | "results" {
  if (holdsDeadLetters(queue.name)) return "dead-letters";
  const isUnread = !queue.oldest && queue.subscriptions === 0;
  return isUnread && queue.name.endsWith("/results") ? "results" : "work";
}
