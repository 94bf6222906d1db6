/** Unit tests that need no browser: formatting, parsing, URLs and the diagram's layout. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { byCause } from "../src/causes.ts";
import type { Binding } from "../src/types.ts";
import { at, withQuery } from "../src/api.ts";
import { daysOf, runsOf, turn } from "../src/calendar.ts";
import { visible } from "../src/controls.ts";
import { draw, edges, reachable, WIDTH } from "../src/graph.ts";
import { readHeaders, writeHeaders } from "../src/headers.ts";
import { isMemoryPart, memoryByUse } from "../src/memory.ts";
import { cursorAt, idIn, pretty, sizeOf } from "../src/message.ts";
import { read, write } from "../src/settings.ts";
import { link, parse } from "../src/route.ts";
import * as format from "../src/format.ts";

test("numbers are short, and never rounded up to four digits", () => {
  const counts = [0, 999, 9999, 10_000, 12_345, 999_949, 999_950, 1_234_567, 5e9];
  assert.deepEqual(counts.map(format.count),
    ["0", "999", "9,999", "10 k", "12.3 k", "1 M", "1 M", "1.2 M", "5 bn"]);
  assert.deepEqual([0, 0.04, 0.42, 9.96, 1203.4].map(format.rate),
    ["0", "0", "0.4", "10", "1,203"]);
  assert.deepEqual([0, 1023, 1024, 1536, 1048575, 5e12].map(format.bytes),
    ["0 B", "1023 B", "1 KiB", "1.5 KiB", "1 MiB", "4.5 TiB"]);
  assert.deepEqual([0, 900, 59_999, 60_000, 7_500_000, 180_000_000].map(format.span),
    ["0 s", "under 1 s", "59 s", "1 min", "2 h 5 min", "2 d 2 h"]);
});

test("the size of a body is counted in bytes", () => {
  assert.equal(sizeOf({ payload: "é€" }), 5);
  const sizes = ["/w==", "//8=", "////"].map((payload_base64) => sizeOf({ payload_base64 }));
  assert.deepEqual(sizes, [1, 2, 3]);
});

test("names that a browser or proxy would change are encoded twice", () => {
  assert.equal(at`queues/${"a.b 50%"}`, "queues/a.b%2050%25");
  assert.equal(at`queues/${"..."}`, "queues/...");
  assert.equal(at`queues/${"."}`, "queues/%252E?escaped=twice");
  assert.equal(at`queues/${".."}`, "queues/%252E%252E?escaped=twice");
  assert.equal(at`queues/${"a\\b"}`, "queues/a%255Cb?escaped=twice");
  assert.equal(withQuery(at`queues/${"a/b"}/messages/${"1 2"}`, { count: 1 }),
    "queues/a%252Fb/messages/1%25202?escaped=twice&count=1");
});

test("control characters are escaped, and other text is not", () => {
  assert.equal(visible("a\u202Eb\u2066\u061C\u009B"), "a\\u202Eb\\u2066\\u061C\\u009B");
  const ordinary = "שלום 日本 👩\u200D💻\tx\r\n";
  assert.equal(visible(ordinary), ordinary);
});

test("settings are read as they are written", () => {
  for (const ms of [0, 1, 1000, 90_000, 300_000, 5_400_000, 172_800_000]) {
    assert.equal(read("time", write("time", ms)), ms);
  }
  assert.equal(write("time", 90_000), "90 s");
  assert.equal(write("bytes", 64 * 1024 ** 2), "64 MiB");
  assert.equal(read("time", "5m"), 300_000);
  assert.equal(read("bytes", "1.5 GiB"), 1.5 * 1024 ** 3);
  assert.equal(read("count", " "), null);
  for (const [form, text] of [["time", "5"], ["time", "soon"], ["bytes", "-1"], ["count", "1 k"],
    ["count", "0.5"]] as const) {
    assert.throws(() => read(form, text), /is not valid/, text);
  }
});

test("headers keep their types", () => {
  const headers = { source: "web", shop: 7, low: -3, paid: true, zip: "01234", text: "7",
    quoted: '"x"', big: "12345678901234567890", half: 0.5, there: null, none: "null", empty: "",
    "with: colon": "a: b", lines: "one\ntwo", " spaced ": " x ", '"': "yes", path: "c:\\d" };
  assert.deepEqual(readHeaders(writeHeaders(headers)), headers);
  assert.throws(() => readHeaders("no colon"), /NAME: VALUE/);
});

test("JSON gets line breaks, and nothing else changes", () => {
  const text = '{"a":[1.0,12345678901234567890,{}],"a":"x{ ,}\\"[","b":[],"c":{"d":null}}';
  const shown = pretty(text);
  assert.equal(shown.split("\n").length, 12);
  assert.equal(shown.replaceAll(/\n */g, "").replaceAll(": ", ":"), text);
  assert.deepEqual(JSON.parse(shown), JSON.parse(text));
  for (const other of ["plain", "{broken", "12.0", '"text"']) assert.equal(pretty(other), other);
});

test("any name survives a URL", () => {
  Object.assign(globalThis, { location: { hash: "#/queues?namespace=a%2Fb" } });
  const names = ["orders/dead", "a b", "50%", "?x=1&y#z", "ünï", "<img>", ".", "..", "a\\b"];
  for (const name of names) {
    const { path, query } = parse(link(["queues", name], { search: name }));
    assert.deepEqual(path, ["queues", name]);
    assert.equal(query.get("search"), name);
    assert.equal(query.get("namespace"), "a/b");
  }
  assert.deepEqual(parse("#/queues/50%").path, ["queues", "50%"]);
});

test("the diagram has no overlapping boxes, even with cycles", () => {
  const bind = (from: string, to: string): Binding => ({ from, to, rule: { key: "k" } });
  const all = edges([
    bind("a", "exchange:b"), bind("b", "exchange:c"), bind("c", "exchange:a"),
    bind("c", "exchange:c"), bind("a", "queue:1"), bind("b", "queue:1"), bind("c", "queue:2"),
    bind("other", "queue:3"),
  ], []);
  const { boxes, width, height } = draw(all);
  assert.equal(boxes.length, 7);
  for (const box of boxes) {
    assert(box.x >= 0 && box.x + WIDTH <= width && box.y >= 0 && box.y + box.height <= height);
    const others = boxes.filter((other) => other !== box && other.x === box.x);
    assert(others.every((one) => one.y >= box.y + box.height || box.y >= one.y + one.height));
  }
  assert.deepEqual(reachable(all, "exchange:other").map((edge) => edge.to), ["queue:3"]);
});

test("a month and a week begin on Monday, also where a day has 25 hours", () => {
  const zone = process.env.TZ;
  process.env.TZ = "Europe/Berlin";
  const month = daysOf("month", new Date(2026, 9, 31));
  if (zone === undefined) delete process.env.TZ;
  else process.env.TZ = zone;
  assert.equal(month.length, 5 * 7 + 1);
  const hours = month.slice(1).map((day, at) => (day - (month[at] ?? 0)) / 3_600_000);
  assert.deepEqual(hours.filter((length) => length !== 24), [25]);
  for (const day of [21, 24, 27]) {
    const week = daysOf("week", new Date(2026, 11, day, 14));
    assert.equal(week.length, 8);
    assert.equal(week[0], new Date(2026, 11, 21).getTime());
  }
  assert.equal(turn("month", new Date(2027, 0, 31), 1).getMonth(), 1);
  assert.equal(turn("week", new Date(2027, 0, 1), -1).getDate(), 25);
});

test("due times are counted by day, and the broker is not asked for all of them", async () => {
  const day = 86_400_000;
  const days = Array.from({ length: 8 }, (_, at) => at * day);
  const every = async (step: number) => {
    let asked = 0;
    const runs = await runsOf(days, (from) => {
      asked += 1;
      const first = Math.floor(from / step) + 1;
      return Promise.resolve(Array.from({ length: 1000 }, (_, at) => (first + at) * step));
    });
    const lengths = runs.map((one) => one.times.length);
    return { asked, runs: lengths, more: runs.map((one) => one.isMore) };
  };
  const no = days.slice(1).map(() => false);
  assert.deepEqual(await every(day), { asked: 1, runs: Array(7).fill(1), more: no });
  assert.deepEqual(await every(60_000), { asked: 11, runs: Array(7).fill(1440), more: no });
  const often = await every(1000);
  assert.equal(often.asked, 14);
  assert(often.more.every(Boolean));
});

test("any sentence is a cause, regardless of the queue's name and figures", () => {
  const sentences = {
    a: "Queue a has 1,200 new problems.",
    b: 'The policy "p-1" pauses the queue.',
    c: "Queue c has 7 new problems.",
    d: 'The policy "p-2" pauses the queue.',
  };
  const groups = byCause(Object.entries(sentences).map(([queue, sentence]) =>
    ({ queue, sentence, command: "" })));
  assert.deepEqual(groups.map(([, all]) => all.map((one) => one.queue).join()), ["a,c", "b", "d"]);
});

test("message IDs are recognized, and turned into cursors", () => {
  assert.deepEqual(["4A2", "4a2.80g", "order", "012", "a b"].map(idIn),
    ["4a2", "4a2", null, null, null]);
  assert.deepEqual(["1", "100", "g000000000100"].map(cursorAt), ["0", "1023", "1023"]);
});

test("memory is listed by use, largest first, and the rest is never negative", () => {
  const stats = {
    chunk_bytes: 100,
    memory_bytes: 1000,
    memory_closed: 3,
    memory_queue_index_bytes: 100,
    memory_send_buffers_bytes: 0,
    memory_write_ahead_log_bytes: 300,
  };
  const rows = (used?: number) =>
    memoryByUse(stats, used).map(({ label, size, share }) => [label, size, share]);
  const [log, index] = ["Write-ahead log buffers", "Queue index"];
  const other = "Connections, queues and other";
  assert.deepEqual(rows(1000), [[log, 300, 0.3], [index, 100, 0.1], [other, 600, 0.6]]);
  assert.deepEqual(rows(350), [[log, 300, 0.75], [index, 100, 0.25], [other, 0, 0]]);
  assert.deepEqual(rows(), [[log, 300, 0.75], [index, 100, 0.25]]);
  assert.deepEqual(Object.keys(stats).filter((name) => !isMemoryPart(name)),
    ["chunk_bytes", "memory_bytes", "memory_closed"]);
});

test("absent memory counters differ from counters that are zero", () => {
  assert.deepEqual(memoryByUse({ memory_bytes: 1000, chunk_bytes: 100 }, 1000), []);
  assert.deepEqual(memoryByUse({ memory_queue_index_bytes: 0 }, 1000),
    [{ label: "Connections, queues and other", size: 1000, share: 1 }]);
});
