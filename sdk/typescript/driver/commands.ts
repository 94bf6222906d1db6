/** The scenario driver's commands, for both Node.js and browsers. See sdk/runner/README.md. */

import type {
  Client,
  Destination,
  Handler,
  Job,
  JobStatus,
  Message,
  Publisher,
  TokenSource,
} from "../src/api.js";
import {
  BrokerError,
  CourantError,
  json,
  type Middleware,
  msgpack,
  NoResultError,
  type PublishOptions,
  QueueFullError,
  Reject,
  Snooze,
  type WhenFull,
} from "../src/api.js";
import type { TestBroker } from "../src/testing.js";

type Optional<Name extends string, Value> = { [Key in Name]?: Value };

interface Sendable
  extends Optional<"text" | "hex" | "content_type" | "content_encoding" | "app_id", string>,
    Optional<"correlation_id" | "reply_to" | "ordering" | "dedup", string>,
    Optional<"size" | "timestamp" | "priority" | "ttl_ms" | "delay_ms" | "timeout_ms", number>,
    Optional<"json" | "msgpack", unknown> {
  to: Destination;
  headers?: Record<string, string | number | boolean>;
}

interface Action
  extends Optional<"sleep_ms" | "block_ms" | "snooze_ms", number>,
    Optional<"crash_on" | "result" | "reply" | "fail" | "reject", string> {
  forward?: Destination;
  detach?: Destination;
  enqueue?: Destination;
  commit?: Destination;
  ackless?: boolean;
  complete?: unknown;
}

interface Layer extends Optional<"skip_on", string> {
  name: string;
}

export interface Command
  extends Sendable,
    Optional<"url" | "config" | "token" | "ca_file" | "cert_file" | "key_file", string>,
    Optional<"token_url" | "subscriber" | "when_full", string>,
    Optional<"queue_size" | "rate" | "max_retries" | "connections" | "keys", number>,
    Optional<"concurrency" | "buffer" | "lease_ms" | "grace_ms", number> {
  op: string;
  id: string;
  from: Destination;
  count: number;
  ms: number;
  declare?: boolean;
  messages?: Sendable[];
  actions?: Action[];
  middleware?: Layer[];
  settings?: Optional<"max_attempts" | "max_length" | "retry_delay_ms", number>;
}

/** Returns the token source of a `connect` command, if it has one. */
export function tokenSourceOf(url: string | undefined): TokenSource | undefined {
  if (url === undefined) return undefined;
  return async ({ signal }) => {
    const response = await fetch(url, { signal });
    if (!response.ok) throw new Error(`status ${response.status}`);
    return response.text();
  };
}

/** The parts of the driver that depend on the platform. */
export interface Host {
  connect(command: Command): Promise<Client>;
  write(line: string): void;
  shutdownSignal(): AbortSignal;
  /** Publishes in the way that continues the job's trace. */
  forward(client: Client, job: Job, to: Destination, text: string): Promise<unknown>;
  /** A browser cannot start a broker. */
  startBroker?: () => Promise<TestBroker>;
}

export class Driver {
  readonly #host: Host;
  #client!: Client;
  #publisher!: Publisher;
  #broker: TestBroker | undefined;

  constructor(host: Host) {
    this.#host = host;
  }

  /** Executes one command line and writes its result. */
  async execute(line: string): Promise<void> {
    try {
      this.#emit({ ok: (await this.#run(JSON.parse(line))) ?? {} });
    } catch (error) {
      this.#emit({ error: describeError(error) });
    }
  }

  #emit(value: object): void {
    this.#host.write(JSON.stringify(value));
  }

  async #run(command: Command): Promise<unknown> {
    const { to } = command;
    if (command.op.startsWith("test_")) return this.#test(command);
    switch (command.op) {
      case "connect":
        this.#client = await this.#host.connect(command);
        return;
      case "publish":
        return this.#client.publish(to, ...toMessage(command));
      case "transaction":
        return this.#client.transaction((transaction) => {
          for (const it of command.messages ?? []) transaction.publish(it.to, ...toMessage(it));
        });
      case "request":
        return describe(await this.#client.request(to, ...toMessage(command)));
      case "status":
        return describeStatus(await this.#client.jobStatus(command.id));
      case "cancel":
        return { canceled: await this.#client.cancel(command.id) };
      case "job_result":
        return describe(await this.#client.result(command.id, { timeout: command.timeout_ms }));
      case "subscribe":
        return this.#subscribe(command);
      case "publisher":
        this.#publisher = this.#client.publisher({
          queueSize: command.queue_size,
          whenFull: command.when_full?.replace("_", "-") as WhenFull | undefined,
          rate: command.rate,
          maxRetries: command.max_retries,
          connections: command.connections,
        });
        return;
      case "enqueue":
        return this.#enqueue(command);
      case "flush":
        return this.#publisher.flush();
      case "work":
        return this.#work(command);
      default:
        return administer(this.#client, command);
    }
  }

  async #test({ op, to, from, ms, json: data, actions }: Command): Promise<unknown> {
    if (op === "test_broker") this.#broker = await this.#host.startBroker?.();
    const broker = this.#broker;
    if (!broker) throw new Error(`${op} needs a test broker`);
    const handler = this.#handlerFor(actions);
    const raised = (error: Error) => ({ raised: error.message });
    switch (op) {
      case "test_broker":
        await this.#client?.close();
        this.#client = await broker.connect();
        return;
      case "test_jobs": {
        const jobs = await broker.jobs(to as `queue:${string}`);
        return { jobs: jobs.map(({ data, state }) => ({ data, state })) };
      }
      case "test_advance":
        return broker.advance(ms);
      case "test_deliver_twice":
        return broker.deliverTwice();
      case "test_run_all":
        return broker.runAll({ [from]: handler }).then((count) => ({ count }), raised);
      case "test_call":
        return broker.call(handler, data, { codec: json }).catch(raised);
      default:
        throw new Error(`unknown command ${op}`);
    }
  }

  async #subscribe({ to, count }: Command): Promise<object> {
    const subscription = await this.#client.subscribe(to);
    const messages: object[] = [];
    this.#emit({ event: "subscribed" });
    for await (const message of subscription) {
      if (messages.push(describe(message)) === count) break;
    }
    return { messages };
  }

  async #enqueue({ to, count, keys }: Command): Promise<object> {
    let full = 0;
    for (let i = 0; i < count; i++) {
      try {
        const ordering = keys ? `k${i % keys}` : undefined;
        await this.#publisher.send(to, `m${i}`, { dedup: `m${i}`, ordering });
      } catch (error) {
        if (!(error instanceof QueueFullError)) throw error;
        full += 1;
      }
    }
    return { full };
  }

  #handlerFor(actions: Action[] = []): Handler {
    return (job) => this.#handle(job, actions[Math.min(job.attempt, actions.length) - 1] ?? {});
  }

  #work(command: Command): Promise<void> {
    return this.#client.work(command.from, this.#handlerFor(command.actions), {
      subscriber: command.subscriber,
      concurrency: command.concurrency,
      buffer: command.buffer,
      lease: command.lease_ms,
      timeout: command.timeout_ms,
      grace: command.grace_ms,
      middleware: command.middleware?.map(toMiddleware),
      signal: this.#host.shutdownSignal(),
    });
  }

  async #handle(job: Job, action: Action): Promise<void> {
    this.#emit({
      event: "started",
      message: { ...describe(job), id: job.id, attempt: job.attempt },
    });
    if (action.crash_on === job.data) process.kill(process.pid, "SIGKILL");
    const { detach, enqueue, commit } = action;
    if (detach) void this.#host.forward(this.#client, job, detach, "detached");
    if (action.sleep_ms) await this.#sleep(action.sleep_ms, job.signal);
    if (action.block_ms) block(action.block_ms);
    if (action.forward) await this.#host.forward(this.#client, job, action.forward, "forwarded");
    if (action.result) await this.#client.result(action.result, { timeout: 2000 });
    if (enqueue) await this.#client.publisher().send(enqueue, "enqueued");
    if (commit) {
      await this.#client.transaction((transaction) => {
        transaction.publish(commit, "committed");
        if (!action.ackless) transaction.ack(job);
      });
    }
    if (action.reply !== undefined) await job.reply(action.reply);
    if (action.complete !== undefined) await job.complete(action.complete, { codec: json });
    if (action.fail !== undefined) throw new Error(action.fail);
    if (action.reject !== undefined) throw new Reject(action.reject);
    if (action.snooze_ms !== undefined) throw new Snooze(action.snooze_ms);
    this.#emit({ event: "finished" });
  }

  #sleep(ms: number, signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(resolve, ms);
      signal.addEventListener("abort", () => {
        clearTimeout(timer);
        this.#emit({ event: "cancelled" });
        reject(signal.reason);
      });
    });
  }
}

function toMiddleware({ name, skip_on }: Layer): Middleware {
  return async (job, next) => {
    if (skip_on !== undefined && skip_on === job.data) return;
    try {
      await next();
    } catch (error) {
      throw new Reject(`${name}: ${(error as Error).message}`);
    }
  };
}

async function administer(client: Client, command: Command): Promise<unknown> {
  const { op, from, to, settings } = command;
  const queue = to as `queue:${string}`;
  switch (op) {
    case "declare":
      if (!settings) return client.declare(to);
      return client.declare(queue, {
        maxAttempts: settings.max_attempts,
        maxLength: settings.max_length,
        retryDelay: settings.retry_delay_ms,
      });
    case "bind":
      return client.bind(from, to);
    case "delete":
      return client.delete(to);
    case "purge":
      return { count: await client.purge(queue) };
    case "stats":
      return client.stats(queue);
    case "list":
      return { queues: (await client.list("queues")).map(({ name }) => name) };
    case "explain":
      return { sentences: (await client.explain(to)).map(({ sentence }) => sentence) };
    default:
      throw new Error(`unknown command ${op}`);
  }
}

/** Blocks the thread without using the CPU. */
function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

function toMessage(from: Sendable): [unknown, PublishOptions] {
  const options: PublishOptions = {
    contentType: from.content_type,
    contentEncoding: from.content_encoding,
    correlationId: from.correlation_id,
    replyTo: from.reply_to,
    appId: from.app_id,
    timestamp: from.timestamp === undefined ? undefined : new Date(from.timestamp),
    priority: from.priority,
    ordering: from.ordering,
    dedup: from.dedup,
    ttl: from.ttl_ms,
    delay: from.delay_ms,
    headers: from.headers,
    timeout: from.timeout_ms,
  };
  if (from.json !== undefined) return [from.json, { ...options, codec: json }];
  if (from.msgpack !== undefined) return [from.msgpack, { ...options, codec: msgpack }];
  if (from.size !== undefined) return [pattern(from.size), options];
  const pairs = from.hex?.match(/../g) ?? [];
  return [from.text ?? Uint8Array.from(pairs, (pair) => Number.parseInt(pair, 16)), options];
}

function pattern(size: number): Uint8Array {
  const bytes = new Uint8Array(size);
  for (let i = 0; i < size; i++) bytes[i] = i % 251;
  return bytes;
}

function describe({ data, payload, properties }: Message): object {
  return {
    size: payload.length,
    content_type: properties.contentType,
    content_encoding: properties.contentEncoding,
    correlation_id: properties.correlationId,
    reply_to: properties.replyTo,
    app_id: properties.appId,
    timestamp: properties.timestamp?.getTime(),
    priority: properties.priority,
    ordering: properties.ordering,
    headers: properties.headers,
    ...(data instanceof Uint8Array ? describeBytes(data) : { data }),
  };
}

function describeStatus({ state, events, failures }: JobStatus): object {
  const last = failures?.at(-1);
  const failure = last && { ...last, duration_ms: last.durationMs };
  return { state, events: events.map(({ event }) => event), failure };
}

function describeBytes(bytes: Uint8Array): object {
  if (bytes.length > 1024) return { intact: bytes.every((byte, i) => byte === i % 251) };
  return { hex: Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("") };
}

function describeError(error: unknown): object {
  if (!(error instanceof CourantError)) return { kind: "other", message: String(error) };
  const { code, retry, message, outcomeUnknown: unknown } = error;
  if (error instanceof NoResultError) {
    return { kind: "no_result", state: error.status.state, message };
  }
  if (!(error instanceof BrokerError)) return { kind: code, retry, unknown, message };
  return { kind: "broker", number: error.number, name: code, retry, unknown, message };
}
