import type { Connection } from "../net/connection.js";
import { Writer } from "../wire/bytes.js";
import { HANDLE_BYTES } from "../wire/id.js";
import type { Delivery } from "../wire/replies.js";
import { BATCH_MAX, type Settlement, settle, Verdict } from "../wire/requests.js";
import type { Origin } from "./origin.js";

/** A worker's hold on one delivery. */
export class Lease {
  readonly delivery: Delivery;
  readonly origin: Origin;
  readonly connection: Connection;
  /** When the broker's deadline was last moved, as far as the worker knows. */
  renewedAt: number;
  /** When the handler started. */
  startedAt = 0;
  /** The delivery was acked, nacked, rejected or lost. */
  isOver = false;
  isCommitting = false;
  // A controller costs more than handling a small message, so it is created on demand.
  #controller: AbortController | undefined;

  constructor(delivery: Delivery, origin: Origin, connection: Connection, now: number) {
    this.delivery = delivery;
    this.origin = origin;
    this.connection = connection;
    this.renewedAt = now;
  }

  get handle(): Uint8Array {
    return this.delivery.source.subarray(this.delivery.handle, this.delivery.handle + HANDLE_BYTES);
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    return this.#controller.signal;
  }

  /** Ends the lease, and tells the handler to stop. */
  cancel(reason: Error): void {
    this.isOver = true;
    this.#controller ??= new AbortController();
    this.#controller.abort(reason);
  }

  /** Nacks, rejects or snoozes the delivery. */
  settle(how: Settlement): void {
    if (this.isOver) return;
    this.isOver = true;
    settle(this.connection.out, 0, how, this.handle);
    this.connection.flushSoon();
  }
}

/** Combines the acks of one turn of the event loop into one frame. */
export class Acks {
  readonly #defer: (task: () => void) => void;
  readonly #handles = new Writer(16 * 1024);
  #connection: Connection | undefined;

  constructor(defer: (task: () => void) => void) {
    this.#defer = defer;
  }

  add(lease: Lease): void {
    if (lease.isOver) return;
    lease.isOver = true;
    if (
      this.#connection !== lease.connection ||
      this.#handles.length === BATCH_MAX * HANDLE_BYTES
    ) {
      this.flush();
      this.#connection = lease.connection;
      this.#defer(() => this.flush());
    }
    this.#handles.copy(lease.delivery.source, lease.delivery.handle, HANDLE_BYTES);
  }

  flush(): void {
    if (!this.#connection) return;
    settle(this.#connection.out, 0, { verdict: Verdict.ack }, this.#handles.take());
    this.#connection.flush();
    this.#connection = undefined;
  }
}

/** Extends leases of one connection. `onLost` receives those that the broker no longer knows. */
export async function extend(leases: Lease[], ms: number, onLost: (lease: Lease) => void) {
  const now = performance.now();
  const replies: Promise<unknown>[] = [];
  for (let start = 0; start < leases.length; start += BATCH_MAX) {
    const batch = leases.slice(start, start + BATCH_MAX);
    const handles = new Writer(batch.length * HANDLE_BYTES);
    for (const lease of batch) {
      lease.renewedAt = now;
      handles.raw(lease.handle);
    }
    const { connection } = batch[0] as Lease;
    const reply = connection.call(
      (out, req) => settle(out, req, { verdict: Verdict.extend, ms }, handles.take()),
      (index) => batch[index] && onLost(batch[index]),
    );
    replies.push(reply);
    // A handler may block the event loop before a deferred write would happen.
    connection.flush();
  }
  await Promise.allSettled(replies);
}
