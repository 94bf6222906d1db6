/** The outbox and the inbox on SQLite, through a driver with the API of better-sqlite3. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import Database from "libsql";
import { ConfigError, inbox, type Job, outbox } from "../src/index.js";
import { startBroker } from "../src/testing.js";

test("a committed message arrives, and the inbox accepts it once", {
  timeout: 30_000,
}, async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "courant-sql-"));
  const [file, config] = [join(directory, "app.db"), join(directory, "courant.toml")];
  const db = new Database(file);
  db.exec("PRAGMA busy_timeout = 30000");
  for (const table of ["--outbox", "--inbox"]) {
    const args = ["sql", "schema", `sqlite:${file}`, table];
    db.exec(execFileSync(process.env.COURANT_BIN ?? "courant", args, { encoding: "utf8" }));
  }
  writeFileSync(config, `[[outboxes]]\nname = 'app'\nurl = 'sqlite:${file}'\n`);
  const broker = await startBroker({ args: ["--config", config] });
  t.after(async () => {
    await broker.stop();
    rmSync(directory, { recursive: true });
  });
  const app = await broker.connect({ declare: true });
  let arrive: (job: Job) => void = () => {};
  const arrived = new Promise<Job>((resolve) => {
    arrive = resolve;
  });
  await app.startWorker("topic:paid", arrive, { subscriber: "audit" });

  const failing = db.transaction(() => {
    outbox(db).publish("topic:paid", "rolled back");
    outbox(db).publish("topic:paid", "invalid", { priority: 256 });
  });
  assert.throws(failing, ConfigError);
  const headers = {
    "it's": "é",
    big: 2n ** 60n,
    max: Infinity,
    at: new Date(5),
    raw: Uint8Array.of(255),
  };
  const deliverAt = new Date(Date.now() - 60_000);
  db.transaction(() => {
    outbox(db).publish("topic:paid", "later", { delay: "1h" });
    outbox(db).publish("topic:paid", { id: 17 }, { headers, ordering: 5, ttl: "1h", deliverAt });
  })();
  const job = await arrived;
  assert.deepEqual([job.data, job.properties.ordering, job.queue], [{ id: 17 }, "5", "paid/audit"]);
  assert.deepEqual(
    { ...job.headers, raw: Uint8Array.from(job.headers.raw as Uint8Array) },
    headers,
  );
  assert.equal((await app.stats("queue:paid/audit")).delayed, 1);
  const results: boolean[] = [job, job, { id: job.id, queue: "other" }].map((it) => inbox(db, it));
  assert.deepEqual(results, [true, false, true]);
});

test("each driver gets its own placeholders, and a pool is rejected", async () => {
  const calls: unknown[] = [];
  const recorder =
    <T>(result: T) =>
    async (...args: unknown[]) => {
      calls.push(args);
      return result;
    };
  const pg = { query: recorder({ rowCount: 1 }) };
  const mysql = { execute: recorder([{ affectedRows: 0 }]), beginTransaction: recorder(0) };
  await outbox(pg, { table: "app.events" }).publish("queue:q", "'", { deliverAt: new Date(7) });
  assert.equal(await inbox(mysql, { id: "1", queue: "q" }), false);
  assert.deepEqual(calls, [
    [
      'INSERT INTO "app"."events" (destination, payload_bytes, content_type, deliver_at) ' +
        "VALUES ($1, $2, $3, $4::text::timestamptz)",
      ["queue:q", Buffer.from("'"), "text/plain; charset=utf-8", "1970-01-01 00:00:00.007+00"],
    ],
    ["INSERT IGNORE INTO `courant_inbox` (queue, message_id) VALUES (?, ?)", ["q", "1"]],
  ]);

  assert.throws(() => outbox({ ...pg, idleCount: 0 }), /pool/);
  for (const table of ["", "a b", 'a"b', "1a", "a.", "a.b.c", "a\n"]) {
    assert.throws(() => outbox(pg, { table }), /table name/);
  }
  await assert.rejects(outbox(pg).publish("queue:q", "", { replyTo: "r" } as never), /replyTo/);
  await assert.rejects(outbox(pg).publish("topic:t", "", { key: "k" }), /routing key/);
  await assert.rejects(outbox(pg).publish("queue:q", "", { dedup: Uint8Array.of(255) }), /UTF-8/);
  await assert.rejects(inbox(pg, { id: "1", queue: undefined }), /durable subscriber/);
  assert.equal(calls.length, 2);
});

test("the inbox warns if a driver reveals that it has no transaction", async (t) => {
  const { mock } = t.mock.method(console, "warn", () => {});
  const mysql = (serverStatus: number) => ({
    execute: async () => [{ affectedRows: 1, serverStatus }],
    beginTransaction: async () => {},
  });
  const libsql = { execute: async () => ({ rows: [1] }) };
  const sqlite = { prepare: () => ({ run: () => ({ changes: 1 }) }) };
  const cases = [
    [mysql(3), mysql(2)],
    [libsql, { ...libsql, transaction: () => {} }],
    [sqlite, { ...sqlite, isTransaction: false }],
  ];
  for (const [index, connections] of cases.entries()) {
    // Each copy of the module warns once.
    const copy = await import(`../src/sql/inbox.js?${index}`);
    for (const [warnings, tx] of connections.entries()) {
      await copy.inbox(tx, { queue: "q", id: "1" });
      assert.equal(mock.callCount(), index + warnings);
    }
  }
});
