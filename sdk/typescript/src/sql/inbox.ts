import { optionCheck } from "../checks.js";
import { ConfigError } from "../errors.js";
import { toUtf8 } from "../wire/bytes.js";
import { type Database, type Result, Table } from "./drivers.js";
import type { Executor } from "./executor.js";

export interface InboxOptions {
  /** `NAME` or `SCHEMA.NAME`. The default is `courant_inbox`. */
  table?: string | undefined;
}

/** A job, or any ID with the name of its source, such as that of a webhook. */
export interface InboxKey {
  readonly id: string;
  readonly queue: string | undefined;
}

const checkOptions = optionCheck<InboxOptions>("inbox", { table: true });

/**
 * Records a message in the application's own transaction, and returns true if it is new. Otherwise,
 * an earlier transaction has handled it.
 */
export function inbox<Tx extends Database | Executor>(
  tx: Tx,
  message: InboxKey,
  options: InboxOptions = {},
): Result<Tx, boolean> {
  checkOptions(options);
  const build = () => {
    const { queue, id } = message;
    // INSERT IGNORE would truncate a longer value.
    const fits = (text: unknown) => typeof text === "string" && text && toUtf8(text).length <= 255;
    if (fits(queue) && fits(id)) return { queue, message_id: id };
    throw new ConfigError(
      "the inbox needs a job from a queue or a durable subscriber, or else an id and a queue of " +
        "1 to 255 bytes each",
    );
  };
  const table = new Table(tx, options.table ?? "courant_inbox");
  return table.insert(build, true, (isNew) => {
    if (isNew && !hasWarned && table.hasCommitted()) warn();
    return isNew;
  }) as Result<Tx, boolean>;
}

let hasWarned = false;

function warn(): void {
  hasWarned = true;
  console.warn(
    "courant: inbox ran outside a transaction, so the retry of a failed job counts as a " +
      "duplicate. Begin the transaction first.",
  );
}
