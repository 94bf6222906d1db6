/** Decodes the frames that the broker sends. */

import { BrokerError, DecodeError, type Retry } from "../errors.js";
import { EMPTY, Reader, u32At } from "./bytes.js";
import { HANDLE_BYTES, ID_BYTES } from "./id.js";
import { type Properties, readProperties } from "./properties.js";

/** How far a message had come when it was confirmed: synced, written to the log, or in memory. */
export type ConfirmLevel = "committed" | "written" | "memory";

export interface Confirmed {
  req: number;
  index: number;
  count: number;
  level: ConfirmLevel;
  duplicate: boolean;
  queues: number;
  id: Uint8Array;
}

export interface Refused {
  type: "refused";
  req: number;
  index: number;
  count: number;
  closes: boolean;
  error: BrokerError;
}

export interface Content {
  key: string;
  properties: Properties;
  payload: Uint8Array;
}

export interface Delivery extends Content {
  /** The handle is in `source` at `handle`. A view of its own would cost an allocation. */
  source: Uint8Array;
  handle: number;
  attempt: number;
  suspect: boolean;
  exchange: string;
}

export type Reply =
  | { type: "ok"; req: number; count: number; rest: Uint8Array }
  | { type: "confirm"; entries: Confirmed[] }
  | { type: "deliver"; sub: number; deliveries: Delivery[] }
  | { type: "live"; sub: number; content: Content }
  | { type: "cancel"; sub: number; reason: string }
  | { type: "canceled"; sub: number; id: Uint8Array }
  | { type: "return"; req: number; index: number; reason: string }
  | { type: "blocked"; reason: string }
  | { type: "pong"; req: number }
  | { type: "ping" | "unblocked" | "unknown" }
  | Refused;

const HEADER_BYTES = 5;
const BODY_MAX = 17 * 1024 * 1024;
const LEVELS: ConfirmLevel[] = ["committed", "written", "memory"];
const RETRIES: Retry[] = ["never", "changed", "later"];

/** Splits a byte stream into frames. Payloads are views of the chunks, which must not be reused. */
export class ReplyParser {
  readonly #emit: (reply: Reply) => void;
  /** A frame, or only its header, that spans several chunks. */
  #partial = EMPTY;
  #filled = 0;

  constructor(emit: (reply: Reply) => void) {
    this.#emit = emit;
  }

  push(chunk: Uint8Array): void {
    let offset = 0;
    while (offset < chunk.length) {
      if (this.#partial.length > 0) {
        offset = this.#fill(chunk, offset);
        continue;
      }
      const available = chunk.length - offset;
      const size = available < HEADER_BYTES ? HEADER_BYTES : frameSize(chunk, offset);
      if (size > available) {
        this.#partial = new Uint8Array(size);
        this.#filled = 0;
      } else {
        this.#emit(decode(chunk, offset, size));
        offset += size;
      }
    }
  }

  #fill(chunk: Uint8Array, offset: number): number {
    const frame = this.#partial;
    const piece = chunk.subarray(offset, offset + frame.length - this.#filled);
    frame.set(piece, this.#filled);
    this.#filled += piece.length;
    if (this.#filled === frame.length) {
      const size = frameSize(frame, 0);
      if (size > frame.length) {
        this.#partial = new Uint8Array(size);
        this.#partial.set(frame);
      } else {
        this.#partial = EMPTY;
        this.#emit(decode(frame, 0, size));
      }
    }
    return offset + piece.length;
  }
}

function frameSize(bytes: Uint8Array, offset: number): number {
  const length = u32At(bytes, offset + 1);
  if (length > BODY_MAX) throw new DecodeError(`a frame of ${length} bytes exceeds the limit`);
  return HEADER_BYTES + length;
}

function decode(bytes: Uint8Array, offset: number, size: number): Reply {
  const body = new Reader(bytes, offset + HEADER_BYTES, offset + size);
  switch (bytes[offset]) {
    case 0x80:
      return { type: "ok", req: body.u32(), count: body.u32(), rest: body.bytes() };
    case 0x81:
      return { type: "confirm", entries: repeated(body, readConfirmed) };
    case 0x82:
      return { type: "deliver", sub: body.u32(), deliveries: repeated(body, readDelivery) };
    case 0x83:
      return { type: "live", sub: body.u32(), content: readLive(body, false) };
    case 0x84:
      return { type: "live", sub: body.u32(), content: readLive(body, true) };
    case 0x85:
      return { type: "ping" };
    case 0x86:
      return { type: "pong", req: body.u32() };
    case 0x87:
      return { type: "cancel", sub: body.u32(), reason: body.text() };
    case 0x88:
      return { type: "return", req: body.u32(), index: body.u32(), reason: body.text(body.u8()) };
    case 0x89:
      return { type: "blocked", reason: body.text() };
    case 0x8a:
      return { type: "unblocked" };
    case 0x8c:
      return { type: "canceled", sub: body.u32(), id: body.bytes(ID_BYTES) };
    case 0x8f:
      return readRefused(body);
    default:
      return { type: "unknown" };
  }
}

function repeated<T>(body: Reader, read: (body: Reader) => T): T[] {
  const items: T[] = [];
  while (body.remaining > 0) items.push(read(body));
  return items;
}

function readConfirmed(body: Reader): Confirmed {
  const [req, index, count, level] = [body.u32(), body.u32(), body.u32(), body.u8()];
  return {
    req,
    index,
    count,
    level: LEVELS[level & 0x7f] ?? "memory",
    duplicate: level >= 0x80,
    queues: body.u32(),
    id: body.bytes(ID_BYTES),
  };
}

function readDelivery(body: Reader): Delivery {
  const flags = body.u8();
  const more = (flags & 0x01) !== 0;
  return {
    source: body.source,
    handle: body.skip(HANDLE_BYTES),
    attempt: body.u16(),
    suspect: (flags & 0x02) !== 0,
    exchange: more ? body.text(body.u8()) : "",
    key: more ? body.text(body.u8()) : "",
    properties: more ? readProperties(body.section(body.u32())) : {},
    payload: body.bytes(body.u32()),
  };
}

function readLive(body: Reader, more: boolean): Content {
  return {
    key: more ? body.text(body.u8()) : "",
    properties: more ? readProperties(body.section(body.u32())) : {},
    payload: body.bytes(),
  };
}

function readRefused(body: Reader): Refused {
  const [req, index, count, number] = [body.u32(), body.u32(), body.u32(), body.u16()];
  const closes = body.u8() !== 0;
  const retry = RETRIES[body.u8()] ?? "never";
  const code = body.text(body.u8());
  const error = new BrokerError(body.text(), number, code, retry);
  return { type: "refused", req, index, count, closes, error };
}
