import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Results } from "../src/jobs/results.js";
import type { Link } from "../src/net/link.js";
import { Deferred } from "../src/time.js";

test("result polls take turns", async (t) => {
  const polls: Deferred<Uint8Array>[] = [];
  const call = () => {
    const poll = new Deferred<Uint8Array>();
    polls.push(poll);
    return poll.promise;
  };
  const results = new Results({ call, context: { timeout: 60_000 } } as unknown as Link);
  const wait = (timeout = 60_000) => {
    const controller = new AbortController();
    const done = results.wait("0".repeat(32), { timeout, signal: controller.signal });
    done.catch(() => {});
    t.after(() => controller.abort());
    return { controller, done };
  };
  const [sent] = [wait(), wait(), wait(), wait()];
  const [aborted, expired, next] = [wait(), wait(1), wait(), wait()];
  for (const { controller, done } of [sent, aborted]) {
    controller.abort();
    await assert.rejects(done, { name: "AbortError" });
  }
  await setImmediate();
  assert.equal(polls.length, 4);
  await assert.rejects(expired.done, { code: "timeout" });
  polls[0]?.reject(new Error("first"));
  await setImmediate();
  assert.equal(polls.length, 5);
  polls[4]?.reject(new Error("fifth"));
  await assert.rejects(next.done, /fifth/);
});
