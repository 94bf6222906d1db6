/** Stores the results of jobs in the queues `NAME/results`, and waits for them. */

import { callAdmin } from "../admin/admin.js";
import { optionCheck } from "../checks.js";
import { clearTimer, monotonicMs } from "../clock.js";
import type { Job } from "../consume/job.js";
import { blameBroker, Outputs } from "../consume/outputs.js";
import {
  BrokerError,
  ConfigError,
  CourantError,
  DecodeError,
  LeaseLostError,
  messageOf,
  TimeoutError,
} from "../errors.js";
import type { Link } from "../net/link.js";
import { bytes, type Codec, encodeWith } from "../payload/codecs.js";
import { fromFields } from "../payload/envelope.js";
import { Message } from "../payload/message.js";
import type { MessageOptions } from "../publish/outgoing.js";
import { type Transaction, transact } from "../publish/transaction.js";
import { after, backoff, Deferred, type Duration, settlesWithin, toTimeout } from "../time.js";
import { traceOf, withTrace } from "../tracing.js";
import { toUtf8 } from "../wire/bytes.js";
import { Limiter } from "./limiter.js";
import { fetchStatus, type JobStatus, type RawCopy, type RawStatus, toStatus } from "./status.js";

export type CompleteOptions = Pick<
  MessageOptions,
  "codec" | "contentType" | "contentEncoding" | "headers"
>;

export interface ResultOptions {
  /** The name of the queue in which to look up `key:KEY`. It has no effect with an ID. */
  queue?: string | undefined;
  /** How long to wait. The default is the client's `timeout`. */
  timeout?: Duration | undefined;
  /** Ends the wait, but does not cancel the job. */
  signal?: AbortSignal | undefined;
  /** Decodes the result, regardless of its content type. */
  codec?: Codec | undefined;
}

const RESULT_MAX = 1024 * 1024;
const SETTINGS = { durable: true, message_ttl: 24 * 3600 * 1000, dead_letter: "none" };
const POLL_FIRST_MS = 20;
const POLL_MAX_MS = 1000;
/** The most polls in flight. Other requests on the connection wait behind them. */
const POLLS_MAX = 4;
const REPEAT_MS = 100;
/** The codes of the errors that a lost connection can cause. */
const INTERRUPTIONS = new Set(["connection", "timeout", "lease-lost", "not-open", "no-leader"]);

/** The states in which no result will arrive, with their explanations. */
const ENDINGS = new Map([
  ["dead", "it was dead-lettered"],
  ["canceled", "it was canceled"],
  ["discarded", "it was discarded"],
  [
    "unknown",
    "the broker does not know this ID or has forgotten its outcome, or the user " +
      "lacks the consume permission for its queue",
  ],
  ["acked", "it was acked, but its result was not stored, has expired or may not be read"],
]);

const checkResultOptions = optionCheck<ResultOptions>("result", {
  queue: true,
  timeout: true,
  signal: true,
  codec: true,
});
const checkCompleteOptions = optionCheck<CompleteOptions>("complete", {
  codec: true,
  contentType: true,
  contentEncoding: true,
  headers: true,
});

/** A job has ended without a stored result, or the broker does not know it. */
export class NoResultError extends CourantError {
  override readonly name = "NoResultError";
  readonly status: JobStatus;

  constructor(id: string, status: JobStatus) {
    const why = ENDINGS.get(status.state) ?? `it is ${status.state}`;
    super(`job ${id} has no result: ${why}`, "no-result", "changed");
    this.status = status;
  }
}

/** An encoded result, which still lacks its correlation ID. */
interface Completion {
  queue: string;
  payload: Uint8Array;
  properties: CompleteOptions;
}

export class Results {
  readonly #link: Link;
  /** The results queues that the user may not declare. */
  readonly #denied = new Set<string>();
  readonly #polls = new Limiter(POLLS_MAX);

  constructor(link: Link) {
    this.#link = link;
  }

  async wait<T>(id: string, options: ResultOptions): Promise<Message<T>> {
    if (typeof options !== "object") {
      throw new ConfigError('the result options must be an object, such as { timeout: "1m" }');
    }
    checkResultOptions(options);
    const { signal, codec, queue } = options;
    const timeout = toTimeout("timeout", options.timeout ?? this.#link.context.timeout);
    signal?.throwIfAborted();
    const found = new Deferred<RawCopy>();
    const abort = () => found.reject(signal?.reason);
    signal?.addEventListener("abort", abort);
    this.#poll(id, queue, timeout, found).catch(found.reject);
    const result = await found.promise.finally(() => signal?.removeEventListener("abort", abort));
    const envelope = fromFields(result.message);
    if (envelope.payload.length < result.bytes) throw new DecodeError(tooLarge(id, result.bytes));
    return new Message(
      envelope,
      codec ?? this.#link.context.codecs.forMessage(envelope.properties),
    );
  }

  /** Resolves `found`, and stops early if that is rejected. */
  async #poll(id: string, queue: string | undefined, timeout: number, found: Deferred<RawCopy>) {
    const deadline = monotonicMs() + timeout;
    const left = () => Math.max(deadline - monotonicMs(), 0);
    let why = "the broker did not reply";
    let hasMetAlarm = false;
    let current = id;
    for (let attempt = 1; left() > 0; attempt++) {
      try {
        const isKey = current.startsWith("key:");
        // With an ID, `queue` would hide the job after it is dead-lettered.
        const status = await this.#pollOnce(
          current,
          isKey ? queue : undefined,
          left(),
          found.promise,
        );
        if (!status) throw new TimeoutError(why);
        if (status.result) return found.resolve(status.result);
        if (ENDINGS.has(status.state)) throw new NoResultError(id, toStatus(status));
        // A key whose deduplication window has ended costs the broker a scan.
        if (isKey) current = status.copies?.[0]?.first_id ?? current;
        why = `it is still ${status.state}`;
        hasMetAlarm = this.#noteAlarm(status) || hasMetAlarm;
      } catch (error) {
        if (!(error instanceof CourantError) || error.retry !== "later") throw error;
        if (error instanceof BrokerError) why = error.message;
      }
      const pause = Math.min(backoff(attempt, POLL_FIRST_MS, POLL_MAX_MS), left());
      if (await settlesWithin(found.promise, pause)) return;
    }
    const cause = this.#link.problem;
    const text = `no result for job ${id} within ${timeout} ms: ${cause?.message ?? why}`;
    const error = new TimeoutError(text, { cause });
    throw hasMetAlarm ? blameBroker(error) : error;
  }

  /** An alarm excuses the timeout of a handler that waits for a result. */
  #noteAlarm({ alarm = false }: RawStatus): boolean {
    const outputs = Outputs.current(this.#link.context.platform);
    if (outputs) outputs.hasWaited ||= alarm;
    return alarm;
  }

  /** Returns undefined if `ms` pass or `ended` settles before the reply. */
  async #pollOnce(id: string, queue: string | undefined, ms: number, ended: Promise<unknown>) {
    const reply = new Deferred<RawStatus | undefined>();
    // A poll keeps its slot after its caller has left, because the broker still has to process it.
    const timeout = Math.max(ms, this.#link.context.timeout);
    const withdraw = this.#polls.add(() =>
      fetchStatus(this.#link, id, { queue, result: true }, timeout).then(
        reply.resolve,
        reply.reject,
      ),
    );
    const leave = () => reply.resolve(undefined);
    const timer = after(ms, leave);
    ended.then(leave, leave);
    try {
      return await reply.promise;
    } finally {
      clearTimer(timer);
      withdraw();
    }
  }

  /** Acks a job and publishes its result in one transaction. */
  async complete(job: Job, data: unknown, options: CompleteOptions): Promise<void> {
    checkCompleteOptions(options);
    const { id, queue } = job;
    const what = `cannot complete job ${id}`;
    if (queue === undefined) {
      throw new ConfigError(`${what}: its queue is temporary. Set the worker's subscriber option.`);
    }
    const { payload, properties } = this.#encode(data, options);
    if (payload.length > RESULT_MAX) throw new ConfigError(tooLarge(id, payload.length));
    const completion = { queue, payload, properties };
    try {
      // Only the job's current delivery can commit, so a repeat cannot store a second result.
      while (!(await this.#attempt(job, completion))) {
        await new Promise<void>((resolve) => after(REPEAT_MS, resolve));
      }
    } catch (error) {
      // A plain ack of the redelivery would lose the result.
      if (job.lease.detached) job.lease.cancel(new LeaseLostError(messageOf(error)));
      const failure = error instanceof BrokerError && error.code === "not-open" ? lost(job) : error;
      throw job.lease.mayHaveResult ? withUnknownOutcome(job, failure) : failure;
    }
  }

  /** Returns false if a lost connection makes another attempt necessary. */
  async #attempt(job: Job, completion: Completion): Promise<boolean> {
    const { lease } = job;
    const { delivery, detached } = lease;
    const { queue } = completion;
    try {
      const [status] = await Promise.all([
        fetchStatus(this.#link, job.id, { queue }),
        detached ? undefined : this.#declare(`${queue}/results`),
      ]);
      const copy = status.copies?.find(({ state }) => state !== "retained");
      if (copy) {
        if (detached) throw lost(job);
        await this.#commit(job, completion, copy.first_id);
        return true;
      }
    } catch (error) {
      const isInterrupted = lease.detached || lease.delivery !== delivery;
      const canRepeat = error instanceof CourantError && INTERRUPTIONS.has(error.code);
      if (isInterrupted && canRepeat && !lease.isOver && !lease.isCancelled) return false;
      if (!(await this.#followsOwnCommit(job, queue, error))) throw error;
    }
    if (!lease.mayHaveResult) throw lost(job);
    lease.isOver = lease.isCommitted = true;
    return true;
  }

  /** A commit that timed out can be applied just before the next one, which then fails. */
  async #followsOwnCommit(job: Job, queue: string, error: unknown): Promise<boolean> {
    const isLost = error instanceof CourantError && ["not-open", "lease-lost"].includes(error.code);
    if (!isLost || !job.lease.mayHaveResult) return false;
    const { copies = [] } = await fetchStatus(this.#link, job.id, { queue });
    return copies.every(({ state }) => state === "retained");
  }

  async #commit(job: Job, completion: Completion, correlationId: string): Promise<void> {
    const { queue, payload, properties } = completion;
    const all = withTrace({ ...properties, correlationId, codec: bytes }, traceOf(job.properties));
    const build = (transaction: Transaction) => {
      transaction.publish(`queue:${queue}/results`, payload, all);
      transaction.ack(job);
    };
    try {
      await transact(this.#link, build, true);
    } catch (error) {
      this.#denied.delete(`${queue}/results`);
      job.lease.mayHaveResult ||= error instanceof CourantError && error.outcomeUnknown;
      throw error;
    }
  }

  /** Copies the data, which the caller may change while the requests are in progress. */
  #encode(data: unknown, options: CompleteOptions) {
    if (data instanceof Message) {
      const { contentType, contentEncoding } = data.properties;
      const headers = { ...data.properties.headers, ...options.headers };
      const properties = { contentType, contentEncoding, ...options, headers };
      return { payload: new Uint8Array(data.payload), properties };
    }
    const codec = options.codec ?? this.#link.context.codecs.forValue(data, options.contentType);
    const body = encodeWith(codec, data);
    return {
      payload: typeof body === "string" ? toUtf8(body) : new Uint8Array(body),
      properties: { ...options, contentType: options.contentType ?? codec.contentType },
    };
  }

  /** Runs for each result, because a publish could recreate a deleted queue without its TTL. */
  async #declare(name: string): Promise<void> {
    if (this.#denied.has(name)) return;
    try {
      await callAdmin(this.#link, "declare_queue", { name, settings: SETTINGS });
    } catch (error) {
      const code = error instanceof BrokerError && error.code;
      if (code === "not-allowed") this.#denied.add(name);
      else if (code !== "declared-otherwise") throw error;
    }
  }
}

/** Reports that an earlier commit may have stored a result. */
function withUnknownOutcome({ lease }: Job, error: unknown): unknown {
  const details = { cause: error, outcomeUnknown: true };
  if (lease.isCancelled || error instanceof LeaseLostError) {
    return new LeaseLostError(messageOf(error), details);
  }
  if (error instanceof TimeoutError && !error.outcomeUnknown) {
    return new TimeoutError(error.message, details);
  }
  return error instanceof BrokerError ? error.withUnknownOutcome() : error;
}

function lost({ id }: Job): LeaseLostError {
  return new LeaseLostError(`cannot complete job ${id}: it was canceled, or its lease expired`);
}

function tooLarge(id: string, size: number): string {
  const fix = "Store it elsewhere, and complete the job with a reference to it.";
  return `the result of job ${id} has ${size} bytes, but the limit is 1 MiB. ${fix}`;
}
