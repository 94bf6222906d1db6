/** Encodes the frames that a client sends. */

import type { Writer } from "./bytes.js";
import type { Target } from "./destination.js";

/** The flag of a PUBLISH that names the queue of a job. It needs the feature `output`. */
const OUTPUT = 0x20;

export const Command = {
  publish: 0x01,
  subscribe: 0x02,
  settle: 0x03,
  ping: 0x04,
  connect: 0x05,
  unsubscribe: 0x06,
  credit: 0x07,
  pong: 0x08,
  get: 0x09,
  commit: 0x0c,
  admin: 0x0e,
  quit: 0x13,
} as const;

export const PublishFlag = {
  transient: 0x01,
  mandatory: 0x02,
  written: 0x04,
  memory: 0x08,
  properties: 0x10,
} as const;

export const Verdict = { ack: 1, nack: 2, reject: 3, extend: 4, snooze: 5 } as const;

export const PAYLOAD_MAX = 16 * 1024 * 1024;
export const FRAME_MAX = PAYLOAD_MAX + 128 * 1024;
/** The maximum number of messages or handles in one frame. */
export const BATCH_MAX = 8192;

/** Writes a frame whose body is a request number and, optionally, uninterpreted bytes. */
export function request(out: Writer, command: number, req: number, rest: Uint8Array | string = "") {
  const mark = out.u8(command).open(4);
  out.u32(req).raw(rest).close(4, mark);
}

export function connect(out: Writer, req: number, json: string): void {
  request(out, Command.connect, req, `\x01${json}`);
}

export function pong(out: Writer): void {
  out.u8(Command.pong).u32(0);
}

/** Starts a PUBLISH frame. Write its messages, and then call `out.close(4, mark)`. */
export function beginPublish(
  out: Writer,
  req: number,
  flags: number,
  target: Target,
  jobQueue?: string,
): number {
  const mark = out.u8(Command.publish).open(4);
  out
    .u32(req)
    .u8(jobQueue ? flags | OUTPUT : flags)
    .raw(target.bytes);
  if (jobQueue) out.sized(1, jobQueue);
  return mark;
}

export interface Subscribe {
  sub: number;
  target: Target;
  live?: boolean;
  /** The messages are independent jobs. It needs the broker's feature `worker`. */
  worker?: boolean;
  subscriber?: string | undefined;
  prefetch?: number | undefined;
  visibility?: number;
  priority?: number | undefined;
}

export function subscribe(out: Writer, req: number, options: Subscribe): void {
  const { prefetch, priority } = options;
  let flags = options.live ? 0x02 : 0;
  if (prefetch !== undefined) flags |= 0x04;
  if (priority !== undefined) flags |= 0x08;
  if (options.worker) flags |= 0x10;
  const mark = out.u8(Command.subscribe).open(4);
  out.u32(req).u32(options.sub).u8(flags).raw(options.target.bytes);
  out.sized(1, options.subscriber ?? "");
  out.u32(prefetch ?? 0).int64(0);
  out.int64(options.visibility ?? 0);
  if (priority !== undefined) out.u32(priority);
  out.close(4, mark);
}

export function unsubscribe(out: Writer, req: number, sub: number): void {
  out.u8(Command.unsubscribe).u32(8).u32(req).u32(sub);
}

/** Fetches one ready message, which arrives with the subscription number 0. */
export function get(out: Writer, req: number, target: Target): void {
  const mark = out.u8(Command.get).open(4);
  out.u32(req).u8(0).u16(1).raw(target.bytes).close(4, mark);
}

/** Raises the prefetch limit of a subscription, or sets that of the session if `sub` is 0. */
export function credit(out: Writer, req: number, sub: number, messages: number): void {
  out.u8(Command.credit).u32(20).u32(req).u32(sub).u32(messages).int64(0);
}

export interface Settlement {
  verdict: number;
  ms?: number;
  reason?: Uint8Array | undefined;
  /** Follows the reason. It needs the broker's feature `details`. */
  details?: string | undefined;
  /** Applies `ms` only if the queue has no retry delay of its own. */
  fallback?: boolean;
  /** Asks for the reply only after the broker has synced all verdicts so far. */
  synced?: boolean;
  /** Makes a reject keep the message, even if its queue has no dead-letter destination. */
  keep?: boolean;
}

export function settle(out: Writer, req: number, how: Settlement, handles: Uint8Array): void {
  const hasText = how.reason?.length || how.details;
  const flags =
    (how.synced ? 0x01 : 0) |
    (hasText ? 0x04 : 0) |
    (how.fallback ? 0x08 : 0) |
    (how.keep ? 0x10 : 0);
  const mark = out.u8(Command.settle).open(4);
  out.u32(req).u8(how.verdict).u8(flags);
  out.int64(how.ms ?? 0);
  if (hasText) {
    const text = out.open(2);
    out
      .raw(how.reason ?? "")
      .raw(how.details ?? "")
      .close(2, text);
  }
  out.raw(handles).close(4, mark);
}
