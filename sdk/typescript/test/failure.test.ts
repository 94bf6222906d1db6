/** The reason and the details that a worker sends with a nack or a reject. */

import assert from "node:assert/strict";
import { hostname } from "node:os";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { detailsOf } from "../src/consume/failure.js";
import { Reject } from "../src/index.js";
import { node } from "../src/node/platform.js";
import { startBroker } from "../src/testing.js";

const details = (error: unknown) => JSON.parse(detailsOf(node, 1.6, { error }).slice(1));
const stackOf = (error: unknown): string => details(error).stack;

test("a stack has the causes and members of an error, but not its properties", () => {
  const root = Object.assign(runInNewContext('new TypeError("root")'), { password: "secret" });
  const all = new AggregateError([new Error("first", { cause: root }), "second"], "all");
  const outer = new Error("old", { cause: all });
  root.cause = outer;
  assert.match(outer.stack ?? "", /old/);
  outer.message = "new";
  const stack = stackOf(outer);
  assert.deepEqual(stack.match(/^\S.*/gm), [
    "Error: new",
    "Caused by: AggregateError: all",
    "Error 1 of 2: Error: first",
    "Caused by: TypeError: root",
    "Error 2 of 2: second",
  ]);
  assert.match(stack, /^Error: new\n {4}at .*failure\.test\.js/);
  assert.doesNotMatch(stack, /secret/);
});

test("a long stack keeps the messages, the innermost frames and the root cause", () => {
  const innermost = (text: string, cause?: Error) => new Error(text, { cause });
  let chain = innermost("root");
  for (let i = 0; i < 200; i++) chain = innermost(`\ud800${"€".repeat(3000)}`, chain);
  for (const error of [chain, innermost("x".repeat(9000), innermost("root"))]) {
    const stack = stackOf(error);
    const size = Buffer.byteLength(stack);
    assert.ok(size > 3900 && size <= 4000 && stack.isWellFormed(), `${size} bytes`);
    assert.match(stack, /^Error: .{50,}…\n {4}at innermost/);
    assert.match(stack, /^Caused by: Error: root\n {4}at innermost/m);
  }
});

test("an error that cannot be read still has a host and a duration", () => {
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  assert.deepEqual(details(proxy), { host: hostname(), duration_ms: 2 });
});

test("a status has the details of a reject and a timeout", { timeout: 60_000 }, async () => {
  await using broker = await startBroker();
  const app = await broker.connect();
  const fail = async (handler: () => unknown) => {
    const { id } = await app.publish("queue:q", "job");
    await broker.runAll({ "queue:q": handler }, { timeout: 50 }).catch(() => {});
    return (await app.jobStatus(id)).failures?.at(-1);
  };
  await app.declare("queue:q", { maxAttempts: 1 });
  const rejected = await fail(() => Promise.reject(new Reject(`a\x1eb${"\x01".repeat(9000)}`)));
  assert.ok(rejected?.reason.startsWith("a b") && rejected.reason.length <= 512);
  assert.match(rejected?.stack ?? "", /^Reject: a.*failure\.test\.js/s);
  const { stack, host, durationMs = 0 } = (await fail(() => new Promise(() => {}))) ?? {};
  assert.deepEqual([stack, host, durationMs >= 50], ["", hostname(), true]);
});
