/** Unit tests for a job's page that need no browser: MessagePack and the timeline's entries. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { duration } from "../src/format.ts";
import { entriesOf } from "../src/history.ts";
import { isMessagePack, unpack } from "../src/msgpack.ts";
import type { Failure, MessageEvent } from "../src/types.ts";

function decode(hex: string, isCut = false): string | undefined {
  return unpack(Buffer.from(hex, "hex"), isCut, 1000)?.text.replaceAll(/\n */g, "");
}

const VALUES = Object.entries({
  "7f": "127", e0: "-32", c0: "null", c2: "false", c3: "true", "80": "{}", "90": "[]", a0: '""',
  ccff: "255", cd0100: "256", ceffffffff: "4294967295", cfffffffffffffffff: "18446744073709551615",
  d080: "-128", d1ff00: "-256", d2ffffffff: "-1", d38000000000000000: "-9223372036854775808",
  ca3dcccccd: "0.1", ca7fc00000: "NaN", cb3ff8000000000000: "1.5",
  a3c3a922: '"é\\""', d90161: '"a"', da000161: '"a"', db0000000161: '"a"',
  c40200ff: "<binary 00 ff>", c5000101: "<binary 01>", c600000000: "<binary>",
  dc00020102: "[1,2]", dd0000000101: "[1]", de00010102: "{1: 2}", df00000001c090: "{null: []}",
  "81a95f5f70726f746f5f5f01": '{"__proto__": 1}',
  d40507: "<extension 5: 07>", c8000105aa: "<extension 5: aa>", d4ff01: "<extension -1: 01>",
  d6ff00000001: "<timestamp 1970-01-01T00:00:01Z>",
  d7ff7735940000000001: "<timestamp 1970-01-01T00:00:01.5Z>",
  c70cff00000001ffffffffffffffff: "<timestamp 1969-12-31T23:59:59.000000001Z>",
  c70cff000000007fffffffffffffff: "<extension -1: 00 00 00 00 7f ff ff ff ff ff ff ff>",
});

test("every MessagePack type is decoded exactly", () => {
  for (const [hex, text] of VALUES) assert.equal(decode(hex), text, hex);
  const types = ["application/x-msgpack", "Application/Vnd.MsgPack; v=1", "application/a+msgpack"];
  assert(types.every(isMessagePack));
  assert(![null, "application/json", "text/plain; was=a/msgpack"].some(isMessagePack));
});

test("a cut value is decoded up to its end, and an invalid one not at all", () => {
  for (const [hex] of VALUES) {
    assert.equal(decode(`${hex}00`), undefined, hex);
    for (let end = 0; end < hex.length; end += 2) {
      assert.equal(decode(hex.slice(0, end)), undefined, hex);
      assert.match(decode(hex.slice(0, end), true) ?? "", /^[^\uFFFD]*…$/, hex);
    }
  }
  for (const hex of ["c1", "ddffffffff", "dfffffffff", "dbffffffff", "c6ffffffff"]) {
    assert.equal(decode(hex), undefined, hex);
  }
});

test("failure details join their events, or stand in for forgotten ones", () => {
  const event = (time: number, event: string, reason = ""): MessageEvent =>
    ({ time, event, reason, queue: "q", cause: "nacked", consumer: "" });
  const failure = (stack: string, time?: number): Failure =>
    ({ stack, reason: stack, queue: "q", host: "", ...(time && { time }) });
  const status = { state: "ready", copies: [], since: 0, result: null, published: 1 };
  const list = (events: MessageEvent[], failures: Failure[]) =>
    entriesOf({ ...status, events, failures })
      .map((one) => one.failure?.stack ?? one.event).join(" ");
  const twice = [event(5, "failed", "plain"), event(5, "failed", "a")];
  assert.equal(list(twice, [failure("a", 5)]), "published failed a");
  assert.equal(list([...twice, event(6, "failed", "a")], [failure("a")]),
    "published failed failed a");
  // These are the responses after a restart.
  assert.equal(list([event(5, "dead_lettered")], [failure("a", 5)]), "published a dead_lettered");
  assert.equal(list([event(3, "moved")], [failure("a")]), "published moved a");
  assert.equal(list([event(9, "failed", "b")], [failure("a"), failure("b", 9)]), "published a b");
});

test("a handler's duration keeps its precision", () => {
  assert.deepEqual([0, 999, 1000, 1259, 59_999, 60_000, 125_000, 7_505_000].map(duration),
    ["0 ms", "999 ms", "1 s", "1.25 s", "59.99 s", "1 min", "2 min 5 s", "2 h 5 min"]);
});
