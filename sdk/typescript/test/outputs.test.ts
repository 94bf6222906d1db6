/** A handler's messages, and which errors cost its job no attempt. */

import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { isTrouble } from "../src/consume/outputs.js";
import { ConnectionError, type Publisher, QueueFullError, Reject } from "../src/index.js";
import { startBroker } from "../src/testing.js";
import { Deferred } from "../src/time.js";

const broker = await startBroker();
after(() => broker.stop());

const logger = { info() {}, warn() {} };
const app = await broker.connect({ logger });
await app.declare("queue:paced", { durable: false });

/** Handles one job, and returns the error that decides its outcome. */
async function errorOf(name: string, handler: () => unknown): Promise<Error> {
  const failed = new Deferred<Error>();
  await app.publish(`queue:${name}`, "job");
  await app.startWorker(`queue:${name}`, handler, { onError: (it) => failed.resolve(it) });
  return failed.promise;
}

/** Handles a job whose flush times out, and closes the publisher. */
async function flushCostsAnAttempt(name: string, publisher: Publisher): Promise<boolean> {
  await app.declare(`queue:${name}`, { maxAttempts: 1 });
  const { id } = await app.publish(`queue:${name}`, "job");
  const worker = await app.startWorker(`queue:${name}`, async () => {
    for (let i = 0; i < 300; i++) await publisher.send("queue:paced", "x", { durable: false });
    await publisher.flush({ timeout: 1000 });
  });
  try {
    for (; ; await sleep(20)) {
      const { state } = await app.jobStatus(id);
      if (state === "dead" || state === "delayed") return state === "dead";
    }
  } finally {
    await publisher.close({ timeout: 0 });
    await worker.stop();
  }
}

describe("outputs", { timeout: 60_000 }, () => {
  test("an AggregateError can contain trouble", () => {
    const wrapped = new Error("", { cause: new ConnectionError("lost") });
    const others = Array.from({ length: 50 }, () => new Error());
    assert(isTrouble(new AggregateError([...others, new AggregateError([wrapped])])));
    wrapped.cause = new AggregateError([wrapped, null]);
    assert(!isTrouble(wrapped));
  });

  for (const state of ["healthy", "alarm", "down"]) {
    test(`a full publisher is trouble only if the broker is to blame: ${state}`, async (t) => {
      const minimum = state === "alarm" ? "1000 TiB" : "0 B";
      const other = await startBroker({ env: { COURANT_LIMITS_DISK_FREE_MIN_BYTES: minimum } });
      const remote = await other.connect({ logger });
      const publisher = remote.publisher({ queueSize: 1, whenFull: "fail" });
      t.after(() => publisher.close({ timeout: 0 }).then(() => other.stop()));
      const isExcused = async () => {
        publisher.send("queue:out", "x").catch(() => {});
        const error = await publisher.send("queue:out", "x").catch((it) => it);
        assert(error instanceof QueueFullError);
        return isTrouble(error);
      };
      // The publisher is still making its first connection.
      assert(!(await isExcused()));
      if (state === "healthy") {
        assert.equal((await publisher.flush()).confirmed, 1);
        assert(!(await isExcused()));
      }
      if (state === "down") await other.kill();
      for (let tries = 0; state !== "healthy" && !(await isExcused()); await sleep(20)) {
        assert(tries++ < 500, "the error never counted as trouble");
      }
    });
  }

  for (const ahead of [0, 300]) {
    test(`a slow flush costs an attempt, after ${ahead} other messages`, async () => {
      // A busy machine can delay a confirm for so long that the publisher counts as stalled.
      for (let tries = 0; tries < 5; tries++) {
        const publisher = app.publisher({ rate: 10 });
        for (let i = 0; i < ahead; i++) await publisher.send("queue:paced", "", { durable: false });
        if (await flushCostsAnAttempt(`slow-${ahead}-${tries}`, publisher)) return;
      }
      assert.fail("the job was postponed every time");
    });
  }

  test("a stalled flush costs no attempt", async () => {
    const publisher = app.publisher({ rate: 0.001 });
    await publisher.send("queue:paced", "the last to be confirmed", { durable: false });
    await publisher.flush();
    assert(!(await flushCostsAnAttempt("stalled", publisher)));
  });

  test("a permanent error does not hide a full queue", async () => {
    await app.declare("queue:full", { maxLength: 1 });
    await app.publish("queue:full", "filler");
    const publisher = app.publisher({ maxRetries: 0 });
    const error = await errorOf("rejected", () => {
      void publisher.send("exchange:missing", "x");
      void publisher.send("queue:full", "x");
      throw new Reject("invalid");
    });
    assert(isTrouble(error));
  });
});
