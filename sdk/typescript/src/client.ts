import { Admin } from "./admin/admin.js";
import type { Handler } from "./consume/job.js";
import { LiveSubscriptions } from "./consume/live.js";
import type { Publish } from "./consume/origin.js";
import type { ReceivedMessage } from "./consume/received.js";
import { Requester, type RequestOptions } from "./consume/requester.js";
import { type SubscribeOptions, Subscription } from "./consume/subscription.js";
import { type Sources, Worker, type WorkerOptions } from "./consume/worker.js";
import { ClosedError } from "./errors.js";
import { type ResultOptions, Results } from "./jobs/results.js";
import { cancel, type JobOptions, type JobStatus, jobStatus } from "./jobs/status.js";
import { Link } from "./net/link.js";
import { type ConnectOptions, toContext } from "./net/options.js";
import type { Platform } from "./net/platform.js";
import type { Message } from "./payload/message.js";
import { type Confirm, ConfirmedPublisher, type PublishOptions } from "./publish/confirmed.js";
import { Publisher, type PublisherOptions } from "./publish/publisher.js";
import { type Transaction, transact } from "./publish/transaction.js";
import { Queue, type QueueOptions } from "./queue.js";
import { settlesWithin } from "./time.js";
import { type Destination, toTarget } from "./wire/destination.js";

/** A connection to a broker that reconnects by itself. Create one with `connect()`. */
export class Client extends Admin implements AsyncDisposable {
  readonly #link: Link;
  readonly #confirmed: ConfirmedPublisher;
  readonly #live: LiveSubscriptions;
  readonly #results: Results;
  readonly #workers = new Set<Worker>();
  readonly #publishers = new Set<Publisher>();
  readonly #publish: Publish = (to, data, options) => this.publish(to, data, options);
  #requester: Requester | undefined;
  #closing: Promise<void> | undefined;

  /** @internal */
  constructor(link: Link) {
    super(link);
    this.#link = link;
    this.#confirmed = new ConfirmedPublisher(link);
    this.#live = new LiveSubscriptions(link);
    this.#results = new Results(link);
  }

  /** @internal The test helpers run handlers with these. */
  get internals(): { link: Link; publish: Publish; results: Results } {
    return { link: this.#link, publish: this.#publish, results: this.#results };
  }

  /** False while the client is reconnecting, and after it was closed. */
  get connected(): boolean {
    return this.#link.connection !== undefined;
  }

  /**
   * Publishes a message, and resolves when the broker has confirmed it. Concurrent calls are sent
   * in order and in batches. After a reconnect, unconfirmed messages are sent again.
   */
  publish(to: Destination, data: unknown, options: PublishOptions = {}): Promise<Confirm> {
    return this.#confirmed.publish(to, data, options);
  }

  /** Creates a publisher that sends in the background, over connections of its own. */
  publisher(options: PublisherOptions = {}): Publisher {
    this.#checkOpen();
    const { context } = this.#link;
    const publisher = new Publisher(context, { ...context.publisher, ...options }, () => {
      this.#publishers.delete(publisher);
    });
    this.#publishers.add(publisher);
    return publisher;
  }

  /** Runs a worker until its `signal` aborts or the client closes. Resolves after the shutdown. */
  async work<T = unknown>(from: Sources, handler: Handler<T>, options?: WorkerOptions<T>) {
    await this.#createWorker(from, handler, options).done;
  }

  /** Starts a worker in the background, and resolves when it has subscribed. */
  async startWorker<T = unknown>(from: Sources, handler: Handler<T>, options?: WorkerOptions<T>) {
    const worker = this.#createWorker(from, handler, options);
    await worker.started;
    worker.done.catch((error: Error) => {
      this.#link.context.logger.warn(`the worker for ${from} stopped: ${error.message}`);
    });
    return worker;
  }

  /** Returns a typed handle for a queue. It does not contact the broker. */
  queue<T = unknown>(name: string, options: QueueOptions<T> = {}): Queue<T> {
    return new Queue(this, this.#link.context.codecs, name, options);
  }

  /** Subscribes to the live messages of a topic, a topic pattern or an exchange. */
  async subscribe<T = unknown>(from: Destination, options: SubscribeOptions = {}) {
    const target = toTarget(from, options.key);
    const { codecs } = this.#link.context;
    const origin = { target, codec: options.codec, codecs, publish: this.#publish };
    return await new Subscription<T>(origin, options).start(this.#live);
  }

  /** Publishes a message, and waits for a handler to call `reply`. */
  request<T = unknown>(
    to: Destination,
    data: unknown,
    options: RequestOptions = {},
  ): Promise<ReceivedMessage<T>> {
    this.#requester ??= new Requester(
      this.#link.context,
      this.#live,
      this,
      this.#publish,
      () => this.#confirmed.isBlocked,
    );
    return this.#requester.request(to, data, options);
  }

  /**
   * Looks up a job by the ID of its confirm, also after it was dead-lettered, moved or redriven.
   * Like `cancel` and `result`, it also accepts `key:KEY` for the newest job with that `dedup` key.
   */
  jobStatus(id: string, options: JobOptions = {}): Promise<JobStatus> {
    return jobStatus(this.#link, id, options);
  }

  /**
   * Removes every copy of a job, and returns whether there was one. It aborts the `signal` of a
   * running handler, and frees the job's `dedup` key.
   */
  cancel(id: string, options: JobOptions = {}): Promise<boolean> {
    return cancel(this.#link, id, options);
  }

  /**
   * Waits for the value that a job's handler passes to `complete`, also across reconnects. Rejects
   * with a `NoResultError` if none will arrive. Reading a result does not remove it.
   */
  result<T = unknown>(id: string, options: ResultOptions = {}): Promise<Message<T>> {
    return this.#results.wait(id, options);
  }

  /** Applies the publishes and acks that `build` collects atomically, unless it throws. */
  transaction<T>(build: (transaction: Transaction) => T | Promise<T>): Promise<T> {
    return transact(this.#link, build);
  }

  /** Stops the workers, flushes the publishers, waits for outstanding confirms and disconnects. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    await Promise.allSettled(Array.from(this.#workers, (worker) => worker.stop()));
    await Promise.all(Array.from(this.#publishers, (publisher) => publisher.close()));
    await settlesWithin(this.#confirmed.idle(), this.#link.context.timeout);
    await this.#link.close();
  }

  #checkOpen(): void {
    if (this.#link.ended) throw this.#link.ended;
    if (this.#closing) throw new ClosedError("the client is closed");
  }

  #createWorker<T>(from: Sources, handler: Handler<T>, options: WorkerOptions<T> = {}): Worker {
    this.#checkOpen();
    const calls = { publish: this.#publish, results: this.#results };
    const worker = new Worker(this.#link.context, calls, from, handler as Handler, options);
    const forget = () => this.#workers.delete(worker);
    this.#workers.add(worker);
    worker.done.then(forget, forget);
    return worker;
  }
}

/** Combines the arguments of `connect`. */
export function merged(
  target?: string | ConnectOptions,
  overrides?: ConnectOptions,
): ConnectOptions {
  return { ...(typeof target === "string" ? { url: target } : target), ...overrides };
}

/** Implements `connect` for one platform. */
export async function open(
  platform: Platform,
  fallbackUrl: string,
  options: ConnectOptions,
): Promise<Client> {
  const link = new Link(toContext(platform, fallbackUrl, options));
  const client = new Client(link);
  await link.connect();
  return client;
}
