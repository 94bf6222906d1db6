/** Tests against a real broker, for what the shared scenarios do not cover. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, createConnection, createServer } from "node:net";
import { after, type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { propagation, type Span, type Tracer, trace } from "@opentelemetry/api";
import * as courant from "../src/index.js";
import { openTelemetry } from "../src/otel.js";
import { startBroker } from "../src/testing.js";

const broker = await startBroker();
after(() => broker.stop());

const logger = { info() {}, warn() {} };

async function connect(context: TestContext, options?: courant.ConnectOptions) {
  const app = await broker.connect({ logger, ...options });
  context.after(() => app.close());
  return app;
}

async function until(condition: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = Date.now() + 30_000;
  while (!(await condition())) {
    assert.ok(Date.now() < deadline, `timed out waiting for ${condition}`);
    await sleep(10);
  }
}

async function untilEmpty(app: courant.Client, queue: `queue:${string}`): Promise<void> {
  await until(async () => {
    const { ready, delayed, unacked } = await app.stats(queue);
    return ready + delayed + unacked === 0;
  });
}

test("concurrent publishes keep their order and get the IDs that the worker sees", async (t) => {
  const app = await connect(t);
  const queue = app.queue<number>("order");
  const numbers = Array.from({ length: 10_000 }, (_, i) => i);
  const confirms = await Promise.all(numbers.map((number) => queue.publish(number)));
  const seen: string[] = [];
  await queue.startWorker(({ data, id }) => seen.push(`${data} ${id}`), { buffer: 10_000 });
  await untilEmpty(app, queue.destination);
  assert.deepEqual(
    seen,
    Array.from(confirms, ({ id }, i) => `${i} ${id}`),
  );
});

test("an invalid message fails alone, and the caller can reuse its buffer", async (t) => {
  const app = await connect(t);
  const buffer = new Uint8Array([1]);
  const sent = app.publish("queue:alone", buffer);
  buffer[0] = 2;
  const invalid: object[] = [
    { priority: 256 },
    { ttl: 0 },
    { delay: "soon" },
    { dedup: true },
    { key: "k" },
    { headers: { a: {} } },
    { headers: { a: "x".repeat(70_000) } },
  ];
  for (const options of invalid) {
    await assert.rejects(app.publish("queue:alone", "", options), courant.ConfigError);
  }
  await Promise.all([sent, app.publish("queue:alone", buffer, { durable: false })]);
  await assert.rejects(app.publish("topic:nobody", "", { mandatory: true }), {
    code: "unroutable",
  });
  const seen: unknown[] = [];
  await app.startWorker("queue:alone", ({ data }) => seen.push(data));
  await untilEmpty(app, "queue:alone");
  assert.deepEqual(seen, [new Uint8Array([1]), new Uint8Array([2])]);
});

test("a schema converts valid data and dead-letters the rest", async (t) => {
  const app = await connect(t);
  const issues = [{ message: "not a number", path: [{ key: "total" }] }];
  const validate = (value: unknown) => (typeof value === "number" ? { value: -value } : { issues });
  const queue = app.queue("schema", { schema: { "~standard": { validate } } });
  await queue.declare({ maxAttempts: 9 });
  await app.publish(queue.destination, "text");
  await queue.publish(5);
  const seen: unknown[] = [];
  await queue.startWorker(({ data }) => seen.push(data), {
    onError: (it) => seen.push(it.message),
  });
  await untilEmpty(app, queue.destination);
  assert.deepEqual(seen, ["the payload does not match the schema: total: not a number", -5]);
  await until(async () => {
    return (await app.list("queues")).some((it) => it.name === "schema/dead" && it.ready === 1);
  });
  assert.equal(await app.redrive("queue:schema/dead", { cause: "rejected", dryRun: true }), 1);
});

test("a transaction acks a job with its messages, or does neither", async (t) => {
  const app = await connect(t);
  await app.declare("queue:steps", { retryDelay: 1 });
  await app.publish("queue:steps", "job");
  await app.startWorker("queue:steps", (job) =>
    app.transaction((transaction) => {
      transaction.publish("queue:results", job);
      transaction.ack(job);
      if (job.attempt === 1) transaction.publish("exchange:missing", "");
    }),
  );
  await untilEmpty(app, "queue:steps");
  // The ack shows in the statistics at once, but the message only after the commit.
  await until(async () => (await app.stats("queue:results")).ready > 0);
  assert.equal((await app.stats("queue:results")).ready, 1);
});

test("a worker with several sources shares one prefetch limit", async (t) => {
  const app = await connect(t);
  const sources = ["topic:left", "topic:right"] as const;
  const wait = ({ signal }: courant.Job) => once(signal, "abort");
  const worker = await app.startWorker(sources, wait, { subscriber: "s", buffer: 2, grace: 0 });
  for (const topic of [...sources, ...sources, ...sources]) await app.publish(topic, "");
  const total = async (field: "ready" | "unacked") =>
    (await app.stats("queue:left/s"))[field] + (await app.stats("queue:right/s"))[field];
  await until(async () => (await total("unacked")) >= 3);
  assert.equal(await total("unacked"), 3);
  await worker.stop();
  await until(async () => (await total("ready")) === 6);
});

test("handlers that never yield do not starve the event loop", async (t) => {
  const app = await connect(t);
  await app.transaction((all) => {
    for (let i = 0; i < 50; i++) all.publish("queue:busy", i);
  });
  const stop = new AbortController();
  let handled = 0;
  const block = () => {
    if (++handled === 1) setTimeout(() => stop.abort());
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 15);
  };
  await app.work("queue:busy", block, { buffer: 49, signal: stop.signal });
  assert.ok(handled < 5, `${handled} handlers ran before a timer could`);
  await until(async () => (await app.stats("queue:busy")).ready === 50 - handled);
});

test("deleting its queue stops a worker with an error", async (t) => {
  const app = await connect(t);
  const worker = await app.startWorker("queue:doomed", () => {});
  await app.delete("queue:doomed");
  await assert.rejects(worker.done, { name: "CancelledError", reason: "queue_deleted" });
});

test("a job does not inherit the trace of the job before it", async (t) => {
  const app = await connect(t);
  const traceparent = `00-${"1".repeat(32)}-${"2".repeat(16)}-01`;
  await app.publish("queue:traced", "", { headers: { traceparent } });
  await app.publish("queue:traced", "");
  const seen: unknown[] = [];
  await app.startWorker("queue:traced", () => app.publish("queue:next", ""), { buffer: 1 });
  await app.startWorker("queue:next", ({ headers }) => seen.push(headers.traceparent));
  await until(() => seen.length === 2);
  assert.deepEqual(seen, [traceparent, undefined]);
});

test("the OpenTelemetry adapter links a job's span to its publish", async (t) => {
  const ended: string[] = [];
  const span = (name: string) => ({ name, end() {} }) as unknown as Span;
  const nameOf = (it: unknown) => (it as { name: string } | undefined)?.name;
  propagation.setGlobalPropagator({
    inject: (from, to, { set }) => set(to, "parent", nameOf(trace.getSpan(from)) ?? ""),
    extract: (into, from) => (from.parent ? trace.setSpan(into, span(from.parent)) : into),
    fields: () => [],
  });
  const startSpan: Tracer["startSpan"] = (name, _, parent) => {
    const end = () => ended.push(`${name} < ${nameOf(parent && trace.getSpan(parent))}`);
    return Object.assign(span(name), { end });
  };
  const app = await connect(t, { tracing: openTelemetry({ startSpan } as Tracer) });
  await app.publish("queue:spans", "");
  await app.startWorker("queue:spans", () => {});
  await until(() => ended.length === 2);
  assert.deepEqual(ended, [
    "send queue:spans < undefined",
    "process queue:spans < send queue:spans",
  ]);
});

test("a live subscription drops the oldest unread messages", async (t) => {
  const app = await connect(t);
  const subscription = await app.subscribe<number>("topic:ticks", { buffer: 2 });
  for (const tick of [1, 2, 3, 4]) await app.publish("topic:ticks", tick);
  await until(() => subscription.dropped === 2);
  const seen: number[] = [];
  for await (const { data } of subscription) if (seen.push(data) === 2) break;
  assert.deepEqual(seen, [3, 4]);
});

test("admin calls use this package's names", async (t) => {
  const app = await connect(t);
  await app.declare("exchange:logs", { type: "topic", autoDelete: true });
  await app.declare("queue:errors", { maxBytes: "1MiB", messageTtl: "1.5s" });
  await app.declare("topic:news");
  await app.declare("topic:news", { subscriber: "archive", maxLength: 3 });
  await app.configure("queue:errors", { maxBytes: null, paused: true });
  await app.bind("exchange:logs", "queue:errors", { key: "*.error" });
  await app.startWorker("queue:errors", () => {}, { buffer: 4 });

  const { settings } = await app.stats("queue:errors");
  assert.deepEqual(
    [settings.maxBytes, settings.messageTtl, settings.paused],
    [undefined, 1500, true],
  );
  assert.equal((await app.stats("queue:news/archive")).settings.maxLength, 3);
  const { type, autoDelete } = await app.stats("exchange:logs");
  assert.deepEqual([type, autoDelete], ["topic", true]);
  assert.deepEqual(await app.list("bindings", { of: "exchange:logs" }), [
    { from: "logs", to: "queue:errors", rule: { key: "*.error" } },
  ]);
  const [subscription] = await app.list("subscriptions", { of: "queue:errors" });
  assert.deepEqual([subscription?.source, subscription?.prefetch], ["queue:errors", 5]);
  assert.ok((await app.list("sessions")).some(({ clientId }) => clientId === "courant-client-js"));
  assert.deepEqual(await app.list("namespaces"), [{ name: "/" }]);
  assert.equal(typeof (await app.stats()).published, "number");
  await app.unbind("exchange:logs", "queue:errors", { key: "*.error" });
  await app.delete("topic:news", { subscriber: "archive" });
});

test("close waits for confirms, and later calls fail", async (t) => {
  const app = await connect(t);
  const publisher = app.publisher();
  const sent = [app.publish("queue:last", 1), publisher.send("queue:last", 2)];
  await app.close();
  await Promise.all(sent);
  assert.deepEqual(publisher.stats, { pending: 0, confirmed: 1, dropped: 0, failed: 0 });
  await assert.rejects(app.publish("queue:last", 3), courant.ClosedError);
  await assert.rejects(publisher.send("queue:last", 4), courant.ClosedError);
  await assert.rejects(
    app.work("queue:last", () => {}),
    courant.ClosedError,
  );
});

test("a silent server and a wrong port are connection errors", async (t) => {
  const silent = createServer((socket) => socket.resume().on("error", () => {}));
  await once(silent.listen(0, "127.0.0.1"), "listening");
  t.after(() => silent.close());
  const url = `courant://127.0.0.1:${(silent.address() as AddressInfo).port}`;
  await assert.rejects(courant.connect(url, { readTimeout: 50 }), /no reply to the login/);
  await assert.rejects(
    courant.connect(broker.httpUrl.replace("http", "courant")),
    /check the port/,
  );
});

test("a connection that goes silent is replaced", async (t) => {
  const stalls: (() => void)[] = [];
  const proxy = createServer((client) => {
    const upstream = createConnection(Number(new URL(broker.url).port), "127.0.0.1");
    client.pipe(upstream).pipe(client);
    stalls.push(() => upstream.unpipe(client));
    for (const socket of [client, upstream]) socket.on("error", () => {}).unref();
  });
  await once(proxy.listen(0, "127.0.0.1").unref(), "listening");
  const url = `courant://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  const app = await connect(t, { url, readTimeout: "1s", wait: "30s" });
  for (const stall of stalls) stall();
  await app.publish("queue:stalled", "", { dedup: "once" });
  assert.equal((await app.stats("queue:stalled")).ready, 1);
});

test("memory is bounded while the broker is down, and everything resumes", async (t) => {
  const app = await connect(t, { maxPendingBytes: 1_000_000 });
  const subscription = await app.subscribe("topic:resumed");
  const failed: unknown[] = [];
  const publisher = app.publisher({ onError: (_, { data }) => failed.push(data) });
  await broker.kill();
  await until(() => !app.connected);

  const body = new Uint8Array(100_000);
  const held = Array.from({ length: 10 }, () => app.publish("queue:outage", body));
  await assert.rejects(app.publish("queue:outage", body), courant.QueueFullError);
  await publisher.send("queue:outage", "abandoned");
  await publisher.close({ timeout: 10 });
  assert.deepEqual(failed, ["abandoned"]);

  await broker.restart();
  await Promise.all(held);
  assert.equal((await app.stats("queue:outage")).ready, 10);
  await app.publish("topic:resumed", "again");
  for await (const { data } of subscription) return assert.equal(data, "again");
});
