/** MessagePack, including its timestamp extension. */

import { DecodeError } from "../errors.js";
import { fromUtf8, Reader, setField, toUtf8, Writer } from "../wire/bytes.js";
import { rejectOpaque } from "./opaque.js";

const DEPTH_MAX = 256;
const TIMESTAMP = 0xff;

/** Encodes what JSON can, and also `bigint`, `Uint8Array`, `Date` and `Map`. */
export function pack(value: unknown): Uint8Array {
  return write(new Writer(), value, 0).take();
}

/** Decodes one value. A map becomes an object, or a `Map` if any key is not a string. */
export function unpack(bytes: Uint8Array): unknown {
  const reader = new Reader(bytes);
  const value = read(reader, 0);
  if (reader.remaining > 0) throw new DecodeError("there are bytes after the MessagePack value");
  return value;
}

function write(out: Writer, value: unknown, depth: number): Writer {
  if (value === null || value === undefined) return out.u8(0xc0);
  switch (typeof value) {
    case "boolean":
      return out.u8(value ? 0xc3 : 0xc2);
    case "number":
      return Number.isSafeInteger(value) ? writeInteger(out, value) : out.u8(0xcb).f64(value);
    case "bigint":
      if (value < -(2n ** 63n) || value >= 2n ** 64n)
        throw new RangeError("bigint exceeds 64 bits");
      if (Number.isSafeInteger(Number(value))) return writeInteger(out, Number(value));
      return out.u8(value < 0 ? 0xd3 : 0xcf).int64(value);
    case "string": {
      const bytes = toUtf8(value);
      if (bytes.length < 32) return out.u8(0xa0 | bytes.length).raw(bytes);
      return writeBytes(out, 0xd9, bytes);
    }
    case "object":
      if (depth >= DEPTH_MAX) throw new RangeError("the value is circular or nested too deeply");
      return writeObject(out, value, depth + 1);
    default:
      throw new TypeError(`MessagePack cannot hold a ${typeof value}`);
  }
}

function writeInteger(out: Writer, value: number): Writer {
  if (value >= -32 && value < 128) return out.u8(value);
  if (value > 0) {
    if (value < 2 ** 8) return out.u8(0xcc).u8(value);
    if (value < 2 ** 16) return out.u8(0xcd).u16(value);
    return value < 2 ** 32 ? out.u8(0xce).u32(value) : out.u8(0xcf).int64(value);
  }
  if (value >= -(2 ** 7)) return out.u8(0xd0).u8(value);
  if (value >= -(2 ** 15)) return out.u8(0xd1).u16(value);
  return value >= -(2 ** 31) ? out.u8(0xd2).u32(value) : out.u8(0xd3).int64(value);
}

/** `first` is the format with an 8-bit length. The 16-bit and 32-bit formats follow it. */
function writeBytes(out: Writer, first: number, bytes: Uint8Array): Writer {
  if (bytes.length < 2 ** 8) return out.u8(first).sized(1, bytes);
  if (bytes.length < 2 ** 16) return out.u8(first + 1).sized(2, bytes);
  return out.u8(first + 2).sized(4, bytes);
}

function writeCount(out: Writer, fixed: number, wide: number, count: number): void {
  if (count < 16) out.u8(fixed | count);
  else if (count < 2 ** 16) out.u8(wide).u16(count);
  else out.u8(wide + 1).u32(count);
}

function writeObject(out: Writer, value: object, depth: number): Writer {
  if (value instanceof Uint8Array) return writeBytes(out, 0xc4, value);
  if (value instanceof ArrayBuffer) return writeBytes(out, 0xc4, new Uint8Array(value));
  if (value instanceof Date) return writeTimestamp(out, value.getTime());
  if (Array.isArray(value) || value instanceof Set) {
    writeCount(out, 0x90, 0xdc, Array.isArray(value) ? value.length : value.size);
    for (const item of value) write(out, item, depth);
    return out;
  }
  if ("toJSON" in value && typeof value.toJSON === "function") {
    return write(out, value.toJSON(), depth);
  }
  if (ArrayBuffer.isView(value)) {
    const fix = "Convert it to an array or a Uint8Array";
    throw new TypeError(`MessagePack cannot hold the ${value.constructor.name}. ${fix}.`);
  }
  if (!(value instanceof Map)) rejectOpaque(value, "MessagePack");
  const entries = value instanceof Map ? [...value] : Object.entries(value);
  const present = entries.filter(([, item]) => item !== undefined);
  writeCount(out, 0x80, 0xde, present.length);
  for (const [key, item] of present) write(write(out, key, depth), item, depth);
  return out;
}

function writeTimestamp(out: Writer, ms: number): Writer {
  if (Number.isNaN(ms)) throw new RangeError("the Date is invalid");
  const seconds = Math.floor(ms / 1000);
  const nanos = (ms - seconds * 1000) * 1e6;
  if (seconds < 0 || seconds >= 2 ** 34) {
    return out.u8(0xc7).u8(12).u8(TIMESTAMP).u32(nanos).int64(seconds);
  }
  if (nanos === 0 && seconds < 2 ** 32) return out.u8(0xd6).u8(TIMESTAMP).u32(seconds);
  out.u8(0xd7).u8(TIMESTAMP);
  return out.u32(nanos * 4 + Math.floor(seconds / 2 ** 32)).u32(seconds >>> 0);
}

function read(reader: Reader, depth: number): unknown {
  if (depth > DEPTH_MAX) throw new DecodeError("the MessagePack value is nested too deeply");
  const format = reader.u8();
  if (format < 0x80) return format;
  if (format < 0x90) return readMap(reader, format & 0x0f, depth);
  if (format < 0xa0) return readArray(reader, format & 0x0f, depth);
  if (format < 0xc0) return fromUtf8(reader.bytes(format & 0x1f));
  if (format >= 0xe0) return format - 0x100;
  if (format >= 0xde) return readMap(reader, readLength(reader, format - 0xdd), depth);
  if (format >= 0xdc) return readArray(reader, readLength(reader, format - 0xdb), depth);
  if (format >= 0xd9) return fromUtf8(reader.bytes(readLength(reader, format - 0xd9)));
  if (format >= 0xd4) return readExtension(reader, 1 << (format - 0xd4));
  if (format >= 0xca) return readNumber(reader, format);
  if (format >= 0xc7) return readExtension(reader, readLength(reader, format - 0xc7));
  if (format >= 0xc4) return reader.bytes(readLength(reader, format - 0xc4));
  if (format === 0xc1) throw new DecodeError("0xc1 is not a MessagePack format");
  return format === 0xc0 ? null : format === 0xc3;
}

/** Reads an unsigned integer of 1, 2 or 4 bytes, for a `scale` of 0, 1 or 2. */
function readLength(reader: Reader, scale: number): number {
  return scale === 0 ? reader.u8() : scale === 1 ? reader.u16() : reader.u32();
}

function readNumber(reader: Reader, format: number): number | bigint {
  if (format === 0xca) return reader.f32();
  if (format === 0xcb) return reader.f64();
  const [isSigned, scale] = [format >= 0xd0, format & 3];
  if (scale === 3) return reader.int64(isSigned);
  const unused = 32 - (8 << scale);
  const value = readLength(reader, scale);
  return isSigned ? (value << unused) >> unused : value;
}

function readArray(reader: Reader, count: number, depth: number): unknown[] {
  const items: unknown[] = [];
  for (let i = 0; i < count; i++) items.push(read(reader, depth + 1));
  return items;
}

function readMap(reader: Reader, count: number, depth: number): object {
  const object: Record<string, unknown> = {};
  let map: Map<unknown, unknown> | undefined;
  for (let i = 0; i < count; i++) {
    const key = read(reader, depth + 1);
    const value = read(reader, depth + 1);
    if (!map && typeof key === "string") {
      setField(object, key, value);
    } else {
      map ??= new Map<unknown, unknown>(Object.entries(object));
      map.set(key, value);
    }
  }
  return map ?? object;
}

function readExtension(reader: Reader, length: number): Date {
  const type = reader.u8();
  if (type !== TIMESTAMP) throw new DecodeError(`MessagePack extension ${type} is not supported`);
  if (length !== 4 && length !== 8 && length !== 12) {
    throw new DecodeError(`a MessagePack timestamp cannot have ${length} bytes`);
  }
  const first = reader.u32();
  if (length === 4) return new Date(first * 1000);
  const nanos = length === 8 ? first >>> 2 : first;
  const seconds = length === 8 ? (first & 3) * 2 ** 32 + reader.u32() : Number(reader.int64(true));
  return new Date(seconds * 1000 + Math.floor(nanos / 1e6));
}
