import { ConfigError } from "../errors.js";
import { type Duration, toCount, toMs } from "../time.js";
import { type Reader, setField, textOrBytes, type Writer } from "./bytes.js";

/** A header value. Integers beyond `Number.MAX_SAFE_INTEGER` are `bigint`. */
export type HeaderValue = null | boolean | number | bigint | string | Uint8Array | Date;

/** The properties of a message. Byte fields are received as strings if they are valid UTF-8. */
export interface Properties {
  contentType?: string | undefined;
  contentEncoding?: string | undefined;
  /** Up to 256 headers. Those whose value is `undefined` are omitted. */
  headers?: Record<string, HeaderValue | undefined> | undefined;
  correlationId?: string | Uint8Array | undefined;
  replyTo?: string | undefined;
  timestamp?: Date | undefined;
  appId?: string | undefined;
  /** The user who published the message. Only the broker sets it. */
  userId?: string | undefined;
  /** The message expires after this time. */
  ttl?: Duration | undefined;
  /** From 0 (the default) to 255. Higher is first, up to the queue's `maxPriority` (31). */
  priority?: number | undefined;
  /** Messages with the same ordering key are handled one at a time, in order. */
  ordering?: string | Uint8Array | undefined;
  /** The message is not delivered until this much time has passed. */
  delay?: Duration | undefined;
  /** The message is not delivered before this time. */
  deliverAt?: Date | undefined;
  /** The broker discards the message if it has recently seen this key, so a resend is safe. */
  dedup?: string | Uint8Array | undefined;
}

/** A dedup or ordering key. A number is sent as its decimal string. */
export type Key = string | number | bigint | Uint8Array;

/** The properties of a message to send, whose keys can also be numbers. */
export interface OutgoingProperties extends Omit<Properties, "ordering" | "dedup"> {
  /** Messages with the same ordering key are handled one at a time, in order. */
  ordering?: Key | undefined;
  /** The broker discards the message if it has recently seen this key, so a resend is safe. */
  dedup?: Key | undefined;
}

export const PROPERTY_NAMES: Record<keyof Properties, true> = {
  contentType: true,
  contentEncoding: true,
  headers: true,
  correlationId: true,
  replyTo: true,
  timestamp: true,
  appId: true,
  userId: true,
  ttl: true,
  priority: true,
  ordering: true,
  delay: true,
  deliverAt: true,
  dedup: true,
};

const Tag = {
  contentType: 1,
  contentEncoding: 2,
  header: 3,
  correlationId: 4,
  replyTo: 5,
  timestamp: 6,
  appId: 7,
  userId: 8,
  ttl: 9,
  priority: 10,
  ordering: 11,
  delay: 12,
  deliverAt: 13,
  dedup: 14,
} as const;

const Type = { null: 0, boolean: 1, integer: 2, float: 3, text: 4, bytes: 5, time: 6 } as const;

const HEADERS_MAX = 256;
/** The broker's limit for `ttl` and `delay`. */
const DURATION_MAX = 2 ** 42;

/**
 * Writes the headers and then the other properties in tag order. Values are checked here, because
 * one invalid message makes the broker reject its whole frame.
 */
export function writeProperties(
  out: Writer,
  from: OutgoingProperties,
  type = from.contentType,
): void {
  if (from.headers !== undefined) writeHeaders(out, from.headers);
  writeText(out, "contentType", type);
  writeText(out, "contentEncoding", from.contentEncoding);
  writeBytes(out, "correlationId", from.correlationId);
  writeText(out, "replyTo", from.replyTo);
  if (from.timestamp !== undefined) write64(out, Tag.timestamp, epoch("timestamp", from.timestamp));
  writeText(out, "appId", from.appId);
  writeText(out, "userId", from.userId);
  if (from.ttl !== undefined) write64(out, Tag.ttl, toMs("ttl", from.ttl, 1, DURATION_MAX));
  if (from.priority !== undefined) {
    out.u8(Tag.priority).u32(1);
    out.u8(toCount("priority", from.priority, 0, 255));
  }
  writeKey(out, "ordering", from.ordering);
  if (from.delay !== undefined) write64(out, Tag.delay, toMs("delay", from.delay, 0, DURATION_MAX));
  if (from.deliverAt !== undefined) write64(out, Tag.deliverAt, epoch("deliverAt", from.deliverAt));
  writeKey(out, "dedup", from.dedup);
}

function writeText(out: Writer, name: keyof typeof Tag, value: string | undefined): void {
  if (value === undefined) return;
  if (typeof value !== "string") throw new ConfigError(`${name} must be a string`);
  out.u8(Tag[name]).sized(4, value);
}

function writeBytes(out: Writer, name: keyof typeof Tag, value: unknown): void {
  if (value === undefined) return;
  if (typeof value !== "string" && !(value instanceof Uint8Array)) {
    throw new ConfigError(`${name} must be a string or a Uint8Array`);
  }
  out.u8(Tag[name]).sized(4, value);
}

function writeKey(out: Writer, name: "ordering" | "dedup", key: Key | undefined): void {
  if (key === undefined) return;
  if (typeof key === "string" || key instanceof Uint8Array) {
    out.u8(Tag[name]).sized(4, key);
  } else if (typeof key === "bigint" || Number.isSafeInteger(key)) {
    out.u8(Tag[name]).sized(4, String(key));
  } else {
    // Different IDs can round to the same large number, and dedup would then discard a message.
    throw new ConfigError(`${name} must be a string, a safe integer, a bigint or a Uint8Array`);
  }
}

function write64(out: Writer, tag: number, value: number): void {
  out.u8(tag).u32(8).int64(value);
}

function epoch(name: string, date: Date): number {
  if (date instanceof Date && date.getTime() >= 0) return date.getTime();
  throw new ConfigError(`${name} must be a valid Date in 1970 or later`);
}

function writeHeaders(out: Writer, headers: NonNullable<Properties["headers"]>): void {
  let count = 0;
  for (const [name, value] of Object.entries(headers)) {
    if (value === undefined) continue;
    if (name === "") throw new ConfigError("a header name must not be empty");
    if (++count > HEADERS_MAX) throw new ConfigError(`use at most ${HEADERS_MAX} headers`);
    const mark = out.u8(Tag.header).open(4);
    writeHeaderValue(out.sized(2, name), name, value);
    out.close(4, mark);
  }
}

function writeHeaderValue(out: Writer, name: string, value: HeaderValue): Writer {
  if (value === null) return out.u8(Type.null);
  if (typeof value === "string") return out.u8(Type.text).raw(value);
  if (typeof value === "boolean") return out.u8(Type.boolean).u8(Number(value));
  if (typeof value === "number") {
    if (Number.isSafeInteger(value)) return out.u8(Type.integer).int64(value);
    return out.u8(Type.float).f64(value);
  }
  if (typeof value === "bigint" && BigInt.asIntN(64, value) === value) {
    return out.u8(Type.integer).int64(value);
  }
  if (value instanceof Uint8Array) return out.u8(Type.bytes).raw(value);
  if (value instanceof Date) return out.u8(Type.time).int64(epoch(`header "${name}"`, value));
  throw new ConfigError(
    `header "${name}" must be a string, number, 64-bit bigint, boolean, null, Uint8Array or Date`,
  );
}

/** Reads properties, and skips unknown tags. A repeated header keeps its last value. */
export function readProperties(reader: Reader): Properties {
  const into: Properties = {};
  while (reader.remaining > 0) {
    const tag = reader.u8();
    readProperty(tag, reader.section(reader.u32()), into);
  }
  return into;
}

function readProperty(tag: number, value: Reader, into: Properties): void {
  if (tag === Tag.contentType) into.contentType = value.text();
  else if (tag === Tag.header) readHeader(value, into);
  else if (tag === Tag.contentEncoding) into.contentEncoding = value.text();
  else if (tag === Tag.correlationId) into.correlationId = textOrBytes(value.bytes());
  else if (tag === Tag.replyTo) into.replyTo = value.text();
  else if (tag === Tag.timestamp) into.timestamp = new Date(value.u64());
  else if (tag === Tag.appId) into.appId = value.text();
  else if (tag === Tag.userId) into.userId = value.text();
  else if (tag === Tag.ttl) into.ttl = value.u64();
  else if (tag === Tag.priority) into.priority = value.u8();
  else if (tag === Tag.ordering) into.ordering = textOrBytes(value.bytes());
  else if (tag === Tag.delay) into.delay = value.u64();
  else if (tag === Tag.deliverAt) into.deliverAt = new Date(value.u64());
  else if (tag === Tag.dedup) into.dedup = textOrBytes(value.bytes());
}

function readHeader(reader: Reader, into: Properties): void {
  const name = reader.text(reader.u16());
  into.headers ??= {};
  setField(into.headers, name, readHeaderValue(reader));
}

function readHeaderValue(reader: Reader): HeaderValue {
  switch (reader.u8()) {
    case Type.null:
      return null;
    case Type.boolean:
      return reader.u8() !== 0;
    case Type.integer:
      return reader.int64(true);
    case Type.float:
      return reader.f64();
    case Type.text:
      return reader.text();
    case Type.time:
      return new Date(reader.u64());
    default:
      return reader.bytes();
  }
}
