/** The outbox and the inbox in the transactions of ORMs, on PostgreSQL. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, before, test } from "node:test";
import { sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import createKnex from "knex";
import pg from "pg";
import { type Executor, executor, inbox, outbox } from "../src/index.js";
import { startPostgres } from "./postgres.js";

const { stop, ...connection } = startPostgres();
process.once("exit", stop);
const pool = new pg.Pool(connection);
const knex = createKnex({ client: "pg", connection });
after(() => Promise.all([pool.end(), knex.destroy()]));
before(async () => {
  for (const table of ["--outbox", "--inbox"]) {
    const args = [
      "sql",
      "schema",
      `postgres://postgres@${encodeURIComponent(connection.host)}/postgres`,
      table,
    ];
    await pool.query(String(execFileSync(process.env.COURANT_BIN ?? "courant", args)));
  }
});

const transactions: Record<string, (body: (db: Executor) => Promise<void>) => Promise<void>> = {
  Knex: (body) =>
    knex.transaction((tx) => {
      assert.throws(() => outbox(tx as never), /executor/);
      return body(
        executor("postgres", async (s) => (await tx.raw(s.strings.join("?"), s.values)).rowCount),
      );
    }),
  Drizzle: (body) =>
    drizzle(pool).transaction((tx) => {
      assert.throws(() => outbox(tx as never), /executor/);
      return body(
        executor("postgres", async (s) => (await tx.execute(sql(s.strings, ...s.values))).rowCount),
      );
    }),
};

for (const [name, transaction] of Object.entries(transactions)) {
  test(`the outbox and the inbox roll back with ${name}`, async () => {
    const [payload, deliverAt] = [Buffer.of(0, 255, 39), new Date(1_900_000_000_007)];
    const options = { deliverAt, headers: { "?": "$1" }, priority: 3, ttl: 2 ** 40 };
    const handle = async (db: Executor) => {
      if (await inbox(db, { queue: name, id: "1" }))
        await outbox(db).publish(`queue:${name}`, payload, options);
    };
    const query =
      "SELECT payload_bytes, deliver_at, headers::json FROM courant_outbox WHERE destination = $1";
    const rows = async () => (await pool.query(query, [`queue:${name}`])).rows;
    const failing = transaction(async (db) => {
      await handle(db);
      throw new Error("the handler failed");
    });
    await assert.rejects(failing, /the handler failed/);
    assert.deepEqual(await rows(), []);
    await transaction(handle);
    await transaction(handle);
    assert.deepEqual(await rows(), [
      { payload_bytes: payload, deliver_at: deliverAt, headers: options.headers },
    ]);
  });
}

test("an executor that does not count its rows is an error, not a duplicate", async () => {
  const db = executor("postgres", async () => undefined);
  await assert.rejects(inbox(db, { queue: "q", id: "1" }), /number of inserted rows/);
});

test("an inbox outside a transaction logs a warning", async (t) => {
  const { mock } = t.mock.method(console, "warn", () => {});
  const client = await pool.connect();
  t.after(() => client.release());
  for (const [warnings, command] of ["BEGIN", "ROLLBACK"].entries()) {
    await client.query(command);
    await inbox(client, { queue: "q", id: "2" });
    assert.equal(mock.callCount(), warnings);
  }
});
