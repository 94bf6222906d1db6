/** Lets the outbox and the inbox run their statement through any ORM's transaction. */

import { ConfigError } from "../errors.js";

export type Dialect = "postgres" | "mysql" | "sqlite";

/** One `INSERT`. Except in MySQL, it returns one row if it inserts one. */
export interface Statement {
  /** The SQL, with the placeholders `$1`, `$2` and so on for PostgreSQL, and otherwise `?`. */
  readonly text: string;
  /** The SQL around the placeholders, for a template tag: `sql(strings, ...values)`. */
  readonly strings: TemplateStringsArray;
  /** Strings, numbers and `Buffer`s. The type fits the parameters of every library. */
  readonly values: never[];
}

/** Stands for a transaction in `outbox` and `inbox`. Create one with `executor()`. */
export interface Executor {
  readonly dialect: Dialect;
  /** Runs the statement in the transaction, and resolves with the number of inserted rows. */
  readonly runStatement: (statement: Statement) => PromiseLike<number | bigint | null | undefined>;
}

/** Wraps a function that runs a statement in a transaction and returns the number of rows. */
export function executor(dialect: Dialect, run: Executor["runStatement"]): Executor {
  if (!["postgres", "mysql", "sqlite"].includes(dialect)) {
    throw new ConfigError(`the dialect must be postgres, mysql or sqlite, not ${dialect}`);
  }
  return { dialect, runStatement: run };
}
