/** Rewrites the broker's errors for the dashboard, because their advice is for API clients. */
import { sentence } from "./format.ts";
import { SETTINGS } from "./settings.ts";
import type { Problem } from "./types.ts";

/** The fields of an error response that the dashboard uses. */
export type Failure = Pick<Problem, "detail"> & Partial<Pick<Problem, "name">>;

/** The dashboard's advice, by error name. */
const ADVICE: Record<string, string> = {
  "no-such-queue": "Check the name, or create the queue on the Queues page.",
  "no-such-exchange": "Check the name, or create the exchange on the Exchanges page.",
  "no-such-topic": "Check the name, or create a fanout exchange on the Exchanges page.",
  "no-such-binding": "It may have been removed already.",
  "no-such-push": "It may have been deleted.",
  "no-such-user": "It may have been deleted.",
  "no-such-role": "It may have been deleted.",
  "no-such-token": "It may have been revoked already.",
  "no-leader": "The Cluster page shows which nodes are offline.",
  "shard-unavailable": "The Cluster page shows which shards have no leader.",
  "cross-shard": "Names with a common prefix, such as shop/, are on one shard.",
  ambiguous: "Search for the message, and select one of the results.",
  "declared-otherwise": "Choose another name.",
  "queue-exclusive": "Only that connection can use or delete it, until the connection is closed.",
  "queue-full":
    "Consume some of its messages, or raise “Maximum length” or “Maximum queue size” in its " +
    "settings.",
  "message-too-large-for-queue":
    "Send a smaller message, or raise “Maximum message size” or “Maximum queue size” in the " +
    "queue's settings.",
};

/** A text that starts with any other word may start with a name, which must keep its case. */
const FIRST_WORD =
  new RegExp("^(a|an|cannot|connection|exchange|invalid|message|namespace|no|queue|role|" +
    "schedule|several|the|token|too|topic|user) ");

/** Returns the text to show for an error. */
export function describe({ name = "", detail }: Failure): string {
  const advice = ADVICE[name];
  const end = detail.lastIndexOf("; ");
  const text = advice && end > 0 ? `${detail.slice(0, end)}. ${advice}` : detail;
  const labeled = text.replace(/\b(value (?:\S+ )?for) (\w+)/, (all, lead: string, key: string) => {
    const setting = SETTINGS.find((one) => one.name === key);
    return setting ? `${lead} “${setting.label}”` : all;
  });
  return name !== "declared-otherwise" && FIRST_WORD.test(labeled) ? sentence(labeled) : labeled;
}
