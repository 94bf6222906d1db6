/** Payloads, URLs and configuration files. None of these tests needs a broker. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { ConfigError, DecodeError, json, Message, msgpack, parseConfig } from "../src/index.js";
import { parseUrl } from "../src/net/url.js";

const unhex = (text: string) => new Uint8Array(Buffer.from(text, "hex"));

test("MessagePack uses the shortest format of the specification", () => {
  const cases: [unknown, string][] = [
    [null, "c0"],
    [[true, false], "92c3c2"],
    [[127, 128, 256, 65536], "947fcc80cd0100ce00010000"],
    [[-32, -33, -129, -32769], "94e0d0dfd1ff7fd2ffff7fff"],
    [[2 ** 32, -(2 ** 31) - 1], "92cf0000000100000000d3ffffffff7fffffff"],
    [[2n ** 64n - 1n, -(2n ** 63n)], "92cfffffffffffffffffd38000000000000000"],
    [1.5, "cb3ff8000000000000"],
    ["é", "a2c3a9"],
    ["a".repeat(32), `d920${"61".repeat(32)}`],
    ["a".repeat(65536), `db00010000${"61".repeat(65536)}`],
    [new Uint8Array(256), `c50100${"00".repeat(256)}`],
    [Array(16).fill(0), `dc0010${"00".repeat(16)}`],
    [{ a: {} }, "81a16180"],
    [new Map([[1, 2]]), "810102"],
    [new Date(1000), "d6ff00000001"],
    [new Date(1500), "d7ff7735940000000001"],
    [new Date(-500), "c70cff1dcd6500ffffffffffffffff"],
  ];
  for (const [value, bytes] of cases) {
    assert.deepEqual(msgpack.encode(value), unhex(bytes));
    assert.deepEqual(msgpack.decode(unhex(bytes)), value);
  }
});

test("an invalid payload is a DecodeError", () => {
  const invalid = ["", "c1", "0000", "ddffffffff", "a1ff", "d40100", "91".repeat(10_000)];
  for (const bytes of invalid) {
    const message = Message.from(unhex(bytes), { contentType: "application/msgpack" });
    assert.throws(() => message.data, DecodeError, bytes.slice(0, 20));
  }
  assert.throws(() => Message.decode('{"priority":"high"}'), DecodeError);
});

test("a key named __proto__ is ordinary data", () => {
  const value = JSON.parse('{"__proto__":{"admin":true}}');
  assert.deepEqual(Message.from(value, { codec: msgpack }).data, value);
});

test("the content type selects the codec", () => {
  const data = (options: object): unknown => Message.from('{"a":1}', options).data;
  assert.equal(data({}), '{"a":1}');
  assert.deepEqual(data({ contentType: "Application/Problem+JSON; v=1" }), { a: 1 });
  assert.ok(
    data({ contentType: "application/json", contentEncoding: "gzip" }) instanceof Uint8Array,
  );
  assert.throws(() => Message.from({}, { contentType: "image/png" }), /no codec encodes/);
  assert.throws(() => Message.from(undefined), ConfigError);
  assert.throws(() => Message.from(() => {}), ConfigError);
});

test("headers keep their types in every serialization", () => {
  const headers = { big: 2n ** 63n - 1n, huge: 1e20, at: new Date(5), raw: unhex("ff"), no: null };
  for (const format of ["json", "msgpack", "binary"] as const) {
    const encoded = Message.from("", { headers }).encode(format);
    assert.deepEqual(Message.decode(encoded, format).headers, headers, format);
  }
});

test("a URL can have credentials, several hosts and a namespace", () => {
  const { endpoints, ...rest } = parseUrl("courants://ada:p%40ss:w@rd@a,[::1]:7,b:8/my%20shop");
  assert.deepEqual(rest, { user: "ada", password: "p@ss:w@rd", namespace: "my shop" });
  assert.deepEqual(
    Array.from(endpoints, (it) => it.address),
    ["a:7530", "[::1]:7", "b:8"],
  );
  const behindProxy = parseUrl("wss://a/mq/courant?namespace=shop");
  assert.equal(behindProxy.endpoints[0]?.path, "/mq/courant");
  assert.equal(behindProxy.namespace, "shop");
});

test("the error for an invalid URL never contains the password", () => {
  const tails = ["@", "@a,", "@a:0", "@a?x=1", "%@a", "/x@a", "#x@a", "?x@a", ""];
  for (const url of ["ada:secret@a", ...tails.map((tail) => `courant://ada:secret${tail}`)]) {
    const isSafe = (error: Error) => error instanceof ConfigError && !/secret/.test(error.message);
    assert.throws(() => parseUrl(url), isSafe, url);
  }
});

test("Polestar's files can have comments, variables and either spelling", () => {
  const consumer = parseConfig(
    `{ // a comment
      "name": "a//b", "hub_address": "\${HOST}", "hubPort": "9", "address": "own", "port": 1,
      "topics": ["sensors.*",], /* another */ "write_timeout": 2000, }`,
    { HOST: "::1" },
  );
  assert.deepEqual(
    [consumer.url, consumer.name, consumer.topics, consumer.writeTimeout],
    ["courant://[::1]:9", "a//b", ["topic:sensors.*"], 2000],
  );
  const { url, publisher } = parseConfig('{"address":"h","queue_full_behaviour":"drop_oldest"}');
  assert.deepEqual([url, publisher?.whenFull], ["courant://h:24353", "drop-old"]);
});

test("an error in a configuration names its key", () => {
  assert.throws(() => parseConfig('{"hubAddress":"h"}'), /hubPort is missing/);
  assert.throws(() => parseConfig('{"address":"h","queueSize":"many"}'), /queueSize must be/);
  assert.throws(() => parseConfig('{"url":"h","topics":"a"}'), /topics must be a list/);
  assert.throws(
    () => parseConfig('{"password":secret}'),
    (error) => !/secret/.test(`${error}`),
  );
});

test("JSON keeps every digit of an integer", () => {
  const decode = (text: string) => Message.from(text, { contentType: "application/json" }).data;
  const text = String.raw`{"id":1234567890123456789,"text":"\" 1234567890123456789\\","list":[-9007199254740993,9007199254740991,0.12345678901234568,100000000000000000000,123456789012345678901234567890]}`;
  const list = [
    -9007199254740993n,
    2 ** 53 - 1,
    0.12345678901234568,
    1e20,
    123456789012345678901234567890n,
  ];
  const value = { id: 1234567890123456789n, text: '" 1234567890123456789\\', list };
  assert.deepEqual(decode(text), value);
  assert.equal(Buffer.from(Message.from(value).payload).toString(), text);
  assert.equal(decode("18446744073709551615"), 2n ** 64n - 1n);
  assert.throws(() => decode("{1234567890123456789:1}"), /cannot decode/);
});

test("a value whose content would be lost is not encoded", () => {
  const cases: [unknown, RegExp][] = [
    [Promise.resolve(1), /Promise.*Await it/],
    [new Error("no stock"), /Error.*its message/],
    [Object.assign(new Error("no stock"), { code: 7 }), /Error.*its message/],
    [/a/, /RegExp/],
    [[1].values(), /Iterator/],
    [new Blob(["a"]), /Blob/],
    [new URLSearchParams("a=1"), /URLSearchParams/],
  ];
  for (const codec of [json, msgpack]) {
    for (const [value, error] of cases) {
      assert.throws(() => codec.encode(value), error);
      assert.throws(() => codec.encode({ id: 1, items: [{ value }] }), error);
    }
    const described = Object.assign(new Error(), { toJSON: () => "no stock" });
    const empty = [Object.create(null), new (class {})(), []];
    assert.deepEqual(codec.encode([described, ...empty]), codec.encode(["no stock", {}, {}, []]));
  }
});
