/** Mistakes in the application's code are reported, and never lose a message or end the process. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { CancelledError, Message, msgpack } from "../src/index.js";
import { startBroker } from "../src/testing.js";
import { Deferred } from "../src/time.js";

const broker = await startBroker();
after(() => broker.stop());

const app = await broker.connect({ logger: { info() {}, warn() {} } });
const limit = { timeout: 30_000 };

function fail(): never {
  throw new Error("broken");
}

test("an onError that rejects is logged", limit, async () => {
  const [worker, publisher] = [new Deferred(), new Deferred()];
  const warn = (message: string) => {
    if (message === "the worker's onError threw: broken") worker.resolve();
    if (message === "the publisher's onError threw: broken") publisher.resolve();
  };
  const client = await broker.connect({ logger: { info() {}, warn } });
  const onError = async () => fail();
  await client.publish("queue:reported", "");
  await client.startWorker("queue:reported", fail, { onError });
  await client.publisher({ onError }).send("exchange:missing", "");
  await Promise.all([worker.promise, publisher.promise]);
});

test("a broken logger or an odd error does not stall a worker", limit, async () => {
  const client = await broker.connect({ logger: { info: async () => fail(), warn: fail } });
  const last = new Deferred();
  await client.publish("queue:odd", "first");
  await client.publish("queue:odd", "last");
  await client.startWorker("queue:odd", async ({ data }) => {
    if (data === "first") throw Object.assign(new Error(), { message: Object.create(null) });
    last.resolve();
  });
  await last.promise;
});

test("a generator is not mistaken for a function that ran", limit, async () => {
  function* blocking() {
    yield;
  }
  async function* awaiting() {
    yield;
  }
  for (const generator of [blocking, awaiting]) {
    await assert.rejects(app.startWorker("queue:lazy", generator), /generator/);
    await assert.rejects(app.transaction<unknown>(generator), /generator/);
  }
  for (const [index, wrapper] of [() => blocking(), async () => awaiting()].entries()) {
    const failed = new Deferred<Error>();
    await app.publish(`queue:lazy${index}`, "");
    await app.startWorker(`queue:lazy${index}`, wrapper, { onError: failed.resolve });
    assert.match((await failed.promise).message, /generator/);
  }
});

test("an unknown option is rejected", async () => {
  const options: object = { dedupe: "a" };
  const calls = [
    () => app.publish("queue:options", "", options),
    () => app.request("queue:options", "", { ...options, timeout: "5s" }),
    () => app.publisher().send("queue:options", "", options),
    () => app.transaction((all) => all.publish("queue:options", "", options)),
    () => app.startWorker("queue:options", () => {}, options),
    () => app.subscribe("topic:options", options),
    () => broker.connect(options),
    () => broker.connect({ tls: options }),
    async () => app.publisher(options),
    async () => Message.from("", options),
  ];
  for (const call of calls) await assert.rejects(call, /unknown .*option "dedupe"/);
});

test("a number as a key equals its decimal string", async () => {
  await app.publish("queue:keys", "", { dedup: 0, ordering: 7n });
  assert.ok((await app.publish("queue:keys", "", { dedup: "0" })).duplicate);
  const publisher = app.publisher({ connections: 2 });
  await publisher.send("queue:keys", "", { ordering: 7 });
  assert.equal((await publisher.flush()).confirmed, 1);
  for (const dedup of [Number.NaN, 2 ** 53]) {
    await assert.rejects(app.publish("queue:keys", "", { dedup }), /dedup must be/);
  }
});

test("a value that its codec would mangle is rejected", () => {
  const floats = new Float32Array([1, 2]);
  for (const value of [floats, new Map([[1, 2]]), new Set([1]), new DataView(floats.buffer)]) {
    assert.throws(() => Message.from(value), /JSON cannot hold/);
    assert.throws(() => Message.from({ nested: [value] }), /JSON cannot hold/);
  }
  assert.throws(() => Message.from({ bytes: new Uint8Array(1) }), /JSON cannot hold/);
  assert.throws(() => Message.from([floats], { codec: msgpack }), /cannot hold .*Float32Array/);
  assert.deepEqual(Message.from([{}, { 0: 1 }]).data, [{}, { 0: 1 }]);
});

test("errors suggest a fix in this package's terms", async () => {
  const strict = await broker.connect({ declare: false });
  await assert.rejects(strict.publish("queue:absent", ""), /call declare\("queue:absent"\)/);
  await assert.rejects(app.stats("exchange:absent"), /call declare\("exchange:absent"\)/);
  await app.declare("queue:young", { maxAttempts: 1 });
  await assert.rejects(app.stats("queue:young/dead"), /first dead letter/);
  await app.declare("topic:news");
  await assert.rejects(
    app.delete("topic:news", { subscriber: "absent" }),
    ({ message }: Error) => !message.includes("DECLARE"),
  );
  assert.match(new CancelledError("queue:a", "not_allowed").message, /revoked.*administrator/);
});

test("a Buffer in JSON data is sent as its toJSON(), with one warning", limit, async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const file = Buffer.from("a");
  await app.publish("queue:files", { file });
  await app.publish("queue:files", { file });
  const [seen, stop] = [[] as unknown[], new AbortController()];
  await app.work("queue:files", (job) => seen.push(job.data) === 2 && stop.abort(), {
    signal: stop.signal,
  });
  assert.deepEqual(seen, [{ file: file.toJSON() }, { file: file.toJSON() }]);
  // The connections of other tests log to the same console.
  const warnings = warn.mock.calls.map((call) => String(call.arguments[0]));
  assert.equal(warnings.filter((text) => text.includes('Buffer at the key "file"')).length, 1);
});

test("a typed queue leaves the refinements of its schema to the workers", limit, async (t) => {
  const fail = () => ({ issues: [{ message: "unknown customer" }] });
  const crash = () => assert.fail("no database");
  for (const refine of [fail, async () => fail(), crash, async () => crash()]) {
    const validate = t.mock.fn(refine);
    const queue = app.queue("refined", { schema: { "~standard": { validate } } });
    await queue.publish({ ids: [1], note: undefined });
    assert.equal(validate.mock.callCount(), 0);
    await queue.publish({ at: new Date() });
  }
  assert.equal((await app.stats("queue:refined")).ready, 8);
});

test("a typed queue does not publish what its workers would reject", limit, async () => {
  const issues = [{ message: "expected date, received string" }];
  const check = (value: unknown) => (value instanceof Date ? { value } : { issues });
  const schema = { "~standard": { validate: check } };
  const expected = { name: "ConfigError", message: /queue:dates.*received string.*msgpack/ };
  await assert.rejects(app.queue("dates", { schema }).publish(new Date()), expected);
  await app.queue("dates", { schema, codec: msgpack }).publish(new Date());
  assert.equal((await app.stats("queue:dates")).ready, 1);
});

test("close waits for a publish with an async schema", limit, async () => {
  const client = await broker.connect();
  const slow = new Deferred();
  const schema = { "~standard": { validate: () => slow.promise.then(fail) } };
  const published = client.queue<Date>("closing", { schema }).publish(new Date());
  await client.close();
  slow.resolve();
  await published;
  assert.equal((await app.stats("queue:closing")).ready, 1);
});

test("a refinement that hangs blocks no publish", limit, async () => {
  const schema = { "~standard": { validate: () => new Promise<never>(() => {}) } };
  const queue = app.queue<unknown>("hung", { schema });
  await Promise.all([queue.publish(new Date()), queue.publish("plain")]);
  assert.equal((await app.stats("queue:hung")).ready, 2);
});

test("an async schema keeps the order and the data of publishes", limit, async () => {
  const slow = new Deferred();
  const validate = (value: unknown) =>
    (value as number[])[0] === 1 ? slow.promise.then(() => ({ value })) : { value };
  const queue = app.queue("ordered", { schema: { "~standard": { validate } } });
  const data = [1, Number.NaN]; // JSON changes NaN, so the schema runs.
  const first = queue.publish(data);
  data[0] = 2;
  const second = queue.publish(data);
  slow.resolve();
  await Promise.all([first, second]);
  const [seen, stop] = [[] as unknown[], new AbortController()];
  await queue.work((job) => seen.push(job.data) === 2 && stop.abort(), { signal: stop.signal });
  assert.deepEqual(seen.flat(), [1, null, 2, null]);
});
