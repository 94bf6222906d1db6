/** The test broker's `jobs`, `call` and `runAll`. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import {
  type Codec,
  ConfigError,
  ConnectionError,
  DecodeError,
  type Job,
  json,
  type Middleware,
  Reject,
  type Schema,
  Snooze,
  TimeoutError,
} from "../src/index.js";
import { startBroker } from "../src/testing.js";

const broker = await startBroker();
after(() => broker.stop());

const app = await broker.connect();
const limit = { timeout: 60_000 };
const broken = new Error("broken");
const isBroken = (error: unknown): boolean => error === broken;
const doubled: Schema<number> = {
  "~standard": {
    validate: (value) =>
      typeof value === "number" ? { value: 2 * value } : { issues: [{ message: "not a number" }] },
  },
};

function throwing(error: unknown): () => never {
  return () => {
    throw error;
  };
}

async function queueNames(prefix: string): Promise<string[]> {
  return (await app.list("queues")).map(({ name }) => name).filter((it) => it.startsWith(prefix));
}

test("jobs lists ready and delayed jobs without consuming them", limit, async () => {
  const due = new Date("2099-01-01");
  const first = await app.publish("queue:list", { n: 1 }, { deliverAt: due });
  const second = await app.publish("queue:list", "two", { headers: { big: 2n ** 60n } });
  const jobs = await broker.jobs("queue:list");
  assert.deepEqual(
    jobs.map(({ id, data, state, attempts, due }) => [id, data, state, attempts, due]),
    [
      [first.id, { n: 1 }, "delayed", 0, due],
      [second.id, "two", "ready", 0, undefined],
    ],
  );
  assert.equal(jobs[1]?.headers.big, 2n ** 60n);
  assert.deepEqual(await broker.jobs("queue:list"), jobs);
});

test("jobs reads long queues and long payloads", limit, async () => {
  const values: unknown[] = Array.from({ length: 2100 }, (_, index) => index);
  values[2000] = "€".repeat(800_000);
  values[2050] = { text: "é".repeat(600) };
  await Promise.all(values.map((value) => app.publish("queue:long", value)));
  const listed = (await broker.jobs("queue:long")).map(({ data }) => data);
  assert.deepEqual(listed, values);
});

test("jobs uses the codec and schema of a queue, and names a bad job", limit, async () => {
  const queue = app.queue("typed", { codec: json, schema: doubled });
  await app.publish("queue:typed", "21");
  assert.equal((await broker.jobs(queue))[0]?.data satisfies number | undefined, 42);
  const { id } = await app.publish("queue:typed", "{");
  await assert.rejects(broker.jobs(queue), { name: "DecodeError", message: new RegExp(id) });
});

test("a missing queue has no jobs, and is not created", limit, async () => {
  assert.deepEqual(await broker.jobs("queue:missing"), []);
  assert.equal(await broker.runAll({ "queue:missing": throwing(broken) }), 0);
  assert.deepEqual(await queueNames("missing"), []);
});

test("call returns how the job ended, and deletes its queues", limit, async () => {
  assert.deepEqual(await broker.call(() => 7, ""), { state: "acked" });
  const rejected = await broker.call(throwing(new Reject("no address")), "");
  assert.deepEqual(rejected, { state: "rejected", reason: "no address" });
  const snoozed = await broker.call(throwing(new Snooze("5m")), "");
  assert.deepEqual(snoozed, { state: "snoozed", delay: 300_000 });
  const completes = async (job: Job<number>) => {
    await job.complete([job.data, job.headers.tenant]);
    throw new Reject("too late");
  };
  const sent = { headers: { tenant: "a" }, delay: "1d" } as const;
  const completed = await broker.call(completes, 2, sent, { schema: doubled });
  assert.deepEqual(completed, { state: "acked", result: [4, "a"] });
  assert.deepEqual(await queueNames("test-"), []);
});

test("call throws the handler's own error", limit, async () => {
  await assert.rejects(broker.call(throwing(broken), ""), isBroken);
  await assert.rejects(broker.call(throwing(undefined), ""), (error) => error === undefined);
  await assert.rejects(broker.call(throwing(broken), "{", {}, { codec: json }), DecodeError);
  const hangs = () => new Promise(() => {});
  await assert.rejects(broker.call(hangs, "", {}, { timeout: 10 }), TimeoutError);
  assert.deepEqual(await queueNames("test-"), []);
});

test("call fails if the broker rejects the ack", limit, async () => {
  const cancels = (job: Job) => app.cancel(job.id);
  await assert.rejects(broker.call(cancels, ""), { name: "LeaseLostError" });
});

test("call supports middleware, transactions and unawaited publishes", limit, async () => {
  const announces: Middleware = (job, next) => {
    void job.publish("queue:output", "first");
    return next();
  };
  const handler = (job: Job) =>
    app.transaction((transaction) => {
      transaction.publish("queue:output", "second");
      transaction.ack(job);
    });
  const outcome = await broker.call(handler, "", {}, { middleware: [announces] });
  assert.deepEqual(outcome, { state: "acked" });
  const output = (await broker.jobs("queue:output")).map(({ data }) => data);
  assert.deepEqual(output, ["first", "second"]);
});

test("the helpers use the codecs of a given client", limit, async () => {
  const codec: Codec = { contentType: "x/seven", encode: () => "", decode: () => 7 };
  const client = await broker.connect({ codecs: [codec] });
  await client.publish("queue:custom", 0, { codec });
  assert.equal((await broker.jobs("queue:custom", { client }))[0]?.data, 7);
  assert.equal((await broker.jobs(client.queue("custom")))[0]?.data, 7);
  const handler = ({ data }: Job) => assert.equal(data, 7);
  assert.equal(await broker.runAll({ "queue:custom": handler }, { client }), 1);
});

test("runAll follows new jobs across queues, and leaves delayed ones", limit, async () => {
  const seen: number[] = [];
  await app.declare("queue:b", { maxAttempts: 5 });
  await app.publish("queue:a", 0, { delay: "1d" });
  await app.publish("queue:a", 1);
  const count = await broker.runAll({
    "queue:b/dead": (job: Job<number>) => {
      seen.push(job.data);
      throw new Snooze("1h");
    },
    "queue:b": throwing(new Reject("no")),
    "queue:a": { schema: doubled, handler: (job) => void job.publish("queue:b", job.data + 1) },
  });
  assert.deepEqual([count, seen], [3, [3]]);
  const left = [...(await broker.jobs("queue:a")), ...(await broker.jobs("queue:b/dead"))];
  const states = left.map(({ data, state, attempts }) => `${data} ${state} ${attempts}`);
  assert.deepEqual(states, ["0 delayed 0", "3 delayed 0"]);
});

test("runAll stops at a failure, and the broker keeps the retry delay", limit, async () => {
  await app.declare("queue:fails", { retryDelay: "1h" });
  for (const ordering of ["a", "a", "b"]) await app.publish("queue:fails", "", { ordering });
  await assert.rejects(broker.runAll({ "queue:fails": throwing(broken) }), isBroken);
  const [failed, ...others] = await broker.jobs("queue:fails");
  assert.deepEqual([failed?.state, failed?.attempts, others.length], ["delayed", 1, 2]);
  assert.equal((await app.jobStatus(others[1]?.id ?? "")).copies[0]?.deliveries, 0);
  // The second job has the ordering key of the failed one.
  assert.equal(await broker.runAll({ "queue:fails": () => {} }), 1);
  assert.equal((await broker.jobs("queue:fails"))[1]?.state, "blocked");
});

test("runAll dead-letters an undecodable job, and names the cause", limit, async () => {
  await app.publish("queue:invalid", "text");
  const run = broker.runAll({ "queue:invalid": () => {} }, { schema: doubled });
  await assert.rejects(run, { name: "DecodeError", message: /not a number/ });
  assert.equal((await broker.jobs("queue:invalid/dead")).length, 1);
});

test("runAll fails only if a job is ready after maxJobs", limit, async () => {
  await app.publish("queue:loop", "");
  const loops = { "queue:loop": (job: Job) => job.publish("queue:loop", "") };
  await assert.rejects(broker.runAll(loops, { maxJobs: 3 }), /maxJobs \(3\), but queue:loop/);
  const attempt = (job: Job) => assert.equal(job.attempt, 1);
  assert.equal(await broker.runAll({ "queue:loop": attempt }, { maxJobs: 1 }), 1);
});

test("runAll skips a paused queue, and rejects invalid arguments", limit, async () => {
  await app.declare("queue:paused", { paused: true });
  await app.publish("queue:paused", "");
  const handlers = { "queue:paused": throwing(broken) };
  assert.equal(await broker.runAll(handlers), 0);
  const aborted = { handler() {}, signal: AbortSignal.abort(broken) };
  await assert.rejects(broker.runAll({ "queue:paused": aborted }), isBroken);
  for (const options of [{ maxJobs: 0 }, { subscriber: "a" }, { lesae: 1 }]) {
    await assert.rejects(broker.runAll(handlers, options), ConfigError);
  }
  for (const invalid of [{ "topic:a": () => {} }, { "queue:a": undefined }]) {
    await assert.rejects(broker.runAll(invalid as never), ConfigError);
  }
});

test("runAll fails if the broker ends during a job, and works after a restart", limit, async () => {
  await using own = await startBroker();
  await own.call((job) => job.publish("queue:q", ""), "");
  const kills = () => {
    void own.kill();
    return new Promise(() => {});
  };
  await assert.rejects(own.runAll({ "queue:q": kills }), ConnectionError);
  await own.restart();
  assert.equal((await own.jobs("queue:q")).length, 1);
});
