import { generatorError, guard, isGenerator } from "../checks.js";
import { Deque } from "../deque.js";
import { asError, DecodeError, LeaseLostError, messageOf, TimeoutError } from "../errors.js";
import type { Context } from "../net/options.js";
import { type Schema, validate } from "../payload/schema.js";
import { after, backoff, Deferred, type Timer } from "../time.js";
import { traceOf } from "../tracing.js";
import { truncatedUtf8 } from "../wire/bytes.js";
import { Verdict } from "../wire/requests.js";
import { type Handler, Job, Reject, Snooze } from "./job.js";
import { Acks, extend, type Lease } from "./leases.js";

export interface RunnerOptions<T> {
  handler: Handler<T>;
  concurrency: number;
  lease: number;
  timeout: number;
  schema: Schema<T> | undefined;
  onError: ((error: Error, job: Job) => void) | undefined;
}

const REASON_MAX = 512;
const RETRY_FIRST_MS = 1000;
const RETRY_MAX_MS = 300_000;
/** After running handlers for this long, the worker lets timers and I/O have a turn. */
const SLICE_MS = 10;
const TICKS_PER_LEASE = 3;

/** Calls the handler for each delivery, keeps the leases alive, and reports the outcomes. */
export class Runner<T> {
  readonly #context: Context;
  readonly #options: RunnerOptions<T>;
  readonly #acks: Acks;
  readonly #waiting = new Deque<Lease>();
  /** The jobs whose handlers are running, oldest first. */
  readonly #running = new Map<Lease, Job<T>>();
  #isPumping = false;
  #isDraining = false;
  #sliceStart: number | undefined;
  #idle: Deferred | undefined;
  #timeoutTimer: Timer | undefined;
  #leaseTimer: Timer | undefined;
  /** The number of ticks since the oldest unanswered extension was sent. */
  #unanswered = 0;

  constructor(context: Context, options: RunnerOptions<T>) {
    this.#context = context;
    this.#options = options;
    this.#acks = new Acks(context.platform.defer);
  }

  /** Queues a delivery. Call `pump` after adding a batch. */
  add(lease: Lease): void {
    this.#waiting.push(lease);
    if (this.#leaseTimer === undefined) this.#scheduleTick();
  }

  /** Starts handlers while there are free slots. */
  pump(): void {
    if (this.#isPumping || this.#isDraining) return;
    this.#isPumping = true;
    while (this.#running.size < this.#options.concurrency && this.#waiting.length > 0) {
      const now = performance.now();
      if (this.#isSliceOver(now)) break;
      const lease = this.#waiting.shift() as Lease;
      if (this.#isHeld(lease, now)) this.#start(lease, now);
    }
    this.#isPumping = false;
  }

  /** Starts no more handlers, and returns the deliveries that have not started. */
  stopStarting(): Lease[] {
    this.#isDraining = true;
    return this.#waiting.replace();
  }

  /** Resolves when no handler is running. */
  async idle(): Promise<void> {
    if (this.#running.size === 0) return;
    this.#idle = new Deferred();
    await this.#idle.promise;
  }

  /** Gives up all deliveries. Handlers keep their slots until they return. */
  cancelAll(reason: Error): void {
    this.#waiting.replace();
    this.#unanswered = 0;
    for (const [lease, job] of this.#running) {
      if (lease.isOver) continue;
      lease.cancel(reason);
      this.#report(reason, job);
    }
  }

  /** Sends the remaining acks and stops the timers. */
  close(): void {
    this.#acks.flush();
    clearTimeout(this.#leaseTimer);
    clearTimeout(this.#timeoutTimer);
  }

  /** If the event loop was blocked for a whole lease, the broker has requeued the message. */
  #isHeld(lease: Lease, now: number): boolean {
    return !lease.isOver && now - lease.renewedAt < this.#options.lease;
  }

  /** Handlers that never wait for I/O would otherwise starve acks, extensions and signals. */
  #isSliceOver(now: number): boolean {
    if (this.#sliceStart !== undefined) return now - this.#sliceStart > SLICE_MS;
    this.#sliceStart = now;
    this.#context.platform.nextTurn(() => {
      this.#sliceStart = undefined;
      this.#acks.flush();
      this.pump();
    });
    return false;
  }

  #start(lease: Lease, now: number): void {
    const { platform, tracing } = this.#context;
    const job = new Job<T>(lease);
    lease.startedAt = now;
    this.#running.set(lease, job);
    if (this.#timeoutTimer === undefined) this.#checkTimeouts();
    try {
      const result = platform.withTrace(traceOf(job.properties), () =>
        tracing ? tracing.process(job, () => this.#call(job)) : this.#call(job),
      );
      if (typeof (result as PromiseLike<unknown> | undefined)?.then === "function") {
        Promise.resolve(result).then(
          (value) => this.#finish(job, value),
          (error) => this.#fail(job, error),
        );
      } else {
        this.#finish(job, result);
      }
    } catch (error) {
      this.#fail(job, error);
    }
  }

  #call(job: Job<T>): unknown {
    const { handler, schema } = this.#options;
    let data: T;
    try {
      data = job.data;
    } catch (error) {
      return undecodable(error);
    }
    if (!schema) return handler(job);
    return validate(schema, data).then((value) => {
      job.replaceData(value);
      return handler(job);
    }, undecodable);
  }

  #finish(job: Job<T>, result: unknown): void {
    if (isGenerator(result)) {
      this.#fail(job, generatorError("the handler"));
      return;
    }
    this.#acks.add(job.lease);
    this.#release(job);
  }

  #fail(job: Job<T>, error: unknown): void {
    const { lease } = job;
    if (error instanceof Snooze) {
      lease.settle({ verdict: Verdict.snooze, ms: error.ms });
    } else if (!lease.signal.aborted) {
      const reason = truncatedUtf8(messageOf(error), REASON_MAX);
      const ms = backoff(job.attempt, RETRY_FIRST_MS, RETRY_MAX_MS);
      if (error instanceof Reject) lease.settle({ verdict: Verdict.reject, reason });
      else lease.settle({ verdict: Verdict.nack, ms, reason, fallback: true });
      this.#report(asError(error), job);
    }
    this.#release(job);
  }

  #release(job: Job<T>): void {
    this.#running.delete(job.lease);
    if (this.#running.size === 0) this.#idle?.resolve();
    this.pump();
  }

  #report(error: Error, job: Job<T>): void {
    const { logger } = this.#context;
    const { onError } = this.#options;
    const log = () => {
      const isExpected = error instanceof Reject || error === job.signal.reason;
      const what = `message ${job.id} from ${job.source} failed on attempt ${job.attempt}`;
      logger.warn(`${what}: ${isExpected ? error : (error.stack ?? error)}`);
    };
    guard(
      () => (onError ? onError(error, job) : log()),
      (thrown) => logger.warn(`the worker's onError threw: ${messageOf(thrown)}`),
    );
  }

  /** Arms one timer for the oldest handler. A handler that times out gives up its slot. */
  #checkTimeouts(): void {
    const { timeout } = this.#options;
    const [oldest] = this.#running.keys();
    this.#timeoutTimer = undefined;
    if (!oldest) return;
    this.#timeoutTimer = after(oldest.startedAt + timeout - performance.now(), () => {
      const now = performance.now();
      for (const job of [...this.#running.values()]) {
        if (now - job.lease.startedAt < timeout) break;
        const error = new TimeoutError(`the handler timed out after ${timeout} ms`);
        this.#fail(job, error);
        job.lease.cancel(error);
      }
      this.#checkTimeouts();
    });
  }

  #scheduleTick(): void {
    this.#leaseTimer = after(this.#options.lease / TICKS_PER_LEASE, () => this.#tick());
  }

  #tick(): void {
    const now = performance.now();
    const waiting = this.#waiting.toArray().filter((lease) => this.#isHeld(lease, now));
    const leases = [...this.#running.keys()].filter((lease) => !lease.isOver).concat(waiting);
    this.#waiting.replace(waiting);
    this.#leaseTimer = undefined;
    if (leases.length === 0) return;
    this.#scheduleTick();
    // Ticks are counted because, after a blocked event loop, timers run before replies are read.
    if (this.#unanswered++ >= TICKS_PER_LEASE) {
      this.#unanswered = 0;
      for (const lease of leases) this.#lose(lease, "the broker did not extend it in time");
      return;
    }
    void extend(leases, this.#options.lease, (lease) => this.#lose(lease, "it expired")).then(
      () => {
        this.#unanswered = 0;
      },
    );
  }

  #lose(lease: Lease, why: string): void {
    if (lease.isOver || lease.isCommitting) return;
    const error = new LeaseLostError(
      `lost the lease because ${why}, so the message is redelivered`,
    );
    lease.cancel(error);
    const job = this.#running.get(lease);
    if (job) this.#report(error, job);
  }
}

/** Only the job's own payload causes a reject, and not a `DecodeError` from the handler. */
function undecodable(error: unknown): never {
  throw error instanceof DecodeError ? new Reject(error.message, { cause: error }) : error;
}
