import { DecodeError } from "../errors.js";

const encoder = new TextEncoder();
const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const lossy = new TextDecoder("utf-8", { ignoreBOM: true });
const float = new DataView(new ArrayBuffer(8));

export const EMPTY: Uint8Array = new Uint8Array(0);
const U32 = 2 ** 32;
/** Up to this length, a loop is faster than a call into the runtime. */
const SHORT = 32;

export function toUtf8(text: string): Uint8Array {
  return encoder.encode(text);
}

/** Decodes UTF-8, and throws if it is invalid. */
export function fromUtf8(bytes: Uint8Array): string {
  return strict.decode(bytes);
}

/** Returns bytes as a string if they are valid UTF-8, and otherwise unchanged. */
export function textOrBytes(bytes: Uint8Array): string | Uint8Array {
  try {
    return strict.decode(bytes);
  } catch {
    return bytes;
  }
}

/** Encodes at most `max` bytes of a text without splitting a character. */
export function truncatedUtf8(text: string, max: number): Uint8Array {
  const bytes = new Uint8Array(max);
  return bytes.subarray(0, encoder.encodeInto(text, bytes).written);
}

/**
 * Writes big-endian fields. Bytes returned by `take` are never overwritten, so many small records
 * can share one allocation.
 */
export class Writer {
  readonly #chunk: number;
  #buffer = EMPTY;
  #start = 0;
  #end = 0;

  constructor(chunk = 256) {
    this.#chunk = chunk;
  }

  /** The number of bytes written since the last `take`. */
  get length(): number {
    return this.#end - this.#start;
  }

  take(): Uint8Array {
    const bytes = this.#buffer.subarray(this.#start, this.#end);
    this.#start = this.#end;
    if (this.#buffer.length > this.#chunk * 8) {
      this.#buffer = EMPTY;
      this.#start = this.#end = 0;
    }
    return bytes;
  }

  /** Discards everything after the first `length` bytes. */
  truncate(length: number): void {
    this.#end = this.#start + length;
  }

  u8(value: number): this {
    this.#reserve(1)[this.#end++] = value;
    return this;
  }

  u16(value: number): this {
    const buffer = this.#reserve(2);
    buffer[this.#end++] = value >>> 8;
    buffer[this.#end++] = value;
    return this;
  }

  u32(value: number): this {
    this.#reserve(4);
    this.#end += 4;
    this.#set(this.#end, 4, value);
    return this;
  }

  /** Writes a signed or unsigned 64-bit integer. */
  int64(value: number | bigint): this {
    if (typeof value === "number") return this.u32(Math.floor(value / U32)).u32(value >>> 0);
    return this.u32(Number(BigInt.asUintN(32, value >> 32n))).u32(Number(value & 0xffffffffn));
  }

  f64(value: number): this {
    float.setFloat64(0, value);
    return this.u32(float.getUint32(0)).u32(float.getUint32(4));
  }

  /** Writes bytes, or a string as UTF-8, without a length. */
  raw(value: Uint8Array | string): this {
    if (typeof value === "string") return this.#text(value);
    this.#reserve(value.length).set(value, this.#end);
    this.#end += value.length;
    return this;
  }

  /** Copies a few bytes from the middle of an array. */
  copy(source: Uint8Array, offset: number, length: number): this {
    const buffer = this.#reserve(length);
    for (let i = 0; i < length; i++) buffer[this.#end + i] = source[offset + i] as number;
    this.#end += length;
    return this;
  }

  /** Writes a value after its length, which takes `width` bytes. */
  sized(width: 1 | 2 | 4, value: Uint8Array | string): this {
    const mark = this.open(width);
    this.raw(value).close(width, mark);
    return this;
  }

  /** Reserves a length field. Pass the result to `close` after writing the value. */
  open(width: 1 | 2 | 4): number {
    this.#reserve(width);
    this.#end += width;
    return this.length;
  }

  /** Fills in a length field, and returns the length. The caller checks that it fits. */
  close(width: 1 | 2 | 4, mark: number): number {
    const length = this.length - mark;
    this.#set(this.#start + mark, width, length);
    return length;
  }

  #set(end: number, width: number, value: number): void {
    for (let i = 0; i < width; i++) this.#buffer[end - 1 - i] = value >>> (8 * i);
  }

  #text(text: string): this {
    if (text.length > 4096) return this.raw(encoder.encode(text));
    const buffer = this.#reserve(text.length * 3);
    if (text.length <= SHORT) {
      let i = 0;
      for (; i < text.length && text.charCodeAt(i) < 0x80; i++) {
        buffer[this.#end + i] = text.charCodeAt(i);
      }
      if (i === text.length) {
        this.#end += i;
        return this;
      }
    }
    this.#end += encoder.encodeInto(text, buffer.subarray(this.#end)).written;
    return this;
  }

  #reserve(size: number): Uint8Array {
    if (this.#end + size > this.#buffer.length) {
      const used = this.length;
      const buffer = new Uint8Array(Math.max(this.#chunk, used * 2 + size));
      buffer.set(this.#buffer.subarray(this.#start, this.#end));
      this.#buffer = buffer;
      this.#start = 0;
      this.#end = used;
    }
    return this.#buffer;
  }
}

/** Reads big-endian fields, and throws a `DecodeError` at the end of its range. */
export class Reader {
  readonly source: Uint8Array;
  readonly #end: number;
  #offset: number;

  constructor(source: Uint8Array, offset = 0, end = source.length) {
    this.source = source;
    this.#offset = offset;
    this.#end = end;
  }

  get remaining(): number {
    return this.#end - this.#offset;
  }

  /** Skips bytes, and returns their offset in `source`. */
  skip(length: number): number {
    if (length > this.remaining) throw new DecodeError("the data is truncated");
    this.#offset += length;
    return this.#offset - length;
  }

  u8(): number {
    return this.source[this.skip(1)] as number;
  }

  u16(): number {
    return (this.u8() << 8) | this.u8();
  }

  u32(): number {
    return u32At(this.source, this.skip(4));
  }

  /** Reads an unsigned 64-bit integer, which is rounded if it exceeds 2^53. */
  u64(): number {
    return this.u32() * U32 + this.u32();
  }

  /** Reads a 64-bit integer, as a `bigint` if a number cannot hold it exactly. */
  int64(signed: boolean): number | bigint {
    const high = signed ? this.u32() | 0 : this.u32();
    const low = this.u32();
    const value = high * U32 + low;
    return Number.isSafeInteger(value) ? value : (BigInt(high) << 32n) + BigInt(low);
  }

  f32(): number {
    float.setUint32(0, this.u32());
    return float.getFloat32(0);
  }

  f64(): number {
    float.setUint32(0, this.u32());
    float.setUint32(4, this.u32());
    return float.getFloat64(0);
  }

  /** Returns a view of the next bytes, or of all remaining bytes. */
  bytes(length = this.remaining): Uint8Array {
    const offset = this.skip(length);
    return this.source.subarray(offset, offset + length);
  }

  /** Reads UTF-8, replacing invalid sequences. */
  text(length = this.remaining): string {
    return length === 0 ? "" : lossy.decode(this.bytes(length));
  }

  /** Returns a reader for the next bytes. */
  section(length: number): Reader {
    const offset = this.skip(length);
    return new Reader(this.source, offset, offset + length);
  }
}

export function u32At(bytes: Uint8Array, offset: number): number {
  const high = ((bytes[offset] as number) << 8) | (bytes[offset + 1] as number);
  return high * 0x10000 + (((bytes[offset + 2] as number) << 8) | (bytes[offset + 3] as number));
}

/** Sets a field whose name came from the network. Assigning `__proto__` would not create one. */
export function setField<T>(object: Record<string, T>, name: string, value: T): void {
  if (name !== "__proto__") object[name] = value;
  else Object.defineProperty(object, name, { value, enumerable: true, writable: true });
}
