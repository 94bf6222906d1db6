/**
 * Runs jobs one at a time with a worker's `Runner`. It fetches each job instead of subscribing, so
 * that it knows when a queue is empty, and holds no other job when a handler fails.
 */

import { callAdmin, queueName } from "../admin/admin.js";
import type { Client } from "../client.js";
import { monotonicMs } from "../clock.js";
import { type Handler, type Job, Reject, Snooze } from "../consume/job.js";
import { extend, GIVE_BACK, Lease } from "../consume/leases.js";
import type { Origin } from "../consume/origin.js";
import { Runner, type RunnerOptions, Undecodable } from "../consume/runner.js";
import { toRunnerOptions, type WorkerOptions } from "../consume/worker.js";
import {
  BrokerError,
  ConfigError,
  ConnectionError,
  LeaseLostError,
  TimeoutError,
} from "../errors.js";
import type { Connection } from "../net/connection.js";
import { Link } from "../net/link.js";
import { after, Deferred } from "../time.js";
import { type Destination, toTarget } from "../wire/destination.js";
import type { Delivery } from "../wire/replies.js";
import { get } from "../wire/requests.js";
import { ignoreMissing, listsReady } from "./jobs.js";

/** A queue with its handler. */
export interface Route {
  origin: Origin;
  options: RunnerOptions<unknown>;
}

/** How a job ended, if it did not fail. */
export interface Ending {
  job: Job;
  thrown: Reject | Snooze | undefined;
}

const RETRY_MS = 10;

/** Validates a handler and its options as a worker does. */
export function toRoute(
  client: Client,
  from: Destination,
  handler: Handler,
  options: WorkerOptions,
): Route {
  const { link, publish, results } = client.internals;
  const { context } = link;
  const [target, queue] = [toTarget(from, options.key), queueName(from)];
  if (options.subscriber !== undefined) {
    throw new ConfigError("subscriber does not apply here: use its queue, queue:TOPIC/SUBSCRIBER");
  }
  // The caller receives the error, so it is not logged.
  const onError = options.onError ?? (() => {});
  return {
    origin: { target, queue, context, codec: options.codec, codecs: context.codecs, publish },
    options: toRunnerOptions(context, results, handler, { ...options, onError }),
  };
}

export class Stepper {
  readonly #client: Client;
  readonly #link: Link;
  readonly #connection: Connection;
  readonly #fetched: Delivery[] = [];
  /** The routes whose last fetch had a job. Their queues exist, so a fetch needs no check. */
  readonly #busy = new Set<Route>();
  /** The broker's error for the outcome of the current job. */
  #rejection: Error | undefined;
  /** Fails the running job when the connection is lost. */
  #onDown: ((cause: Error) => void) | undefined;

  private constructor(client: Client, link: Link, connection: Connection) {
    this.#client = client;
    this.#link = link;
    this.#connection = connection;
    link.listen({
      up() {},
      reply: (reply) => {
        if (reply.type === "deliver") this.#fetched.push(...reply.deliveries);
        if (reply.type === "refused") this.#rejection = reply.error;
      },
      down: (cause) => this.#onDown?.(cause),
      end() {},
    });
  }

  /** Opens a separate connection, so that backpressure on publishes does not delay the acks. */
  static async open(client: Client): Promise<Stepper> {
    const link = new Link(client.internals.link.context);
    await link.connect();
    return new Stepper(client, link, link.connection as Connection);
  }

  close(): Promise<void> {
    return this.#link.close();
  }

  /** Takes a ready job. Returns undefined if the queue has none, is paused or does not exist. */
  async fetch(route: Route): Promise<Lease | undefined> {
    const lease =
      (this.#busy.delete(route) && (await this.#get(route))) || (await this.#find(route));
    if (lease) this.#busy.add(route);
    return lease;
  }

  async #get({ origin }: Route): Promise<Lease | undefined> {
    await this.#connection.call((out, req) => get(out, req, origin.target)).catch(ignoreEmpty);
    const delivery = this.#fetched.shift();
    return delivery && new Lease(delivery, 0, origin, this.#connection, monotonicMs());
  }

  async #find(route: Route): Promise<Lease | undefined> {
    const { target } = route.origin;
    const { timeout } = this.#link.context;
    const deadline = monotonicMs() + timeout;
    while (await this.#mayDeliver(target.destination)) {
      const lease = await this.#get(route);
      if (lease) return lease;
      // The count includes blocked jobs, but the broker may also be loading a long queue from disk.
      if (!(await listsReady(this.#client, target.destination))) break;
      if (monotonicMs() >= deadline) {
        throw new TimeoutError(
          `cannot run the jobs of ${target.destination}: the broker delivered none of them ` +
            `within ${timeout} ms. Stop the other consumers of the queue.`,
        );
      }
      await pause();
    }
    return undefined;
  }

  /** Runs a job, and waits until the broker has applied its outcome. Throws if the job fails. */
  async run(lease: Lease, { options }: Route): Promise<Ending> {
    // A fetched message has the queue's visibility timeout instead of the worker's lease.
    void extend([lease], options.lease, () => {});
    this.#rejection = undefined;
    const ended = new Deferred<{ job: Job; thrown: { error: unknown } | undefined }>();
    const onEnd: RunnerOptions<unknown>["onEnd"] = (job, thrown) => {
      ended.resolve({ job, thrown: lease.isCancelled ? { error: job.signal.reason } : thrown });
    };
    const runner = new Runner(this.#link.context, { ...options, onEnd });
    this.#onDown = (cause) => {
      runner.cancelAll(cause);
      ended.reject(cause);
    };
    runner.up(this.#connection);
    if (!this.#connection.isOpen) this.#onDown(this.#link.problem as Error);
    else runner.run(lease);
    const { job, thrown } = await ended.promise.finally(() => runner.close());
    await this.#awaitOutcome(lease);
    if (thrown && !(thrown.error instanceof Snooze)) await this.#awaitMove(job);
    const verdict = thrown && toVerdict(thrown.error);
    this.#checkApplied(job);
    if (verdict || !lease.isInDoubt || lease.isCommitted) return { job, thrown: verdict };
    const text = `job ${job.id} was not acked, because the broker did not confirm its transaction`;
    throw new TimeoutError(text, { outcomeUnknown: true });
  }

  /** Returns a job that has not run to its queue, without a failed attempt. */
  async giveBack(lease: Lease): Promise<void> {
    lease.settle(GIVE_BACK);
    await this.#awaitOutcome(lease);
  }

  /** An outcome has no reply. Extending the ended lease has no effect, but has a later reply. */
  #awaitOutcome(lease: Lease): Promise<void> {
    return extend([lease], 0, () => {});
  }

  /** Throws unless the broker has applied the outcome of a job. */
  #checkApplied({ id, lease }: Job): void {
    if (lease.isCommitted) return;
    if (!this.#connection.isOpen)
      throw this.#link.problem ?? new ConnectionError("lost the connection");
    if (!this.#rejection) return;
    const text =
      `the broker rejected the outcome of job ${id}, because its lease expired or it was ` +
      "canceled. If the handler blocks the event loop, raise lease.";
    throw new LeaseLostError(text, { cause: this.#rejection });
  }

  /** The broker moves a dead letter in the background. A full destination can delay that. */
  async #awaitMove({ id, queue }: Job): Promise<void> {
    const deadline = monotonicMs() + this.#link.context.timeout;
    while (monotonicMs() < deadline) {
      const { copies } = await this.#client.jobStatus(id, { queue });
      if (!copies.some(({ state }) => state === "leaving")) return;
      await pause();
    }
  }

  async #mayDeliver(target: Destination): Promise<boolean> {
    const request = callAdmin(this.#client.internals.link, "show", { target });
    const response = await request.catch(ignoreMissing);
    if (response === undefined) return false;
    const { ready, policies, applied } = JSON.parse(response);
    return ready > 0 && !(applied?.settings ?? policies).paused;
  }
}

function pause(): Promise<void> {
  return new Promise((resolve) => after(RETRY_MS, resolve));
}

function ignoreEmpty(error: unknown): void {
  if (!(error instanceof BrokerError && error.code === "nothing-waiting")) ignoreMissing(error);
}

/** Returns the handler's own `Reject` or `Snooze`, and throws any other error. */
function toVerdict(error: unknown): Reject | Snooze {
  if (error instanceof Undecodable) throw error.cause;
  if (error instanceof Reject || error instanceof Snooze) return error;
  throw error;
}
