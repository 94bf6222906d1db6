/** Middleware around a worker's handler. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { compose } from "../src/consume/middleware.js";
import {
  type Job,
  type Middleware,
  Reject,
  type Schema,
  type WorkerOptions,
} from "../src/index.js";
import { startBroker } from "../src/testing.js";
import { Deferred } from "../src/time.js";

const broker = await startBroker();
after(() => broker.stop());

const app = await broker.connect({ logger: { info() {}, warn() {} } });
const limit = { timeout: 30_000 };
const passes: Middleware = async (_, next) => {
  await next();
};

function fail(): never {
  throw new Error("broken");
}

/** Returns the error with which a job fails. */
async function failure(name: string, handler: () => unknown, middleware: Middleware[]) {
  const failed = new Deferred<Error>();
  await app.publish(`queue:${name}`, "");
  const options = { middleware, onError: failed.resolve };
  const worker = await app.startWorker(`queue:${name}`, handler, options);
  return failed.promise.finally(() => worker.stop());
}

test("the first middleware is outermost, and each can skip or forgive", limit, async () => {
  const steps: string[] = [];
  const last = new Deferred();
  const step = (name: string): Middleware<string> => {
    return async ({ data }, next) => {
      steps.push(name);
      if (data !== `skip ${name}`) await next().catch(() => steps.push("caught"));
      steps.push(`/${name}`);
    };
  };
  for (const data of ["skip b", "job"]) await app.publish("queue:order", data);
  const handler = ({ data }: Job<string>) => {
    steps.push(data);
    last.resolve();
    fail();
  };
  const middleware = [step("a"), step("b")];
  const worker = await app.startWorker("queue:order", handler, { middleware });
  await last.promise;
  await worker.stop();
  assert.equal(steps.join(" "), "a b /b /a a b job caught /b /a");
  const { ready, delayed, unacked } = await app.stats("queue:order");
  assert.equal(ready + delayed + unacked, 0);
});

test("middleware can replace the handler's error", limit, async () => {
  await app.declare("queue:replaced", { maxAttempts: 9 });
  const rejects: Middleware = (_, next) =>
    next().catch((error: Error) => Promise.reject(new Reject(`very ${error.message}`)));
  assert.equal((await failure("replaced", fail, [rejects])).message, "very broken");
  const dead = new Deferred();
  await app.startWorker("queue:replaced/dead", () => dead.resolve());
  await dead.promise;
});

test("a missing await or a generator does not ack a job", limit, async () => {
  const forgets: Middleware = async (_, next) => {
    void next();
    await new Promise(setImmediate);
  };
  const later = () => new Promise((resolve) => setTimeout(resolve, 20)).then(fail);
  function* lazy() {
    yield;
  }
  assert.equal((await failure("early", fail, [forgets])).message, "broken");
  assert.equal((await failure("late", later, [forgets])).message, "broken");
  assert.match((await failure("lazy", () => lazy(), [passes])).message, /generator/);
  for (const middleware of [passes, [undefined], [lazy]] as Middleware[][]) {
    await assert.rejects(app.startWorker("queue:lazy", fail, { middleware }), /middleware/);
  }
});

const detached: Record<string, Middleware> = {
  finally: (_, next) => void next().finally(() => {}),
  catch: (_, next) => void next().catch(() => {}),
  race: (_, next) => Promise.race([next(), Promise.resolve()]),
};
for (const [name, middleware] of Object.entries(detached)) {
  test(`a handler that outlives its middleware decides the outcome: ${name}`, limit, async () => {
    const run = async (end: () => unknown) =>
      compose([middleware], () => new Promise(setImmediate).then(end))({} as Job);
    const steps: string[] = [];
    await run(() => steps.push("finished"));
    assert.deepEqual(steps, ["finished"]);
    await assert.rejects(run(fail), /broken/);
  });
}

test("finally does not hide a failure that precedes the middleware's return", limit, async () => {
  const lingers: Middleware = async (_, next) => {
    void next().finally(() => {});
    await new Promise(setImmediate);
  };
  await assert.rejects(async () => compose([lingers], fail)({} as Job), /broken/);
});

test("middleware receives validated data, and leaves its type alone", limit, async () => {
  const [seen, handled] = [new Deferred<number>(), new Deferred<number>()];
  const schema: Schema<number> = {
    "~standard": { validate: (text) => ({ value: Number(text) }) },
  };
  await app.publish("queue:typed", "7");
  await app.startWorker("queue:typed", ({ data }) => handled.resolve(data), {
    schema,
    middleware: [passes, ({ data }, next) => next().then(() => seen.resolve(data))],
  });
  assert.deepEqual(await Promise.all([seen.promise, handled.promise]), [7, 7]);
});

/** These assignments must compile. */
export const widen = (options: WorkerOptions<number>): WorkerOptions => options;
export const toOptions = <T>(own: Middleware<T>): WorkerOptions<T> => ({
  middleware: [passes, own],
});

test("a middleware's error fails the job only after its handler has ended", limit, async () => {
  let hasEnded = false;
  const handler = async () => {
    await new Promise((resolve) => setTimeout(resolve, 100));
    hasEnded = true;
  };
  const givesUp: Middleware = (_, next) => Promise.race([next(), Promise.resolve().then(fail)]);
  assert.equal((await failure("race", handler, [givesUp])).message, "broken");
  assert.ok(hasEnded);
});
