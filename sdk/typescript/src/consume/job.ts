import type { CompleteOptions } from "../jobs/results.js";
import { type Duration, toMs } from "../time.js";
import { formatId } from "../wire/id.js";
import type { Lease } from "./leases.js";
import { ReceivedMessage } from "./received.js";

export type Complete = (job: Job, data: unknown, options: CompleteOptions) => Promise<void>;

/** A message that a worker's handler receives. */
export class Job<T = unknown> extends ReceivedMessage<T> {
  /** The number of this attempt, starting at 1. A snooze does not increase it. */
  readonly attempt: number;
  /** True after an earlier attempt, or if there may have been one before a broker crash. */
  readonly redelivered: boolean;
  /** @internal */
  readonly lease: Lease;
  readonly #complete: Complete;

  /** @internal */
  constructor(lease: Lease, complete: Complete) {
    const { delivery } = lease;
    super(delivery, lease.origin);
    this.attempt = delivery.attempt;
    this.redelivered = delivery.attempt > 1 || delivery.suspect;
    this.lease = lease;
    this.#complete = complete;
  }

  /** The message ID, which is the same for every attempt. */
  get id(): string {
    return formatId(this.lease.delivery.source, this.lease.delivery.handle);
  }

  /** The queue, which is `TOPIC/NAME` for a durable subscriber. A temporary one has no name. */
  get queue(): string | undefined {
    return this.lease.origin.queue;
  }

  /**
   * Aborts if the lease is lost, the handler exceeds `timeout`, or a shutdown exceeds `grace`. The
   * reason is a `LeaseLostError`, a `TimeoutError` or a `ClosedError`, respectively. A job that is
   * canceled aborts with a `LeaseLostError` too.
   */
  get signal(): AbortSignal {
    return this.lease.signal;
  }

  /** Like `client.publish`. In browsers too, it continues the trace and precedes the job's ack. */
  override get publish(): ReceivedMessage["publish"] {
    const publish = super.publish;
    return (to, data, options) => this.lease.outputs.during(() => publish(to, data, options));
  }

  /**
   * Acks the job and stores a result of at most 1 MiB for `client.result`, in one transaction. The
   * handler's own outcome then no longer affects the message. The result is published to the queue
   * `QUEUE/results`, which is created with a message TTL of 24 hours if it is missing.
   */
  get complete(): (data: unknown, options?: CompleteOptions) => Promise<void> {
    return (data, options = {}) => this.#complete(this, data, options);
  }
}

/** Returning acks the job. Throwing retries it, unless the error is a `Reject`. */
export type Handler<T = unknown> = (job: Job<T>) => unknown;

/** Throw this from a handler to dead-letter the message without further attempts. */
export class Reject extends Error {
  override readonly name = "Reject";
}

/** Throw this from a handler to get the message again later. It is not a failed attempt. */
export class Snooze extends Error {
  override readonly name = "Snooze";
  readonly ms: number;

  constructor(duration: Duration) {
    const ms = toMs("the snooze duration", duration, 0, 2 ** 41);
    super(`snoozed for ${ms} ms`);
    this.ms = ms;
  }
}
