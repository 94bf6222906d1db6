/** Checks the codec against the broker's test vectors. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Message } from "../src/index.js";
import { Writer } from "../src/wire/bytes.js";
import { toTarget } from "../src/wire/destination.js";
import { formatId } from "../src/wire/id.js";
import { type HeaderValue, type Properties, writeProperties } from "../src/wire/properties.js";
import { type Reply, ReplyParser } from "../src/wire/replies.js";
import * as frames from "../src/wire/requests.js";

// biome-ignore lint/suspicious/noExplicitAny: each vector file has fields of its own.
type Fields = any;

const directory = new URL("../../../../crates/wire/tests/", import.meta.url);
const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString("hex");
const unhex = (text: string) => new Uint8Array(Buffer.from(text, "hex"));
const textOrBytes = (value: Fields) => (typeof value === "string" ? value : unhex(value.hex));
const toBytes = (value: Fields) => new Uint8Array(Buffer.from(textOrBytes(value)));

function vectors(name: string): { what: string; fields: Fields; bytes: string }[] {
  const text = readFileSync(new URL(`vectors/${name}.json`, directory), "utf8");
  const exact = text.replace(/: (-?\d{17,})/g, ': "$1"');
  return JSON.parse(exact).cases.map(({ what, fields, bytes }: Fields) => {
    return { what, fields, bytes: bytes.map(([piece]: string[]) => piece).join("") };
  });
}

function toHeader({ type, value }: Fields): HeaderValue {
  if (type === "int" && typeof value === "string") return BigInt(value);
  return type === "time" ? new Date(value) : type === "bytes" ? toBytes(value) : (value ?? null);
}

function toProperty(property: Fields): Properties {
  const [name = "", value] = Object.entries<Fields>(property)[0] ?? [];
  if (name === "header") return { headers: { [value.name]: toHeader(value) } };
  const renamed: Fields = { time_to_live: "ttl", ordering_key: "ordering", dedup_key: "dedup" };
  const key = renamed[name] ?? name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  if (key === "timestamp" || key === "deliverAt") return { [key]: new Date(value) };
  return { [key]: typeof value === "number" ? value : textOrBytes(value) };
}

function toProperties(list: Fields[] = []): Properties {
  const parts = list.map(toProperty);
  const headers = Object.assign({}, ...parts.map((part) => part.headers));
  return Object.assign({}, ...parts, Object.keys(headers).length > 0 && { headers });
}

function target({ kind, name, key }: Fields) {
  return toTarget(`${kind}:${name}`, key);
}

function handles(list: Fields[]): Uint8Array {
  const out = new Writer();
  for (const it of list) out.u16(it.shard).int64(BigInt(it.number)).int64(BigInt(it.lease));
  return out.take();
}

function publish(out: Writer, it: Fields): void {
  const { transient, mandatory, written, memory, properties } = frames.PublishFlag;
  const flags =
    (it.transient ? transient : 0) |
    (it.mandatory ? mandatory : 0) |
    (it.level === "written" ? written : it.level === "memory" ? memory : 0) |
    (it.has_properties ? properties : 0);
  const frame = frames.beginPublish(out, it.req, flags, target(it.destination));
  for (const message of it.messages) {
    if (it.has_properties) {
      const mark = out.open(2);
      for (const property of message.properties) writeProperties(out, toProperty(property));
      out.close(2, mark);
    }
    out.sized(4, toBytes(message.payload));
  }
  out.close(4, frame);
}

const ENCODERS: Record<string, (out: Writer, fields: Fields) => void> = {
  admin: (out, it) => frames.request(out, frames.Command.admin, it.req, it.object),
  commit: (out, it) => frames.request(out, frames.Command.commit, it.req, toBytes(it.frames)),
  connect: (out, it) => frames.connect(out, it.req, it.object),
  credit: (out, it) => frames.credit(out, it.req, it.sub, it.messages),
  ping: (out, it) => frames.request(out, frames.Command.ping, it.req),
  pong: (out) => frames.pong(out),
  publish,
  quit: (out, it) => frames.request(out, frames.Command.quit, it.req),
  settle(out, it) {
    const verdict = frames.Verdict[it.verdict as keyof typeof frames.Verdict];
    const how = { verdict, ms: it.ms, fallback: it.fallback, reason: toBytes(it.reason ?? "") };
    frames.settle(out, it.req, how, handles(it.handles));
  },
  subscribe(out, it) {
    const prefetch = it.credit ?? undefined;
    frames.subscribe(out, it.req, { ...it, target: target(it.destination), prefetch });
  },
  unsubscribe: (out, it) => frames.unsubscribe(out, it.req, it.sub),
};

test("client frames match the vectors", () => {
  for (const [name, encode] of Object.entries(ENCODERS)) {
    for (const { what, fields, bytes } of vectors(`client-${name}`)) {
      // The SDK never uses these options.
      if (fields.synced || fields.upto || fields.auto || fields.credit_bytes) continue;
      const out = new Writer(8);
      encode(out, fields);
      assert.equal(hex(out.take()), bytes, `${name}: ${what}`);
    }
  }
});

const live = ({ sub, key = "", properties, payload }: Fields) => {
  return { sub, content: { key, properties: toProperties(properties), payload: toBytes(payload) } };
};

const REPLIES: Record<string, (fields: Fields) => object> = {
  blocked: (it) => it,
  cancel: (it) => it,
  confirm: ({ entries }) => ({
    entries: entries.map(({ id, ...entry }: Fields) => ({
      duplicate: false,
      ...entry,
      id: handles([{ shard: 0, number: 0, ...id, lease: 0 }]).slice(0, 10),
    })),
  }),
  deliver: ({ sub, deliveries }) => ({
    sub,
    deliveries: deliveries.map(({ handle, attempt, suspect, more, payload }: Fields) => ({
      ...live({ ...more, payload }).content,
      exchange: more?.exchange ?? "",
      handle: handles([handle]),
      attempt,
      suspect,
    })),
  }),
  item: () => ({ type: "unknown" }),
  live,
  "live-with-more": (it) => ({ type: "live", ...live(it) }),
  ok: ({ req, count, fields }) => ({ req, count, rest: toBytes(fields) }),
  ping: () => ({}),
  pong: ({ req }) => ({ req }),
  refused: ({ req, index, count, closes, number, name, retry, sentence }) => {
    const error = [number, name, retry, sentence];
    return { req, index, count, closes: closes !== "nothing", error };
  },
  return: ({ req, index, reason }) => ({ req, index, reason }),
  unblocked: () => ({}),
};

function comparable(reply: Reply): object {
  if (reply.type === "refused") {
    const { number, code, retry, message } = reply.error;
    return { ...reply, error: [number, code, retry, message] };
  }
  if (reply.type !== "deliver") return reply;
  const deliveries = reply.deliveries.map(({ source, handle, ...rest }) => {
    return { ...rest, handle: source.slice(handle, handle + 18) };
  });
  return { ...reply, deliveries };
}

test("server frames match the vectors, wherever the stream is split", () => {
  const cases = Object.entries(REPLIES).flatMap(([type, expect]) =>
    vectors(`server-${type}`).map((it) => ({ ...it, expected: { type, ...expect(it.fields) } })),
  );
  const stream = unhex(cases.map((it) => it.bytes).join(""));
  for (const size of [1, 2, 3, 5, 7, 64, stream.length]) {
    const replies: object[] = [];
    const parser = new ReplyParser((reply) => replies.push(comparable(reply)));
    for (let at = 0; at < stream.length; at += size) parser.push(stream.slice(at, at + size));
    assert.deepEqual(
      replies,
      Array.from(cases, (it) => it.expected),
    );
  }
});

test("an oversized or truncated frame is an error", () => {
  assert.throws(() => new ReplyParser(() => {}).push(unhex("82ffffffff")), /exceeds the limit/);
  assert.throws(() => new ReplyParser(() => {}).push(unhex("80000000020000")), /truncated/);
});

test("message IDs are Crockford base32 of all 80 bits", () => {
  assert.equal(formatId(unhex("00000000000100000021"), 0), "4000011");
  assert.equal(formatId(unhex("0000000000ffffffffff"), 0, 1), "100000000");
  assert.equal(formatId(unhex("ffffffffffffffffffff"), 0), "z".repeat(16));
});

test("messages convert between the three serializations", () => {
  for (const it of JSON.parse(readFileSync(new URL("envelopes.json", directory), "utf8"))) {
    const inputs = { json: it.json, msgpack: unhex(it.msgpack), binary: unhex(it.binary) };
    for (const format of ["json", "msgpack", "binary"] as const) {
      const message = Message.decode(inputs[format], format);
      const what = `${it.name}, from ${format}`;
      assert.equal(Buffer.from(message.encode("json")).toString(), it.json, what);
      assert.equal(hex(message.encode("msgpack")), it.msgpack, what);
      assert.equal(hex(message.encode("binary")), it.binary, what);
    }
  }
});
