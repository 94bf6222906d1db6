import { generatorError, isGenerator, optionCheck } from "../checks.js";
import { monotonicMs } from "../clock.js";
import { asError, CancelledError, ClosedError, ConfigError, messageOf } from "../errors.js";
import type { Results } from "../jobs/results.js";
import type { Connection } from "../net/connection.js";
import { isRejection, Link, RESUBSCRIBE_MS } from "../net/link.js";
import type { Context } from "../net/options.js";
import type { Codec } from "../payload/codecs.js";
import type { Schema } from "../payload/schema.js";
import { Deferred, type Duration, settlesWithin, toCount, toMs, toTimeout } from "../time.js";
import { toUtf8 } from "../wire/bytes.js";
import { type Destination, toTarget } from "../wire/destination.js";
import type { Reply } from "../wire/replies.js";
import * as frames from "../wire/requests.js";
import type { Handler, Job } from "./job.js";
import { GIVE_BACK, Lease } from "./leases.js";
import { compose, type Middleware } from "./middleware.js";
import type { Origin, Publish } from "./origin.js";
import { Runner, type RunnerOptions } from "./runner.js";

/** Keeps general middleware from widening `T`. `NoInfer` would require TypeScript 5.4. */
type Uninferred<T> = [T][T extends unknown ? 0 : never];

export interface WorkerOptions<T = unknown> {
  /** The number of handlers that run at the same time (1). */
  concurrency?: number | undefined;
  /** The number of additional messages to prefetch (0). It speeds up short handlers. */
  buffer?: number | undefined;
  /** The broker redelivers a message if the worker does not renew its lease in this time (60 s). */
  lease?: Duration | undefined;
  /** A handler that runs longer is aborted, and its attempt fails (30 min). */
  timeout?: Duration | undefined;
  /** How long a shutdown waits for running handlers (25 s). */
  grace?: Duration | undefined;
  /** Shuts the worker down. */
  signal?: AbortSignal | undefined;
  /** The name of a durable subscriber, for topics and exchanges. */
  subscriber?: string | undefined;
  /** The binding key, for exchanges. */
  key?: string | undefined;
  /** Workers with a higher priority receive messages first (0). */
  priority?: number | undefined;
  /** Decodes every payload, regardless of its content type. */
  codec?: Codec | undefined;
  /** Validates the data and determines its type. Messages that fail are dead-lettered. */
  schema?: Schema<T> | undefined;
  /** Functions that wrap the handler. The first is the outermost. */
  middleware?: readonly Middleware<Uninferred<T>>[] | undefined;
  /** Called when a job fails, is rejected or is aborted. The default logs it. */
  onError?: ((error: Error, job: Job) => void) | undefined;
}

export type WorkerDefaults = Pick<WorkerOptions, "concurrency" | "buffer" | "lease" | "grace">;

export type Sources = Destination | readonly Destination[];

const PREFETCH_MAX = 65535;
const LEASE_MAX = 12 * 3600 * 1000;
const IDLE_MIN = 1000;
/** How long a shutdown waits for the handlers that it has aborted. */
const CLEANUP_MS = 2000;

const checkOptions = optionCheck<WorkerOptions>("worker", {
  concurrency: true,
  buffer: true,
  lease: true,
  timeout: true,
  grace: true,
  signal: true,
  subscriber: true,
  key: true,
  priority: true,
  codec: true,
  schema: true,
  middleware: true,
  onError: true,
});

/**
 * Handles messages until it is stopped. It has its own connection, so that backpressure on
 * publishes never delays its acks. Create one with `client.startWorker()`.
 */
export class Worker implements AsyncDisposable {
  /** Resolves after a shutdown. Rejects if the worker fails, as when its queue is deleted. */
  readonly done: Promise<void>;
  /** @internal Resolves when the worker has first subscribed, or has stopped without an error. */
  readonly started: Promise<void>;

  readonly #link: Link;
  readonly #runner: Pick<Runner<unknown>, keyof Runner<unknown>>;
  /** The subscription number of each origin is its index plus 1. */
  readonly #origins: Origin[];
  readonly #request: Omit<frames.Subscribe, "sub" | "target"> & { prefetch: number };
  readonly #grace: number;
  readonly #signal: AbortSignal | undefined;
  readonly #started = new Deferred();
  readonly #done = new Deferred();
  #isStopping = false;
  #hasSubscribed = false;
  #revoked: Error | undefined;
  #warnedAt = -Infinity;

  /** @internal */
  constructor(
    context: Context,
    { publish, results }: { publish: Publish; results: Results },
    sources: Sources,
    handler: Handler,
    options: WorkerOptions,
  ) {
    const runnerOptions = toRunnerOptions(context, results, handler, options);
    const { concurrency, lease } = runnerOptions;
    const setting = <Name extends keyof WorkerDefaults>(name: Name) =>
      options[name] ?? context.worker[name];
    const { codec, subscriber, priority } = options;
    const buffer = toCount("buffer", setting("buffer") ?? 0, 0, PREFETCH_MAX - concurrency);
    this.#origins = (typeof sources === "string" ? [sources] : sources).map((source) => {
      const target = toTarget(source, options.key);
      const own = target.kind === "queue" ? target.name : undefined;
      const queue = subscriber === undefined ? own : `${target.name}/${subscriber}`;
      return { target, queue, context, codec, codecs: context.codecs, publish };
    });
    check(this.#origins, options);
    this.#grace = toTimeout("grace", setting("grace") ?? "25s", 0);
    this.#request = { prefetch: concurrency + buffer, visibility: lease, subscriber, priority };
    this.#runner = new Runner(context, runnerOptions);
    this.#signal = options.signal;
    this.started = this.#started.promise;
    this.done = this.#done.promise;

    this.#link = new Link(context, Math.max(lease, IDLE_MIN));
    this.#link.listen({
      up: (connection) => this.#subscribe(connection),
      reply: (reply) => this.#receive(reply),
      down: () => this.#runner.down(),
      end: (cause) => {
        this.#runner.cancelAll(cause);
        void this.#shutDown(cause);
      },
    });
    this.#signal?.addEventListener("abort", this.#onAbort);
    if (this.#signal?.aborted) this.#onAbort();
    else this.#link.start();
  }

  /**
   * Unsubscribes, returns the messages that have not started, and waits up to `grace` for running
   * handlers. It then aborts the remaining ones, whose messages return without a failed attempt,
   * and gives them 2 s to clean up.
   */
  stop(): Promise<void> {
    void this.#shutDown();
    return this.done;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  readonly #onAbort = () => void this.#shutDown();

  #subscribe(connection: Connection): void {
    this.#runner.up(connection);
    if (this.#isStopping) return;
    const { prefetch } = this.#request;
    // The session's limit makes several subscriptions share one prefetch.
    if (this.#origins.length > 1) frames.credit(connection.out, 0, 0, prefetch);
    const replies = this.#origins.map((_, index) => this.#subscribeTo(connection, index + 1));
    Promise.all(replies).then(
      () => {
        this.#hasSubscribed = true;
        this.#started.resolve();
      },
      (error) => this.#onRejected(connection, error),
    );
  }

  /** Once the worker has run, it repeats a rejected subscription for a while. */
  async #subscribeTo(connection: Connection, sub: number): Promise<void> {
    const { target } = this.#origins[sub - 1] as Origin;
    const worker = connection.features.includes("worker");
    const request = { ...this.#request, sub, target, worker };
    const deadline = monotonicMs() + (this.#hasSubscribed ? this.#link.patience : 0);
    while (!this.#isStopping) {
      try {
        const reply = connection.call((out, req) => frames.subscribe(out, req, request));
        this.#runner.reportSurvival(connection, sub);
        await reply;
        this.#revoked = undefined;
        return;
      } catch (error) {
        if (!isRejection(error) || monotonicMs() >= deadline) throw error;
        const what = `cannot subscribe to ${target.destination} yet`;
        this.#link.context.logger.warn(`${what}: ${messageOf(error)}`);
        await settlesWithin(this.done, RESUBSCRIBE_MS);
      }
    }
  }

  #onRejected(connection: Connection, error: unknown): void {
    if (isRejection(error)) void this.#shutDown(asError(error));
    else connection.destroy(asError(error));
  }

  #receive(reply: Reply): void {
    if (reply.type === "refused" && reply.count > 0) this.#warnOfRejection(reply.error);
    if (reply.type === "canceled") this.#runner.cancel(reply.sub, reply.id);
    if (reply.type !== "deliver" && reply.type !== "cancel") return;
    const { connection } = this.#link;
    const origin = this.#origins[reply.sub - 1];
    if (!origin || !connection) return;
    if (reply.type === "cancel") {
      const error = new CancelledError(origin.target.destination, reply.reason);
      if (reply.reason !== "not_allowed") void this.#shutDown(error);
      else this.#onRevoked(connection, reply.sub, error);
      return;
    }
    const now = monotonicMs();
    for (const delivery of reply.deliveries) {
      const lease = new Lease(delivery, reply.sub, origin, connection, now);
      if (this.#runner.resume(lease)) continue;
      if (this.#isStopping) this.#giveBack(lease);
      else this.#runner.add(lease);
    }
    // After a pause, the next frames of this read can replace deliveries that have expired.
    this.#link.context.platform.defer(() => this.#runner.pump());
  }

  /** Logs that the broker rejected an ack or another outcome, at most once per lease. */
  #warnOfRejection(error: Error): void {
    const { visibility: lease = 0 } = this.#request;
    if (monotonicMs() - this.#warnedAt < lease) return;
    this.#warnedAt = monotonicMs();
    const from = this.#origins.map(({ target }) => target.destination).join(" or ");
    this.#link.context.logger.warn(
      `the broker rejected the result of a job from ${from}, so its message may be redelivered ` +
        `or dead-lettered, unless it was canceled: ${error.message}. If a handler blocks the ` +
        `event loop, raise lease (${lease} ms) or use a worker thread.`,
    );
  }

  /** The broker has requeued the messages, but the user or its permission may be back soon. */
  #onRevoked(connection: Connection, sub: number, error: Error): void {
    this.#revoked = error;
    this.#runner.revoke(sub);
    this.#subscribeTo(connection, sub).catch((cause) => this.#onRejected(connection, cause));
  }

  /** Unsubscribing would delete such a subscription's queue, including the jobs in progress. */
  #isTemporary({ target }: Origin): boolean {
    return target.kind !== "queue" && this.#request.subscriber === undefined;
  }

  #giveBack(lease: Lease): void {
    if (!this.#isTemporary(lease.origin)) lease.settle(GIVE_BACK);
  }

  async #shutDown(failure?: Error): Promise<void> {
    if (this.#isStopping) return;
    this.#isStopping = true;
    this.#signal?.removeEventListener("abort", this.#onAbort);
    const { connection } = this.#link;
    for (const [index, origin] of this.#origins.entries()) {
      if (connection && !this.#isTemporary(origin))
        frames.unsubscribe(connection.out, 0, index + 1);
    }
    for (const lease of this.#runner.stopStarting()) this.#giveBack(lease);
    connection?.flush();

    await settlesWithin(this.#runner.idle(), this.#grace);
    const closed = new ClosedError(`the worker stopped after a grace period of ${this.#grace} ms`);
    this.#runner.cancelAll(closed);
    await settlesWithin(this.#runner.idle(), CLEANUP_MS);
    this.#runner.close();
    await this.#link.close(closed);
    for (const outcome of [this.#started, this.#done]) {
      if (failure) outcome.reject(this.#revoked ?? failure);
      else outcome.resolve();
    }
  }
}

/** @internal Validates the options that determine how a handler runs, and adds its middleware. */
export function toRunnerOptions(
  { worker: defaults }: Context,
  results: Results,
  handler: Handler,
  options: WorkerOptions,
): RunnerOptions<unknown> {
  checkOptions(options);
  if (typeof handler !== "function") throw new ConfigError("the handler must be a function");
  if (isGenerator(handler)) throw generatorError("the handler");
  const concurrency = options.concurrency ?? defaults.concurrency ?? 1;
  return {
    handler: compose(options.middleware ?? [], handler),
    concurrency: toCount("concurrency", concurrency, 1, PREFETCH_MAX),
    lease: toMs("lease", options.lease ?? defaults.lease ?? "60s", 100, LEASE_MAX),
    timeout: toTimeout("timeout", options.timeout ?? "30m"),
    schema: options.schema,
    onError: options.onError,
    results,
  };
}

function check(origins: Origin[], { subscriber, priority }: WorkerOptions): void {
  if (origins.length === 0) throw new ConfigError("a worker needs at least one source");
  if (priority !== undefined) toCount("priority", priority, -(2 ** 31), 2 ** 31 - 1);
  if (subscriber === undefined) return;
  if (subscriber === "" || toUtf8(subscriber).length > 255) {
    throw new ConfigError("subscriber must be a name of 1 to 255 bytes");
  }
  if (origins.some(({ target }) => target.kind === "queue")) {
    throw new ConfigError("subscriber applies only to topics and exchanges, not to a queue");
  }
}
