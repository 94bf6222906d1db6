import { monotonicMs } from "../clock.js";
import { BrokerError } from "../errors.js";
import type { Connection } from "../net/connection.js";
import { backoff, Deferred } from "../time.js";
import { Writer } from "../wire/bytes.js";
import { formatId, HANDLE_BYTES, ID_BYTES } from "../wire/id.js";
import type { Delivery } from "../wire/replies.js";
import { BATCH_MAX, type Settlement, settle, Verdict } from "../wire/requests.js";
import type { Origin } from "./origin.js";
import { Outputs } from "./outputs.js";

const RETRY_FIRST_MS = 1000;
const RETRY_MAX_MS = 300_000;

/** Returns a message to its queue without a failed attempt. */
export const GIVE_BACK: Settlement = { verdict: Verdict.snooze, ms: 0 };

/** Delays a job that the broker has kept from finishing, without a failed attempt. */
export const POSTPONE: Settlement = { verdict: Verdict.snooze, ms: 5000 };

export function nack(attempt: number, failure: Pick<Settlement, "reason" | "details">): Settlement {
  const ms = backoff(attempt, RETRY_FIRST_MS, RETRY_MAX_MS);
  const { reason, details } = failure;
  return { verdict: Verdict.nack, ms, reason, details, fallback: true };
}

/** Identifies a job. A message has the same ID in every queue that it was routed to. */
export function keyOf(sub: number, handles: Uint8Array, offset: number): string {
  return `${sub} ${formatId(handles, offset)}`;
}

/** A worker's hold on one message. A redelivery replaces its delivery and its connection. */
export class Lease {
  delivery: Delivery;
  connection: Connection;
  readonly origin: Origin;
  readonly sub: number;
  readonly outputs: Outputs;
  /** Set after the connection is lost. It resolves at the redelivery or the cancellation. */
  detached: Deferred | undefined;
  /** The handler was told to stop, so its result does not count. */
  isCancelled = false;
  /** When the broker's deadline was last moved, as far as the worker knows. */
  renewedAt: number;
  /** When the handler started. */
  startedAt = 0;
  /** The delivery was acked, nacked, rejected or lost. */
  isOver = false;
  /**
   * The job was canceled or its lease has expired, so the broker rejects the handle. The worker
   * still extends and releases it, because a canceled job holds its ordering key until then.
   */
  isStale = false;
  isCommitting = false;
  /** A transaction has acked the delivery. */
  isCommitted = false;
  /** A transaction that acks the delivery has ended with an unknown outcome. */
  isInDoubt = false;
  /** That transaction came from `job.complete`. */
  mayHaveResult = false;
  /** The call of `job.complete` that is in progress. */
  completion: Promise<void> | undefined;
  // A controller costs more than handling a small message, so it is created on demand.
  #controller: AbortController | undefined;

  constructor(
    delivery: Delivery,
    sub: number,
    origin: Origin,
    connection: Connection,
    now: number,
  ) {
    this.delivery = delivery;
    this.sub = sub;
    this.origin = origin;
    this.outputs = new Outputs(origin);
    this.connection = connection;
    this.renewedAt = now;
  }

  get key(): string {
    return keyOf(this.sub, this.delivery.source, this.delivery.handle);
  }

  get handle(): Uint8Array {
    return this.delivery.source.subarray(this.delivery.handle, this.delivery.handle + HANDLE_BYTES);
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    return this.#controller.signal;
  }

  /** Compares the keys without formatting them. */
  isJob(sub: number, source: Uint8Array, offset: number): boolean {
    for (let at = ID_BYTES - 1; at >= 0; at--) {
      if (source[offset + at] !== this.delivery.source[this.delivery.handle + at]) return false;
    }
    return sub === this.sub;
  }

  detach(now: number): void {
    // A stale handle has no outcome that a redelivery could use.
    this.isOver ||= this.isStale;
    if (this.isOver || this.detached) return;
    this.detached = new Deferred();
    this.renewedAt = now;
  }

  attach({ delivery, connection, renewedAt }: Lease): void {
    this.delivery = delivery;
    this.connection = connection;
    this.renewedAt = renewedAt;
    this.isOver = this.isStale = false;
    this.detached?.resolve();
    this.detached = undefined;
  }

  /** Ends the lease, and tells the handler to stop. */
  cancel(reason: Error): void {
    this.isOver = true;
    this.abort(reason);
  }

  /** Tells the handler to stop. */
  abort(reason: Error): void {
    this.isCancelled = true;
    this.detached?.resolve();
    this.#controller ??= new AbortController();
    this.#controller.abort(reason);
  }

  /** Nacks, rejects or snoozes the delivery. */
  settle(how: Settlement): void {
    if (this.isOver) return;
    this.isOver = true;
    const { connection, handle, delivery } = this;
    const sent = connection.features.includes("details") ? how : { ...how, details: undefined };
    const send = (settlement: Settlement) => {
      if (this.isInDoubt || this.isStale) {
        // The broker rejects this if it is stale or the commit was applied. That needs no warning.
        const ignore = () => {};
        connection.call((out, req) => settle(out, req, settlement, handle), ignore).catch(ignore);
        return;
      }
      settle(connection.out, 0, settlement, handle);
      connection.flushSoon();
    };
    if (!how.keep) {
      send(sent);
      return;
    }
    // An older broker does not know the flag, and a plain reject could discard the message.
    connection
      .call((out, req) => settle(out, req, sent, handle))
      .catch((error) => {
        if (error instanceof BrokerError) send(nack(delivery.attempt, sent));
      });
  }
}

/** Extends leases of one connection. `onLost` receives those that the broker no longer knows. */
export async function extend(leases: Lease[], ms: number, onLost: (lease: Lease) => void) {
  const now = monotonicMs();
  const replies: Promise<unknown>[] = [];
  for (let start = 0; start < leases.length; start += BATCH_MAX) {
    const batch = leases.slice(start, start + BATCH_MAX);
    const handles = new Writer(batch.length * HANDLE_BYTES);
    for (const lease of batch) {
      lease.renewedAt = now;
      handles.raw(lease.handle);
    }
    const { connection } = batch[0] as Lease;
    const deliveries = batch.map(({ delivery }) => delivery);
    const reply = connection.call(
      (out, req) => settle(out, req, { verdict: Verdict.extend, ms }, handles.take()),
      (index) =>
        batch[index] && batch[index].delivery === deliveries[index] && onLost(batch[index]),
    );
    replies.push(reply);
    // A handler may block the event loop before a deferred write would happen.
    connection.flush();
  }
  await Promise.allSettled(replies);
}
