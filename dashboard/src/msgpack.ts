/**
 * Formats MessagePack as text that resembles JSON. It writes the text while it reads and builds no
 * objects, so 64-bit integers stay exact, any key is safe, and the start of a body can be shown.
 */

/** The text ends at an array or a map that is nested more deeply than this. */
const DEPTH_MAX = 32;
/** The number of bytes that are shown of a binary value or an extension. */
const BINARY_MAX = 64;
const TIMESTAMP = -1;

export interface Unpacked {
  text: string;
  /** True if the text ends early, at the size limit or the depth limit. */
  isLimited: boolean;
}

/** Returns true for `application/msgpack`, its `x-` and `vnd.` forms, and `+msgpack` types. */
export function isMessagePack(contentType: string | null | undefined): boolean {
  return /^[^;]*[/+](x-|vnd\.)?msgpack\s*(;|$)/i.test(contentType ?? "");
}

/**
 * Returns up to `lengthMax` characters, or null unless the bytes are exactly one value. If `isCut`
 * is set, they only need to be the start of one.
 */
export function unpack(bytes: Uint8Array, isCut: boolean, lengthMax: number): Unpacked | null {
  const printer = new Printer(bytes, lengthMax);
  try {
    printer.value(0);
    return printer.remaining > 0 ? null : { text: printer.text, isLimited: false };
  } catch (stop) {
    if (!(stop instanceof Stop)) throw stop;
    const isLimited = stop.why === "limit";
    return isLimited || (isCut && stop.why === "end")
      ? { text: `${printer.text.slice(0, lengthMax)}…`, isLimited }
      : null;
  }
}

class Stop extends Error {
  constructor(readonly why: "end" | "limit" | "invalid") {
    super(why);
  }
}

class Printer {
  text = "";
  private at = 0;

  constructor(
    private readonly bytes: Uint8Array,
    private readonly lengthMax: number,
  ) {}

  get remaining(): number {
    return this.bytes.length - this.at;
  }

  value(depth: number): void {
    const code = this.size(1);
    if (code >= 0x80 && code <= 0x8f) this.items("{}", code - 0x80, depth);
    else if (code >= 0x90 && code <= 0x9f) this.items("[]", code - 0x90, depth);
    else if (code >= 0xa0 && code <= 0xbf) this.string(code - 0xa0);
    else if (code >= 0xd9 && code <= 0xdb) this.string(this.size(1 << (code - 0xd9)));
    else if (code === 0xdc || code === 0xdd) this.items("[]", this.size(2 << (code - 0xdc)), depth);
    else if (code === 0xde || code === 0xdf) this.items("{}", this.size(2 << (code - 0xde)), depth);
    else this.write(this.scalar(code));
  }

  private scalar(code: number): string {
    if (code <= 0x7f) return String(code);
    if (code >= 0xe0) return String(code - 0x100);
    if (code === 0xc0) return "null";
    if (code === 0xc1) throw new Stop("invalid");
    if (code <= 0xc3) return String(code === 0xc3);
    if (code <= 0xc6) return `<binary${hex(this.take(this.size(1 << (code - 0xc4))))}>`;
    if (code <= 0xc9) return this.extension(this.size(1 << (code - 0xc7)));
    if (code <= 0xcb) return float(this.take(4 << (code - 0xca)));
    if (code <= 0xcf) return String(unsigned(this.take(1 << (code - 0xcc))));
    if (code <= 0xd3) return String(signed(this.take(1 << (code - 0xd0))));
    return this.extension(1 << (code - 0xd4));
  }

  private items([open, close]: "[]" | "{}", count: number, depth: number): void {
    if (depth >= DEPTH_MAX) throw new Stop("limit");
    const line = `\n${"  ".repeat(depth)}`;
    this.write(open ?? "");
    // Each item consumes at least one byte, so a false count ends with the input.
    for (let item = 0; item < count; item++) {
      this.write(`${item > 0 ? "," : ""}${line}  `);
      this.value(depth + 1);
      if (open === "[") continue;
      this.write(": ");
      this.value(depth + 1);
    }
    this.write(`${count > 0 ? line : ""}${close ?? ""}`);
  }

  private string(size: number): void {
    // A character takes at most four bytes, so a longer string reaches the limit anyway.
    const start = this.take(Math.min(size, this.remaining, 4 * this.lengthMax));
    const isCut = start.length < size;
    const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(start, { stream: isCut });
    this.write(JSON.stringify(text).slice(0, isCut ? -1 : undefined));
    if (isCut) throw new Stop("end");
  }

  private extension(size: number): string {
    const type = Number(signed(this.take(1)));
    const data = this.take(size);
    const time = type === TIMESTAMP && timestamp(data);
    return time ? `<timestamp ${time}>` : `<extension ${type}:${hex(data)}>`;
  }

  private size(width: number): number {
    return Number(unsigned(this.take(width)));
  }

  private take(size: number): Uint8Array {
    if (size > this.remaining) throw new Stop("end");
    this.at += size;
    return this.bytes.subarray(this.at - size, this.at);
  }

  private write(text: string): void {
    this.text += text;
    if (this.text.length > this.lengthMax) throw new Stop("limit");
  }
}

function unsigned(bytes: Uint8Array): bigint {
  return bytes.reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n);
}

function signed(bytes: Uint8Array): bigint {
  return BigInt.asIntN(8 * bytes.length, unsigned(bytes));
}

function float(bytes: Uint8Array): string {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  if (bytes.length === 8) return String(view.getFloat64(0));
  // Print 0.1 rather than 0.10000000149011612. Nine digits identify any 32-bit float.
  const value = view.getFloat32(0);
  const rounded = [6, 7, 8, 9].map((digits) => Number(value.toPrecision(digits)));
  return String(rounded.find((one) => Math.fround(one) === value) ?? value);
}

function hex(bytes: Uint8Array): string {
  const start = bytes.subarray(0, BINARY_MAX);
  const shown = Array.from(start, (byte) => ` ${byte.toString(16).padStart(2, "0")}`).join("");
  return start.length < bytes.length ? `${shown} … (${bytes.length} bytes)` : shown;
}

/** Returns the time in UTC, or null if it is malformed or out of the range of a `Date`. */
function timestamp(data: Uint8Array): string | null {
  if (![4, 8, 12].includes(data.length)) return null;
  const all = unsigned(data);
  const [seconds, nanos] = data.length === 12
    ? [BigInt.asIntN(64, all), all >> 64n]
    : [BigInt.asUintN(34, all), all >> 34n];
  const date = new Date(Number(seconds) * 1000);
  if (Number.isNaN(date.getTime()) || nanos > 999_999_999n) return null;
  const fraction = `.${String(nanos).padStart(9, "0")}`.replace(/\.?0*$/, "");
  return date.toISOString().replace(".000", fraction);
}
