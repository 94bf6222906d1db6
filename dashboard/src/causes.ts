/** Groups stuck queues by cause. The broker sends only a sentence, and any sentence is a cause. */
import type { Stuck } from "./types.ts";

/** Returns the sentence without the queue's name, and with N for each number outside quotes. */
export function causeOf({ queue, sentence }: Stuck): string {
  const subject = `Queue ${queue} `;
  const general = sentence.startsWith(subject) ? sentence.replace(subject, "The queue ") : sentence;
  // A message's ID, the last reason and the unit of a duration change while the cause stays.
  const stable = general.replace(/^Message \S+/, "A message")
    .replace(/ The last (reason|failure) .*/, "")
    .replace(/\d+ (second|minute|hour|day)s?\b/, "N minutes");
  return stable.replaceAll(/"[^"]*"|\b\d+([.,]\d+)*\b/g, (it) => it.startsWith('"') ? it : "N");
}

/** Returns each cause with its queues, in the order of the list. */
export function byCause(all: Stuck[]): [string, Stuck[]][] {
  const causes = [...new Set(all.map(causeOf))];
  return causes.map((cause) => [cause, all.filter((one) => causeOf(one) === cause)]);
}
