/** Job status, cancel and results, in the cases that the scenario drivers cannot express. */

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { type Job, msgpack, NoResultError, type WorkerOptions } from "../src/index.js";
import { startBroker } from "../src/testing.js";
import { Deferred } from "../src/time.js";

const broker = await startBroker();
after(() => broker.stop());

const logger = { info() {}, warn() {} };
const app = await broker.connect({ logger });
const MIB = 1024 * 1024;

/** Publishes a job and handles it. Returns its ID and the worker's warnings. */
async function handleOne(
  name: string,
  handle: (job: Job) => Promise<void>,
  options?: WorkerOptions,
) {
  const warnings: string[] = [];
  const own = await broker.connect({ logger: { ...logger, warn: (it) => warnings.push(it) } });
  const done = new Deferred();
  const { id } = await app.publish(`queue:${name}`, "job");
  const handler = (job: Job) => handle(job).then(done.resolve, done.reject);
  await own.startWorker(`queue:${name}`, handler, options);
  await done.promise.finally(() => own.close());
  return { id, warnings };
}

describe("jobs", { concurrency: true, timeout: 60_000 }, () => {
  test("a failed publish fails its job unless the program handles the error", async () => {
    const ignore = () => {};
    const cases: [string, (call: Promise<unknown>) => unknown][] = [
      ["dead", ignore],
      ["acked", (call) => void call.finally(ignore).catch(ignore)],
      ["acked", (call) => void call.catch(ignore)],
      ["acked", (call) => new Promise((ok, no) => call.then(ok).catch(no)).catch(ignore)],
      ["acked", (call) => call.catch(ignore)],
      ["acked", (call) => sleep(100).then(() => Promise.allSettled([call]))],
    ];
    for (const [index, [state, use]] of cases.entries()) {
      await app.declare(`queue:early${index}`, { maxAttempts: 1 });
      const { id } = await handleOne(`early${index}`, async (job) => {
        await use(job.publish("exchange:missing", "x"));
        await sleep(100);
      });
      await assert.rejects(app.result(id), (it: NoResultError) => it.status.state === state);
    }
  });

  test("catch handles an error that follows the handler's return", async () => {
    await app.declare("queue:caught", { maxAttempts: 1 });
    const { id } = await handleOne("caught", async (job) => {
      job.publish("exchange:missing", "x").catch(() => {});
    });
    await assert.rejects(app.result(id), (it: NoResultError) => it.status.state === "acked");
  });

  test("output keeps the limit on another broker", async (t) => {
    const other = await startBroker();
    t.after(() => other.stop());
    const remote = await other.connect({ logger });
    await remote.declare("queue:copied", { maxLength: 1 });
    await remote.publish("queue:copied", "first");
    await handleOne("copied", async () => {
      await assert.rejects(remote.publish("queue:copied", "x"), /full/);
      const commit = remote.transaction((it) => it.publish("queue:copied", "x"));
      await assert.rejects(commit, /full/);
    });
  });

  test("a status describes each copy, and queue selects one", async () => {
    await app.declare("topic:fan");
    for (const subscriber of ["a", "b"]) await app.declare("topic:fan", { subscriber });
    const headers = { big: 2n ** 60n + 1n, limit: -Infinity };
    const { id } = await app.publish("topic:fan", "x".repeat(2000), { delay: "1h", headers });
    assert.equal((await app.jobStatus(id)).copies.length, 2);
    assert.equal(await app.cancel(id, { queue: "fan/a" }), true);
    assert.equal((await app.jobStatus(id, { queue: "fan/a" })).state, "canceled");
    const { state, copies, since } = await app.jobStatus(id);
    const [copy] = copies;
    assert.ok(copy?.until && copy.until > new Date() && since <= new Date());
    assert.deepEqual(
      [state, copy.queue, copy.firstId, copy.bytes, copy.preview.length],
      ["delayed", "fan/b", id, 2000, 1024],
    );
    assert.deepEqual({ ...copy.properties.headers }, headers);
  });

  test("a redriven job stores its result under its first ID", async () => {
    await app.declare("queue:again", { maxAttempts: 1 });
    const { id } = await app.publish("queue:again", "job");
    await app.startWorker("queue:again", async (job) => {
      if (job.id === id) throw new Error("no address");
      await job.complete({ at: new Date(5) }, { codec: msgpack });
    });
    const error = await app.result(id).catch((it) => it);
    assert.ok(error instanceof NoResultError);
    assert.equal(error.status.state, "dead");
    assert.ok(error.status.events.some((it) => it.reason === "no address" && +it.time > 0));
    await app.redrive("queue:again/dead");
    while ((await app.jobStatus(id)).state === "dead") await sleep(10);
    assert.deepEqual((await app.result(id)).data, { at: new Date(5) });
  });

  test("a cancel aborts a handler that has a long lease", async () => {
    const handle = async ({ id, signal }: Job) => {
      await Promise.all([once(signal, "abort"), app.cancel(id)]);
      assert.match(String(signal.reason), /^LeaseLostError.*canceled/);
    };
    await handleOne("long", handle, { lease: "1h" });
  });

  test("a canceled job cannot store a result", async () => {
    const { id, warnings } = await handleOne("late", async (job) => {
      await app.cancel(job.id);
      await assert.rejects(job.complete(1), { name: "LeaseLostError" });
      assert.ok(job.signal.aborted);
    });
    await assert.rejects(app.result(id), /was canceled/);
    // The failed `complete` can overtake the broker's notice of the cancel.
    assert.ok(warnings.length <= 1);
  });

  test("a complete after a lost lease does not cost the redelivery an attempt", async (t) => {
    const own = await startBroker();
    t.after(() => own.stop());
    const client = await own.connect({ logger });
    const { id } = await client.publish("queue:q", "job");
    let runs = 0;
    const handler = async (job: Job) => {
      if (++runs === 1) {
        await Promise.all([once(job.signal, "abort"), own.kill()]);
        await own.restart();
        while (job.lease.isOver) await sleep(10);
      }
      await job.complete(runs);
    };
    await client.startWorker("queue:q", handler, { lease: 3000 });
    assert.equal((await client.result(id, { timeout: "50s" })).data, 2);
    const events = (await client.jobStatus(id)).events.map(({ event }) => event);
    assert.deepEqual(events, ["acked"]);
  });

  test("a handler continues undisturbed after its only result", async () => {
    const value = new Uint8Array(MIB).fill(200);
    const handle = async ({ complete, signal }: Job) => {
      await assert.rejects(complete(new Uint8Array(MIB + 1)), /1048577 bytes.*1 MiB/);
      await complete(value);
      await assert.rejects(complete(2), /already been acked/);
      await sleep(1500);
      assert.ok(!signal.aborted);
    };
    const { id, warnings } = await handleOne("once", handle, { lease: 3000 });
    assert.deepEqual(warnings, []);
    assert.equal(Buffer.compare((await app.result(id)).payload, value), 0);
  });

  test("the worker awaits a complete that its handler does not", async () => {
    const { id } = await handleOne("hasty", async (job) => void job.complete(null));
    assert.equal((await app.result(id)).data, null);
  });

  test("a results queue keeps its settings, and is recreated with a TTL", async () => {
    await app.declare("queue:kept/results", { messageTtl: 60_000 });
    await app.startWorker("queue:kept", (job) => job.complete(job.data));
    for (const ttl of [60_000, 86_400_000]) {
      const { id } = await app.publish("queue:kept", ttl);
      assert.equal((await app.result(id)).data, ttl);
      assert.equal((await app.stats("queue:kept/results")).settings.messageTtl, ttl);
      await app.delete("queue:kept/results");
    }
  });

  test("a worker that may not declare uses an existing results queue", async (t) => {
    const directory = mkdtempSync(join(tmpdir(), "courant-"));
    t.after(() => rmSync(directory, { recursive: true }));
    const config = join(directory, "courant.toml");
    const users = ["admin", "worker"].map((name) => {
      const hash = createHash("sha256").update(name).digest("hex");
      return `{ name = "${name}", roles = ["${name}"], token_hashes = ["${hash}"] }`;
    });
    const role = '{ name = "worker", namespace = "/", consume = ["q"], publish = ["q/results"] }';
    writeFileSync(config, `users = [${users}]\nroles = [${role}]`);
    const own = await startBroker({ args: ["--config", config] });
    t.after(() => own.stop());
    const admin = await own.connect({ logger, token: "admin" });
    const worker = await own.connect({ logger, token: "worker" });
    const { id } = await admin.publish("queue:q", "job");
    await admin.declare("queue:q/results");
    await worker.startWorker("queue:q", (job) => job.complete("done"));
    assert.equal((await admin.result(id)).data, "done");
  });

  test("a wait ends at its timeout or signal, but not at a restart", async (t) => {
    const own = await startBroker();
    t.after(() => own.stop());
    const client = await own.connect({ logger });
    const { id } = await client.publish("queue:q", "job");
    const waiting = client.result(id, { timeout: Infinity });
    await assert.rejects(client.result(id, { timeout: 100 }), { code: "timeout" });
    await own.kill();
    const signal = AbortSignal.timeout(100);
    await assert.rejects(client.result(id, { signal }), (error) => error === signal.reason);
    await own.restart();
    await client.startWorker("queue:q", (job) => job.complete("done"));
    assert.equal((await waiting).data, "done");
  });

  test("mistakes are reported", async () => {
    await assert.rejects(app.jobStatus(""), /nonempty string/);
    await assert.rejects(app.cancel("1", { from: "q" } as object), /unknown job option/);
    await assert.rejects(app.result("1", 5000 as never), /options must be an object/);
    await assert.rejects(app.result("not an ID"), { name: "BrokerError" });
    await assert.rejects(app.result("1234"), /consume permission/);
    const failed = new Deferred<Error>();
    await app.startWorker("topic:temporary", (job) => job.complete(1), { onError: failed.resolve });
    await app.publish("topic:temporary", "job");
    assert.match((await failed.promise).message, /subscriber option/);
  });
});
