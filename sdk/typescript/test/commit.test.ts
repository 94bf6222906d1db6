/** Handlers that continue after a commit has timed out. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, createConnection, createServer } from "node:net";
import { describe, type TestContext, test } from "node:test";
import { connect, type Job } from "../src/index.js";
import { startBroker } from "../src/testing.js";
import { Deferred } from "../src/time.js";

const HELD = "held by the proxy";
const TIMED_OUT = { code: "timeout", outcomeUnknown: true };
const RELEASE = "ends the stall";

/**
 * Starts a job, whose first run lasts until `returns` resolves. A proxy stalls the connection that
 * sends `HELD`. It closes that connection if `forwards` resolves to false.
 */
async function start(t: TestContext) {
  const warnings: string[] = [];
  const logger = { info() {}, warn: (text: string) => warnings.push(text) };
  const broker = await startBroker();
  const [first, returns, forwards] = [new Deferred<Job>(), new Deferred(), new Deferred<boolean>()];
  const proxy = createServer((client) => {
    const server = createConnection(Number(new URL(broker.url).port), "127.0.0.1");
    server.on("error", () => client.destroy()).pipe(client);
    client.on("error", () => {}).on("close", () => server.destroy());
    let gate = Promise.resolve(true);
    client.on("data", async (data) => {
      if (data.includes(HELD)) gate = forwards.promise;
      if (data.includes(RELEASE)) forwards.resolve(true);
      if (await gate) server.write(data);
      else client.destroy();
    });
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const { port } = proxy.address() as AddressInfo;
  const app = await connect(`courant://127.0.0.1:${port}`, { logger, timeout: 3000 });
  t.after(async () => {
    returns.resolve();
    await app.close();
    proxy.close();
    await broker.stop();
  });
  const direct = await broker.connect({ logger });
  const { id } = await direct.publish("queue:q", "job");
  let runs = 0;
  await app.startWorker("queue:q", (job) => {
    first.resolve(job);
    return ++runs === 1 ? returns.promise : job.complete("again");
  });
  const result = async () => (await direct.result(id)).data;
  return { app, job: await first.promise, returns, forwards, result, warnings };
}

describe("a commit that timed out", { concurrency: true, timeout: 60_000 }, () => {
  test("is recognized by a second complete", async (t) => {
    const { job, forwards, result } = await start(t);
    await assert.rejects(job.complete(HELD), TIMED_OUT);
    forwards.resolve(true);
    await result();
    await job.complete("second");
    assert.equal(await result(), HELD);
  });

  test("is recognized by a second commit that waits behind it", async (t) => {
    const { job, result } = await start(t);
    await assert.rejects(job.complete(HELD), TIMED_OUT);
    await job.complete(RELEASE);
    assert.equal(await result(), HELD);
  });

  test("causes no warning if it is applied after the handler returns", async (t) => {
    const { app, job, returns, forwards, warnings } = await start(t);
    await assert.rejects(job.complete(HELD), TIMED_OUT);
    returns.resolve();
    const next = await app.publish("queue:q", "job");
    forwards.resolve(true);
    await app.result(next.id, { timeout: "30s" });
    await app.close();
    assert.deepEqual(warnings, []);
  });

  for (const call of ["complete", "transaction"]) {
    test(`in ${call} is not replaced by a plain ack`, async (t) => {
      const { app, job, returns, forwards, result } = await start(t);
      const transact = () =>
        app.transaction((all) => {
          all.publish("queue:next", HELD);
          all.ack(job);
        });
      await assert.rejects(call === "complete" ? job.complete(HELD) : transact(), TIMED_OUT);
      returns.resolve();
      forwards.resolve(false);
      assert.equal(await result(), "again");
    });
  }
});
