/** Serializes a message's properties and payload, in the same forms as Courant's other SDKs. */

import { ConfigError, DecodeError, messageOf } from "../errors.js";
import { EMPTY, fromUtf8, Reader, textOrBytes, toUtf8, Writer } from "../wire/bytes.js";
import {
  type OutgoingProperties,
  type Properties,
  readProperties,
  writeProperties,
} from "../wire/properties.js";
import { parseJson } from "./json.js";
import { pack, unpack } from "./msgpack.js";

export type Format = "json" | "msgpack" | "binary";

export interface Envelope {
  properties: Properties;
  payload: Uint8Array;
}

type Fields = Record<string, unknown>;

/** The serialized name, property and type of each field, in the order in which it is written. */
const FIELDS = [
  ["content_type", "contentType", "plain"],
  ["content_encoding", "contentEncoding", "plain"],
  ["correlation_id", "correlationId", "bytes"],
  ["reply_to", "replyTo", "plain"],
  ["timestamp", "timestamp", "time"],
  ["app_id", "appId", "plain"],
  ["user_id", "userId", "plain"],
  ["ttl", "ttl", "plain"],
  ["priority", "priority", "plain"],
  ["ordering_key", "ordering", "bytes"],
  ["delay", "delay", "plain"],
  ["deliver_at", "deliverAt", "time"],
  ["dedup_key", "dedup", "bytes"],
] as const;

/** Validates properties, and converts them to the form in which they would be received. */
export function normalize(properties: OutgoingProperties, contentType?: string): Properties {
  const out = new Writer();
  writeProperties(out, properties, contentType);
  return readProperties(new Reader(out.take()));
}

export function encodeEnvelope({ properties, payload }: Envelope, format: Format): Uint8Array {
  checkFormat(format);
  if (format === "binary") {
    const out = new Writer();
    const mark = out.open(4);
    writeProperties(out, properties);
    out.close(4, mark);
    return out.sized(4, payload).take();
  }
  const fields = toFields(normalize(properties), payload, format === "json");
  return format === "json" ? toUtf8(stringify(fields)) : pack(fields);
}

export function decodeEnvelope(input: Uint8Array | string, format: Format): Envelope {
  checkFormat(format);
  const bytes = typeof input === "string" ? toUtf8(input) : input;
  try {
    if (format === "json") return fromFields(parseJson(fromUtf8(bytes)));
    if (format === "msgpack") return fromFields(unpack(bytes));
    const reader = new Reader(bytes);
    const properties = readProperties(reader.section(reader.u32()));
    const payload = reader.bytes(reader.u32());
    if (reader.remaining > 0) throw new Error("there are bytes after the payload");
    return { properties, payload };
  } catch (cause) {
    throw new DecodeError(`cannot decode a ${format} message: ${messageOf(cause)}`, { cause });
  }
}

function checkFormat(format: Format): void {
  if (format === "json" || format === "msgpack" || format === "binary") return;
  throw new ConfigError(`the format must be json, msgpack or binary, not ${format}`);
}

function toFields(properties: Properties, payload: Uint8Array, isJson: boolean): Fields {
  const fields: Fields = {};
  const setBytes = (name: string, value: string | Uint8Array) => {
    if (!isJson) fields[name] = typeof value === "string" ? toUtf8(value) : value;
    else if (typeof value === "string") fields[name] = value;
    else fields[`${name}_base64`] = toBase64(value);
  };
  for (const [name, property, type] of FIELDS) {
    const value = properties[property];
    if (value === undefined) continue;
    if (type === "bytes") setBytes(name, value as string | Uint8Array);
    else fields[name] = value instanceof Date ? value.getTime() : value;
  }
  if (properties.headers) {
    fields.headers = mapValues(properties.headers, (value) => wrapHeader(value, isJson));
  }
  setBytes("payload", isJson ? textOrBytes(payload) : payload);
  return fields;
}

function wrapHeader(value: unknown, isJson: boolean): unknown {
  if (value instanceof Date) return { timestamp: value.getTime() };
  return isJson && value instanceof Uint8Array ? { base64: toBase64(value) } : value;
}

/** Returns the `headers` field of the JSON format. */
export function headersToJson(headers: Fields): string {
  const wrapped = mapValues(headers, (value) => {
    if (typeof value !== "number" || Number.isFinite(value)) return wrapHeader(value, true);
    return { float: String(value).replace("Infinity", "inf") };
  });
  return stringify(wrapped);
}

/** Converts a parsed JSON or MessagePack message. */
export function fromFields(fields: unknown): Envelope {
  if (!isRecord(fields)) throw new Error("it is not an object");
  const getBytes = (name: string) => {
    const base64 = fields[`${name}_base64`];
    return typeof base64 === "string" ? fromBase64(base64) : fields[name];
  };
  const properties: Fields = {};
  for (const [name, property, type] of FIELDS) {
    const value = (type === "bytes" ? getBytes(name) : fields[name]) ?? undefined;
    properties[property] = type === "time" && typeof value === "number" ? new Date(value) : value;
  }
  const headers = fields.headers ?? {};
  if (!isRecord(headers)) throw new Error("headers is not an object");
  properties.headers = mapValues(headers, (value) => {
    if (!isRecord(value)) return value;
    if (typeof value.base64 === "string") return fromBase64(value.base64);
    if (typeof value.int64 === "string") return BigInt(value.int64);
    if (typeof value.float === "string") return Number(value.float.replace("inf", "Infinity"));
    return typeof value.timestamp === "number" ? new Date(value.timestamp) : value;
  });
  const body = getBytes("payload") ?? EMPTY;
  const payload = typeof body === "string" ? toUtf8(body) : body;
  if (!(payload instanceof Uint8Array)) throw new Error("payload is neither a string nor bytes");
  return { properties: normalize(properties), payload };
}

/** `JSON.stringify` rejects `bigint`, and writes a large float as if it were an integer. */
function stringify(value: unknown): string {
  if (typeof value === "bigint") return String(value);
  if (typeof value === "number" && isUnsafeInteger(value)) return value.toExponential();
  if (!isRecord(value)) return JSON.stringify(value);
  const pairs = Object.entries(value).map(([key, it]) => `${stringify(key)}:${stringify(it)}`);
  return `{${pairs.join(",")}}`;
}

function isUnsafeInteger(value: unknown): boolean {
  return Number.isInteger(value) && !Number.isSafeInteger(value);
}

function isRecord(value: unknown): value is Fields {
  return Object.prototype.toString.call(value) === "[object Object]";
}

function mapValues(object: Fields, convert: (value: unknown) => unknown): Fields {
  return Object.fromEntries(Object.entries(object).map(([key, value]) => [key, convert(value)]));
}

export function toBase64(bytes: Uint8Array): string {
  let binary = "";
  for (let offset = 0; offset < bytes.length; offset += 8192) {
    binary += String.fromCharCode(...bytes.subarray(offset, offset + 8192));
  }
  return btoa(binary);
}

export function fromBase64(text: string): Uint8Array {
  const binary = atob(text);
  return new Uint8Array(binary.length).map((_, i) => binary.charCodeAt(i));
}
