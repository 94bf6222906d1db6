/** Inserts a row through a database driver, which it recognizes by its methods. */

import { ConfigError } from "../errors.js";
import type { Dialect, Executor, Statement } from "./executor.js";

/** A client of `pg`. */
export interface PostgresClient {
  query(sql: string, values: never[]): Promise<{ rowCount: number | null }>;
}

/** A connection of `mysql2/promise`. */
export interface MysqlConnection {
  execute(sql: string, values: never[]): Promise<unknown>;
  beginTransaction(): Promise<unknown>;
}

/** A transaction or client of `@libsql/client`. */
export interface LibsqlTransaction {
  execute(statement: { sql: string; args: never[] }): Promise<{ rows: { length: number } }>;
}

/** A database of `better-sqlite3`, or of another synchronous driver with the same methods. */
export interface SqliteDatabase {
  prepare(sql: string): { run(...values: never[]): { changes: number | bigint } };
}

export type Database = PostgresClient | MysqlConnection | LibsqlTransaction | SqliteDatabase;

/** A promise, unless the driver is synchronous. Its transactions cannot span an `await`. */
export type Result<Tx extends Database | Executor, T> = Tx extends SqliteDatabase ? T : Promise<T>;

export type Row = Record<string, string | number | Uint8Array | undefined>;

type Driver = "pg" | "mysql2" | "libsql" | "sqlite" | "executor";

const DIALECTS = { pg: "postgres", mysql2: "mysql", libsql: "sqlite", sqlite: "sqlite" } as const;

const TABLE = /^[A-Za-z_]\w{0,62}(\.[A-Za-z_]\w{0,62})?$/;

/** A table on a connection. */
export class Table {
  readonly dialect: Dialect;
  readonly #driver: Driver;
  readonly #tx: Database | Executor;
  readonly #name: string;
  /** The flags in MySQL's last response. The lowest one is set inside a transaction. */
  #serverStatus = 1;

  constructor(tx: Database | Executor, name: string) {
    if (typeof name !== "string" || !TABLE.test(name)) {
      throw new ConfigError(
        `invalid table name ${JSON.stringify(name)}: use NAME or SCHEMA.NAME, each with 1 to 63 ` +
          "letters, digits and underscores, and not starting with a digit",
      );
    }
    this.#driver = driverOf(tx);
    this.dialect = this.#driver === "executor" ? (tx as Executor).dialect : DIALECTS[this.#driver];
    this.#tx = tx;
    this.#name = name.replace(/\w+/g, this.dialect === "mysql" ? "`$&`" : '"$&"');
  }

  /**
   * Inserts the row that `build` returns, without its empty columns. With `ifNew`, a duplicate key
   * inserts nothing. Returns the result of `finish` for whether the row was inserted.
   */
  insert<T>(build: () => Row, ifNew: boolean, finish: (isInserted: boolean) => T): T | Promise<T> {
    if (this.#driver !== "sqlite") return this.#insertAsync(build, ifNew).then(finish);
    const { text: sql, values } = this.#statement(build(), ifNew);
    const statement = (this.#tx as SqliteDatabase).prepare(sql);
    return finish(isInserted(statement.run(...values).changes));
  }

  /** Returns true if the driver reveals that no transaction was open after the last insert. */
  hasCommitted(): boolean {
    const tx = this.#tx as {
      transaction?: unknown;
      inTransaction?: unknown;
      isTransaction?: unknown;
      getTransactionStatus?: () => unknown;
    };
    // In `@libsql/client`, only a client has this method, and its transactions are other objects.
    if (this.#driver === "libsql") return typeof tx.transaction === "function";
    if (this.#driver === "sqlite") return (tx.inTransaction ?? tx.isTransaction) === false;
    return this.#serverStatus % 2 === 0 || tx.getTransactionStatus?.() === "I";
  }

  async #insertAsync(build: () => Row, ifNew: boolean): Promise<boolean> {
    const statement = this.#statement(build(), ifNew);
    const { text: sql, values } = statement;
    if (this.#driver === "executor") {
      const count = await (this.#tx as Executor).runStatement(statement);
      if (count === 0 || count === 1 || count === 0n || count === 1n) return count > 0;
      throw new ConfigError(
        `an executor must return the number of inserted rows, 0 or 1, not ${count}`,
      );
    }
    if (this.#driver === "pg") {
      return isInserted((await (this.#tx as PostgresClient).query(sql, values)).rowCount);
    }
    if (this.#driver === "mysql2") {
      const result = await (this.#tx as MysqlConnection).execute(sql, values);
      const header = (result as { affectedRows?: number; serverStatus?: number }[])[0];
      this.#serverStatus = header?.serverStatus ?? 1;
      return isInserted(header?.affectedRows);
    }
    const { rows } = await (this.#tx as LibsqlTransaction).execute({ sql, args: values });
    return isInserted(rows.length);
  }

  #statement(row: Row, ifNew: boolean): Statement {
    const columns = Object.entries(row).filter(([, value]) => value !== undefined && value !== "");
    const [isPostgres, isMysql] = [this.dialect === "postgres", this.dialect === "mysql"];
    const marks = columns.map(([name]) =>
      isPostgres && name === "deliver_at" ? "?::text::timestamptz" : "?",
    );
    const verb = ifNew && isMysql ? "INSERT IGNORE" : "INSERT";
    let suffix = ifNew && !isMysql ? " ON CONFLICT DO NOTHING" : "";
    // A Turso server and some ORMs do not report the affected rows.
    if (this.#driver === "libsql" || (this.#driver === "executor" && !isMysql))
      suffix += " RETURNING 1";
    const names = columns.map(([name]) => name).join(", ");
    const sql = `${verb} INTO ${this.#name} (${names}) VALUES (${marks.join(", ")})${suffix}`;
    const parts = sql.split("?");
    return {
      text: isPostgres ? parts.reduce((text, part, index) => `${text}$${index}${part}`) : sql,
      strings: Object.assign([...parts], { raw: parts }),
      values: columns.map(([, value]) => toParameter(value) as never),
    };
  }
}

function driverOf(tx: object): Driver {
  const has = (name: string) => typeof (tx as Record<string, unknown>)?.[name] === "function";
  if (has("runStatement")) return "executor";
  // Drizzle, postgres.js, TypeORM and Sequelize have methods with the same names as the drivers'.
  const ormMethods = ["selectDistinct", "unsafe", "getRepository", "hasTable", "getQueryInterface"];
  if (ormMethods.some(has)) throw unsupported();
  if (has("getConnection") || (has("query") && "idleCount" in tx)) {
    throw new ConfigError("a pool is outside your transaction: pass the connection that runs it");
  }
  if (has("promise")) throw new ConfigError("for mysql2, pass the result of connection.promise()");
  if (has("execute")) return has("beginTransaction") ? "mysql2" : "libsql";
  if (has("prepare")) return "sqlite";
  if (has("query")) return "pg";
  throw unsupported();
}

function unsupported(): ConfigError {
  return new ConfigError(
    "expected a connection of pg, mysql2, better-sqlite3 or @libsql/client. For an ORM or another " +
      "driver, pass executor(dialect, run), where run executes a statement in your transaction",
  );
}

/** Drivers for Node.js treat only a `Buffer` as bytes. */
function toParameter(value: Row[string]): unknown {
  if (!(value instanceof Uint8Array) || typeof Buffer === "undefined") return value;
  return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
}

function isInserted(count: unknown): boolean {
  if (typeof count === "number" || typeof count === "bigint") return count > 0;
  throw new ConfigError(
    "the driver did not report the inserted rows, so it is not supported. Roll back, and use pg, " +
      "mysql2, better-sqlite3, @libsql/client or executor()",
  );
}
