/** Outages and stuck handlers, in the cases that the scenario drivers cannot express. */

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { describe, type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Client, ConnectOptions, Job } from "../src/index.js";
import { startBroker } from "../src/testing.js";
import { Deferred } from "../src/time.js";

/** Starts a broker with one message in the queue `q`. Changes to `env` apply at a restart. */
async function start(t: TestContext, options?: ConnectOptions) {
  const env: Record<string, string> = {};
  const broker = await startBroker({ env });
  t.after(() => broker.stop());
  const app = await broker.connect({ logger: { info() {}, warn() {} }, ...options });
  await app.declare("queue:q", { retryDelay: 1 });
  await app.publish("queue:q", "job");
  return { broker, app, env };
}

async function untilRedelivered(app: Client, count: number): Promise<void> {
  while (((await app.stats()).delivered ?? 0) < count) await sleep(10);
}

describe("recovery", { concurrency: true, timeout: 60_000 }, () => {
  for (const cause of ["timeout", "lease"]) {
    test(`a job runs again only after the handler that outlasted its ${cause}`, async (t) => {
      const { broker, app } = await start(t);
      const [first, release, second] = [
        new Deferred<Job>(),
        new Deferred(),
        new Deferred<number>(),
      ];
      let [started, running] = [0, 0];
      const handler = async (job: Job) => {
        if (started++ > 0) return second.resolve(running);
        running += 1;
        first.resolve(job);
        await release.promise;
        running -= 1;
      };
      await app.startWorker("queue:q", handler, { concurrency: 2, [cause]: 1000 });
      const { signal } = await first.promise;
      if (cause === "lease") await broker.kill();
      if (!signal.aborted) await once(signal, "abort");
      if (cause === "lease") await broker.restart();
      await untilRedelivered(app, cause === "lease" ? 1 : 2);
      await app.stats();
      release.resolve();
      assert.equal(await second.promise, 0);
    });
  }

  test("a transaction acks a job that began before a restart", async (t) => {
    const { broker, app } = await start(t);
    const [first, committed] = [new Deferred<Job>(), new Deferred()];
    await app.startWorker("queue:q", (job) => {
      first.resolve(job);
      return committed.promise;
    });
    const job = await first.promise;
    await broker.restart();
    await app.transaction((all) => all.ack(job)).finally(committed.resolve);
    const { ready, unacked } = await app.stats("queue:q");
    assert.equal(ready + unacked, 0);
  });

  test("a client that gave up on its login tries again for the next call", async (t) => {
    const { broker, app, env } = await start(t, { timeout: "8s" });
    const publisher = app.publisher();
    const publish = () => app.publish("queue:q", "", { timeout: "30s" });
    env.COURANT_ADMIN_USER = "admin";
    env.COURANT_ADMIN_PASSWORD = "required from here on";
    await broker.restart();
    await publisher.send("queue:q", "");
    await assert.rejects(publish(), { number: 303 });
    await assert.rejects(app.stats(), { number: 303 });
    assert.equal((await publisher.flush()).failed, 1);
    delete env.COURANT_ADMIN_USER;
    delete env.COURANT_ADMIN_PASSWORD;
    await broker.restart();
    await Promise.all([publish(), publisher.send("queue:q", "")]);
    assert.equal((await publisher.flush()).confirmed, 1);
  });
});

test("a job that blocks past its lease runs once", { timeout: 60_000 }, async (t) => {
  const { app } = await start(t);
  let started = 0;
  const handler = () => {
    if (started++ === 0) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1500);
  };
  await app.startWorker("queue:q", handler, { lease: 1000 });
  for (let left = 1; left > 0; await sleep(10)) {
    const { ready, delayed, unacked } = await app.stats("queue:q");
    left = ready + delayed + unacked;
  }
  assert.equal(started, 1);
});

test("a blocked event loop does not affect other jobs", { timeout: 60_000 }, async (t) => {
  const { app } = await start(t);
  await app.declare("queue:once", { maxAttempts: 1 });
  for (const job of ["block", "a", "b", "c"]) await app.publish("queue:once", job);
  const started: unknown[] = [];
  const handler = ({ data }: Job) => {
    started.push(data);
    if (data === "block") Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 7000);
  };
  await app.startWorker("queue:once", handler, { lease: 2000, buffer: 1 });
  for (let left = 1; left > 0; await sleep(10)) {
    const { ready, unacked } = await app.stats("queue:once");
    left = ready + unacked;
  }
  assert.deepEqual(started.sort(), ["a", "b", "block", "c"]);
});

test("an exit with unconfirmed messages is logged", async (t) => {
  const { broker } = await start(t);
  const program = `
    const { connect } = await import("${new URL("../src/index.js", import.meta.url)}");
    await (await connect("${broker.url}")).publisher().send("queue:q", "");
    process.exit();`;
  const { stderr } = spawnSync(process.execPath, ["--input-type=module", "-e", program]);
  assert.match(String(stderr), /unconfirmed messages \(1\)/);
});

test("an ack that comes after the lease is logged", { timeout: 60_000 }, async (t) => {
  const warned = new Deferred();
  const warn = (message: string) => /rejected the result/.test(message) && warned.resolve();
  const { app, broker } = await start(t, { logger: { info() {}, warn } });
  await app.declare("queue:once", { maxAttempts: 1 });
  await app.publish("queue:once", "job");
  const binary = process.env.COURANT_BIN ?? "courant";
  const args = ["sub", "queue:once/dead", "-n", "1", "--addr", broker.url];
  const blockUntilDead = () => {
    const deadline = performance.now() + 30_000;
    while (spawnSync(binary, args, { timeout: 20_000 }).status && performance.now() < deadline);
  };
  await app.startWorker("queue:once", blockUntilDead, { lease: 1000 });
  await warned.promise;
});

for (const state of ["up", "down"]) {
  test(`close waits for grace and cleanup while the broker is ${state}`, async (t) => {
    const { app, broker } = await start(t);
    const started = new Deferred();
    let reason: Error | undefined;
    const handler = async ({ signal }: Job) => {
      started.resolve();
      await once(signal, "abort");
      await sleep(100);
      reason = signal.reason;
    };
    await app.startWorker("queue:q", handler, { grace: 100 });
    await started.promise;
    if (state === "down") await broker.kill();
    await app.close();
    assert.match(String(reason), /grace period/);
  });
}
