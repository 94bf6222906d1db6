import { generatorError, guard, isGenerator } from "../checks.js";
import { clearTimer, monotonicMs, type Timer } from "../clock.js";
import { Deque } from "../deque.js";
import {
  asError,
  ConfigError,
  DecodeError,
  LeaseLostError,
  messageOf,
  TimeoutError,
} from "../errors.js";
import type { Results } from "../jobs/results.js";
import type { Connection } from "../net/connection.js";
import type { Context } from "../net/options.js";
import { type Schema, validate } from "../payload/schema.js";
import { after, Deferred } from "../time.js";
import { traceOf } from "../tracing.js";
import { settle, Verdict } from "../wire/requests.js";
import { detailsOf, reasonOf } from "./failure.js";
import { type Complete, type Handler, Job, Reject, Snooze } from "./job.js";
import { extend, GIVE_BACK, type Lease, nack, POSTPONE } from "./leases.js";
import { ACK, Outcomes } from "./outcomes.js";
import { blameBroker, isTrouble } from "./outputs.js";

export interface RunnerOptions<T> {
  handler: Handler<T>;
  concurrency: number;
  lease: number;
  timeout: number;
  results: Results;
  schema: Schema<T> | undefined;
  onError: ((error: Error, job: Job) => void) | undefined;
  /** Called when a job has its outcome. `thrown` is set unless the handler succeeded. */
  onEnd?: (job: Job, thrown?: { error: unknown }) => void;
}

/** A retry waits this long at most for a handler that ignores its timeout. It may never return. */
const OVERDUE_MS = 10_000;
const OVERDUE_SNOOZE_MS = 250;
/** After running handlers for this long, the worker lets timers and I/O have a turn. */
const SLICE_MS = 10;
const TICKS_PER_LEASE_MIN = 3;
/** Long leases are renewed this often, because a canceled job holds its key for only 10 s. */
const TICK_MAX_MS = 5000;
const NOT_HELD = "lost the lease because it expired or the job was canceled";
const CANCELED = "the job was canceled";
/** The number of waiting deliveries that are compared with each redelivery. */
const SEARCH_MAX = 256;

/** Calls the handler for each delivery, keeps the leases alive, and reports the outcomes. */
export class Runner<T> {
  readonly #context: Context;
  readonly #options: RunnerOptions<T>;
  readonly #outcomes: Outcomes;
  readonly #ticksPerLease: number;
  readonly #waiting = new Deque<Lease>();
  /** The jobs whose handlers are running, oldest first. */
  readonly #running = new Map<Lease, Job<T>>();
  /** The leases of handlers that have not returned, including those that timed out, by key. */
  #unfinished: Map<string, Lease> | undefined;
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
    this.#outcomes = new Outcomes(context.platform.defer, options.lease);
    this.#ticksPerLease = Math.max(TICKS_PER_LEASE_MIN, Math.ceil(options.lease / TICK_MAX_MS));
  }

  /** Queues a delivery. Call `pump` after adding a batch. */
  add(lease: Lease): void {
    if (lease.delivery.attempt > 1) {
      // An earlier delivery can have expired unread while the event loop was blocked.
      const { source, handle } = lease.delivery;
      for (const each of this.#waiting.toArray(SEARCH_MAX)) {
        each.isOver ||= each.isJob(lease.sub, source, handle);
      }
    }
    this.#waiting.push(lease);
    if (this.#leaseTimer === undefined) this.#scheduleTick();
  }

  /** Starts the handler for a delivery at once, without queuing it. */
  run(lease: Lease): void {
    if (this.#leaseTimer === undefined) this.#scheduleTick();
    this.#start(lease, monotonicMs());
  }

  /**
   * Gives a redelivery to the handler that is still running its message, or applies the outcome of
   * one that has finished. Returns false if the message needs a new handler.
   */
  resume(lease: Lease): boolean {
    // A first delivery can have a known ID if the broker was restored from a disk snapshot.
    if (lease.delivery.attempt === 1 && !lease.delivery.suspect) return false;
    if (this.#outcomes.repeat(lease)) return true;
    const earlier = this.#index().get(lease.key);
    if (!earlier) return false;
    if (this.#running.has(earlier) && (earlier.isCancelled || !earlier.isOver)) {
      earlier.attach(lease);
    } else if (this.#isAbandoned(earlier, monotonicMs())) {
      return false;
    } else {
      lease.settle({ verdict: Verdict.snooze, ms: OVERDUE_SNOOZE_MS });
    }
    return true;
  }

  /** Drops or aborts a job that was canceled, if the worker holds it. */
  cancel(sub: number, id: Uint8Array): void {
    for (const lease of [...this.#running.keys(), ...this.#waiting.toArray()]) {
      if (lease.isJob(sub, id, 0)) this.#invalidate(lease, CANCELED);
    }
  }

  up(connection: Connection): void {
    this.#outcomes.up(connection);
  }

  /** Extends the old leases. The broker rejects that, but learns that no job crashed. */
  reportSurvival(connection: Connection, sub: number): void {
    const held = [...this.#running.keys()].filter((it) => it.detached && !it.isOver);
    const handles = held.filter((it) => it.sub === sub).map((it) => it.handle);
    for (const handle of handles.concat(this.#outcomes.awaited(sub))) {
      const how = { verdict: Verdict.extend, ms: this.#options.lease };
      connection
        .call(
          (out, req) => settle(out, req, how, handle),
          () => {},
        )
        .catch(() => {});
    }
  }

  /** Lets the running handlers continue for one lease, in which their messages can return. */
  down(): void {
    const now = monotonicMs();
    this.#waiting.replace();
    this.#unanswered = 0;
    this.#outcomes.down();
    for (const lease of this.#running.keys()) lease.detach(now);
  }

  /** Treats the messages of a subscription that the broker has ended as after a lost connection. */
  revoke(sub: number): void {
    const now = monotonicMs();
    this.#waiting.replace(this.#waiting.toArray().filter((lease) => lease.sub !== sub));
    this.#outcomes.rememberUnsynced();
    for (const lease of this.#running.keys()) if (lease.sub === sub) lease.detach(now);
  }

  /** Starts handlers while there are free slots. */
  pump(): void {
    if (this.#isPumping || this.#isDraining) return;
    this.#isPumping = true;
    while (this.#running.size < this.#options.concurrency && this.#waiting.length > 0) {
      const now = monotonicMs();
      if (this.#isSliceOver(now)) break;
      const lease = this.#waiting.shift() as Lease;
      if (!this.#isHeld(lease, now)) lease.settle(GIVE_BACK);
      else if (!this.resume(lease)) this.#start(lease, now);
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
      if (lease.isOver || lease.isStale) continue;
      lease.cancel(reason);
      this.#report(reason, job);
    }
  }

  /** Sends the remaining acks and stops the timers. */
  close(): void {
    this.#outcomes.close();
    clearTimer(this.#leaseTimer);
    clearTimer(this.#timeoutTimer);
  }

  /**
   * If the event loop was blocked for a whole lease, the message may have been requeued. If not, it
   * must be returned, or it would lose an attempt when its lease expires.
   */
  #isHeld(lease: Lease, now: number): boolean {
    return !lease.isOver && now - lease.renewedAt < this.#options.lease;
  }

  /** Keys are costly, so the index exists only after a redelivery or a timeout. */
  #index(): Map<string, Lease> {
    this.#unfinished ??= new Map(Array.from(this.#running.keys(), (lease) => [lease.key, lease]));
    return this.#unfinished;
  }

  #isAbandoned({ startedAt }: Lease, now: number): boolean {
    const { timeout, lease } = this.#options;
    return now - startedAt > timeout + Math.min(lease, OVERDUE_MS);
  }

  /** Handlers that never wait for I/O would otherwise starve acks, extensions and signals. */
  #isSliceOver(now: number): boolean {
    if (this.#sliceStart !== undefined) return now - this.#sliceStart > SLICE_MS;
    this.#sliceStart = now;
    this.#context.platform.nextTurn(() => {
      this.#sliceStart = undefined;
      this.#outcomes.flush();
      this.pump();
    });
    return false;
  }

  #start(lease: Lease, now: number): void {
    const { platform, tracing } = this.#context;
    const job = new Job<T>(lease, this.#complete);
    lease.startedAt = now;
    this.#running.set(lease, job);
    if (this.#timeoutTimer === undefined) this.#checkTimeouts();
    const scope = { trace: traceOf(job.properties), outputs: lease.outputs };
    try {
      const result = platform.withScope(scope, () =>
        tracing ? tracing.process(job, () => this.#call(job)) : this.#call(job),
      );
      if (typeof (result as PromiseLike<unknown> | undefined)?.then === "function") {
        this.#unfinished?.set(lease.key, lease);
        Promise.resolve(result).then(
          (value) => this.#finish(this.#returned(this.#leave(job)), value),
          (error) => this.#threw(this.#returned(this.#leave(job)), error),
        );
      } else {
        this.#finish(this.#leave(job), result);
      }
    } catch (error) {
      this.#threw(this.#leave(job), error);
    }
  }

  /** Ends the scope of a handler that has returned or thrown. */
  #leave(job: Job<T>): Job<T> {
    job.lease.outputs.hasReturned = true;
    return job;
  }

  #returned(job: Job<T>): Job<T> {
    const { lease } = job;
    if (this.#unfinished?.get(lease.key) === lease) this.#unfinished.delete(lease.key);
    if (this.#unfinished?.size === 0) this.#unfinished = undefined;
    return job;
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

  readonly #complete: Complete = (job, data, options) => {
    const { lease } = job;
    if (lease.isCommitted || lease.completion) {
      const why = "it has already been acked, or is being completed";
      return Promise.reject(new ConfigError(`cannot complete job ${job.id}: ${why}`));
    }
    lease.completion = this.#options.results
      .complete(job, data, options)
      .catch((error) => {
        // A canceled handler can hold a redelivery, which must be returned when the handler ends.
        if (error instanceof LeaseLostError && !lease.isCancelled) this.#onRejected(lease);
        throw error;
      })
      .finally(() => {
        lease.completion = undefined;
      });
    const { outputs, completion } = lease;
    return outputs.hasReturned ? completion : outputs.track("commits", completion);
  };

  #finish(job: Job<T>, result: unknown): void {
    const { completion, outputs, isCancelled } = job.lease;
    if (completion || !(outputs.isConfirmed || isCancelled)) {
      // A missing `await` must not ack the job without its result or its messages.
      this.#unfinished?.set(job.lease.key, job.lease);
      (completion ?? outputs.confirmed(true)).then(
        () => this.#finish(this.#returned(job), result),
        (error) => this.#fail(this.#returned(job), error),
      );
      return;
    }
    if (isGenerator(result)) {
      this.#fail(job, generatorError("the handler"));
      return;
    }
    // If a commit was not applied, a plain ack would lose its messages.
    this.#outcomes.add(job.lease, job.lease.isCancelled || job.lease.isInDoubt ? GIVE_BACK : ACK);
    this.#options.onEnd?.(job);
    this.#release(job);
  }

  /** A reject removes the job, so it waits for the handler's messages as an ack does. */
  #threw(job: Job<T>, error: unknown): void {
    const { completion, outputs, isCancelled } = job.lease;
    if (!(error instanceof Reject) || outputs.isConfirmed || isCancelled) {
      this.#fail(job, error);
      return;
    }
    this.#unfinished?.set(job.lease.key, job.lease);
    outputs.confirmed(!completion).then(
      () => this.#fail(this.#returned(job), error),
      (failure) => {
        const what = `a message of the rejected job ${job.id}`;
        if (!isTrouble(failure)) this.#context.logger.warn(`${what} failed: ${messageOf(failure)}`);
        this.#fail(this.#returned(job), isTrouble(failure) ? failure : error);
      },
    );
  }

  #fail(job: Job<T>, error: unknown, hasTimedOut = false): void {
    const { lease } = job;
    // The verdict below can fail a `complete` that the handler did not await.
    lease.completion?.catch(() => {});
    if (lease.isCancelled) {
      this.#outcomes.add(lease, GIVE_BACK);
    } else if (error instanceof Snooze) {
      this.#outcomes.add(lease, { verdict: Verdict.snooze, ms: error.ms });
    } else {
      const ms = monotonicMs() - lease.startedAt;
      const details = detailsOf(this.#context.platform, ms, hasTimedOut ? undefined : { error });
      const failure = { reason: reasonOf(error), details };
      const reject = { verdict: Verdict.reject, ...failure, keep: error instanceof Undecodable };
      const retry = isTrouble(error) ? POSTPONE : nack(job.attempt, failure);
      this.#outcomes.add(lease, error instanceof Reject ? reject : retry);
      this.#report(asError(error), job);
    }
    this.#options.onEnd?.(job, { error });
    this.#release(job);
  }

  #release(job: Job<T>): void {
    this.#running.delete(job.lease);
    if (this.#running.size === 0) this.#idle?.resolve();
    this.pump();
  }

  #report(error: Error, job: Job<T>, wasCanceled = false): void {
    const { logger } = this.#context;
    const { onError } = this.#options;
    const log = () => {
      if (wasCanceled) return logger.info(`message ${job.id} from ${job.source} was canceled`);
      const isPostponed = !(error instanceof Reject) && isTrouble(error);
      const outcome = isPostponed ? "was postponed" : `failed on attempt ${job.attempt}`;
      const isExpected = isPostponed || error instanceof Reject || error === job.signal.reason;
      const what = `message ${job.id} from ${job.source} ${outcome}`;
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
    this.#timeoutTimer = after(oldest.startedAt + timeout - monotonicMs(), () => {
      const now = monotonicMs();
      for (const [key, lease] of this.#index()) {
        if (this.#isAbandoned(lease, now)) this.#index().delete(key);
      }
      for (const job of [...this.#running.values()]) {
        if (now - job.lease.startedAt < timeout) break;
        const error = new TimeoutError(`the handler timed out after ${timeout} ms`);
        this.#fail(job, job.lease.outputs.isStalled ? blameBroker(error) : error, true);
        job.lease.cancel(error);
      }
      this.#checkTimeouts();
    });
  }

  #scheduleTick(): void {
    this.#leaseTimer = after(this.#options.lease / this.#ticksPerLease, () => this.#tick());
  }

  #tick(): void {
    const now = monotonicMs();
    const running = [...this.#running.keys()];
    // A cancelled handler can occupy its slot for a long time, while other workers are idle.
    if (running.some((lease) => lease.isCancelled)) {
      for (const lease of this.#waiting.replace()) lease.settle(GIVE_BACK);
    }
    for (const lease of running) {
      if (lease.detached && !this.#isHeld(lease, now)) this.#lose(lease, "its connection ended");
    }
    for (const lease of this.#waiting.toArray()) {
      if (!this.#isHeld(lease, now)) lease.settle(GIVE_BACK);
    }
    const waiting = this.#waiting.toArray().filter((lease) => !lease.isOver);
    const leases = running.filter((lease) => !lease.isOver && !lease.detached).concat(waiting);
    this.#waiting.replace(waiting);
    this.#leaseTimer = undefined;
    if (running.length + waiting.length > 0) this.#scheduleTick();
    if (!leases[0]) return;
    // Ticks are counted because, after a blocked event loop, timers run before replies are read.
    if (this.#unanswered++ >= this.#ticksPerLease) {
      this.#unanswered = 0;
      for (const lease of leases) this.#lose(lease, "the broker did not extend it in time");
      return;
    }
    const answered = () => {
      this.#unanswered = 0;
    };
    extend(leases, this.#options.lease, (lease) => this.#onRejected(lease)).then(answered);
    // A slow disk must not cost the leases, and a pong overtakes the replies that wait for it.
    if (this.#outcomes.isSyncing) leases[0].connection.ping().then(answered, () => {});
  }

  /** The broker also rejects the handle of a job that the worker's own transaction has acked. */
  #onRejected(lease: Lease): void {
    if (!lease.isCommitting) this.#invalidate(lease, NOT_HELD);
  }

  /** Releases a stale handle at once, or aborts its handler and releases it when that ends. */
  #invalidate(lease: Lease, why: string): void {
    if (lease.isOver || lease.isStale) return;
    lease.isStale = true;
    const job = this.#running.get(lease);
    if (!job) {
      lease.settle(GIVE_BACK);
      return;
    }
    const error = new LeaseLostError(why);
    if (lease.detached) lease.cancel(error);
    else lease.abort(error);
    this.#report(error, job, why === CANCELED);
  }

  #lose(lease: Lease, why: string): void {
    if (lease.isOver || lease.isStale || lease.isCommitting) return;
    const error = new LeaseLostError(
      `lost the lease because ${why}, so the message is redelivered`,
    );
    const job = this.#running.get(lease);
    if (!job) lease.settle(GIVE_BACK);
    lease.cancel(error);
    if (job) this.#report(error, job);
  }
}

/** A reject that the application did not ask for, which must keep the message. */
export class Undecodable extends Reject {}

/** Only the job's own payload causes a reject, and not a `DecodeError` from the handler. */
function undecodable(error: unknown): never {
  throw error instanceof DecodeError ? new Undecodable(error.message, { cause: error }) : error;
}
