/** How a worker treats a job that is canceled while it holds it. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Job, WorkerOptions } from "../src/index.js";
import { startBroker } from "../src/testing.js";
import { Deferred } from "../src/time.js";

const broker = await startBroker();
after(() => broker.stop());

/** Starts a worker whose first handler ignores its signal, and runs until `release`. */
async function start(name: string, ordering: string | undefined, options: WorkerOptions) {
  const [infos, warnings, seen]: [string[], string[], unknown[]] = [[], [], []];
  const app = await broker.connect({
    logger: { info: (it) => infos.push(it), warn: (it) => warnings.push(it) },
  });
  const queue = app.queue(name);
  const [first, release, last] = [new Deferred<Job>(), new Deferred(), new Deferred()];
  const ids: string[] = [];
  for (const data of ["a", "b", "c"]) ids.push((await queue.publish(data, { ordering })).id);
  await queue.startWorker((job) => {
    if (seen.push(job.data) === 1) first.resolve(job);
    if (job.data === "c") last.resolve();
    return job.data === "a" && release.promise;
  }, options);
  const job = await first.promise;
  return { app, ids, job, release, last: last.promise, seen, infos, warnings };
}

describe("cancel", { concurrency: true, timeout: 60_000 }, () => {
  test("a buffered job is dropped and released at once", async ({ signal }) => {
    const { app, ids, release, last, seen, warnings } = await start("buffer", undefined, {
      buffer: 1,
    });
    await app.cancel(ids[1] as string);
    while ((await app.jobStatus(ids[2] as string)).state !== "delivered")
      await sleep(10, 0, { signal });
    release.resolve();
    await last;
    assert.deepEqual([seen, warnings], [["a", "c"], []]);
  });

  test("a handler holds its ordering key, and is extended until it ends", async ({ signal }) => {
    const { app, ids, job, release, last, infos, warnings } = await start("key", "k", {
      concurrency: 2,
      lease: 3000,
    });
    await Promise.all([once(job.signal, "abort"), app.cancel(job.id)]);
    assert.equal(String(job.signal.reason), "LeaseLostError: the job was canceled");
    for (let renewals = 0; renewals < 2; renewals++) {
      for (const { renewedAt } = job.lease; job.lease.renewedAt === renewedAt;)
        await sleep(10, 0, { signal });
    }
    assert.equal((await app.jobStatus(ids[1] as string)).copies[0]?.deliveries, 0);
    release.reject(new Error("not a failure"));
    await last;
    assert.deepEqual(warnings, []);
    assert.equal(infos.filter((it) => it.includes("canceled")).length, 1);
  });

  test("a handler that never ends gives up its key at its timeout", async () => {
    const { app, job, last, warnings } = await start("hung", "k", { timeout: 3000 });
    await app.cancel(job.id);
    await last;
    assert.deepEqual(warnings, []);
  });

  test("result follows the job that its key had first, in the given queue", async () => {
    const app = await broker.connect();
    await app.publish("queue:other", "", { dedup: "order" });
    const { id } = await app.publish("queue:keyed", "", { dedup: "order" });
    await assert.rejects(app.result("key:order"), { code: "ambiguous" });
    const waiting = app.result("key:order", { queue: "keyed" }).catch((error) => error);
    await app.jobStatus(id);
    await Promise.all([app.cancel(id), app.publish("queue:keyed", "", { dedup: "order" })]);
    assert.equal((await waiting).status?.state, "canceled");
  });
});
