/**
 * The released declarations, which must not be edited. Where a signature names a class, it refers to
 * the current class, because classes with private fields are compared by identity.
 */

import type * as now from "../src/index.js";
import type * as testing from "../src/testing.js";

export interface QueueSettings {
  durable?: boolean | undefined;
  exclusive?: boolean | undefined;
  visibility?: Duration | undefined;
  autoDelete?: boolean | undefined;
  maxLength?: number | undefined;
  maxBytes?: Size | undefined;
  maxMessageBytes?: Size | undefined;
  overflow?: "reject" | "block" | "drop-oldest" | undefined;
  messageTtl?: Duration | undefined;
  expires?: Duration | undefined;
  maxAttempts?: number | undefined;
  retryDelay?: Duration | undefined;
  retryBackoff?: "fixed" | "exponential" | undefined;
  retryDelayMax?: Duration | undefined;
  retryJitter?: boolean | undefined;
  deadLetter?: string | undefined;
  deadLetterKey?: string | undefined;
  singleActive?: boolean | undefined;
  paused?: boolean | undefined;
  maxPriority?: number | undefined;
  dedupWindow?: Duration | undefined;
  retain?: Duration | undefined;
  retainBytes?: Size | undefined;
  fairShare?: boolean | undefined;
  keyConcurrency?: number | undefined;
  keyRate?: number | undefined;
  keyWeights?: string | undefined;
  queueType?: "native" | "classic" | "quorum" | undefined;
  amqpOverflow?: "unset" | "drop-head" | "reject-publish" | "reject-publish-dlx" | undefined;
  consumerTimeout?: Duration | undefined;
}
export type Size = number | `${number}${"B" | "KiB" | "MiB" | "GiB" | "TiB"}`;
export declare class Client extends Admin implements AsyncDisposable {
  get connected(): boolean;
  publish(to: Destination, data: unknown, options?: PublishOptions): Promise<Confirm>;
  publisher(options?: PublisherOptions): now.Publisher;
  work<T = unknown>(from: Sources, handler: Handler<T>, options?: WorkerOptions<T>): Promise<void>;
  startWorker<T = unknown>(
    from: Sources,
    handler: Handler<T>,
    options?: WorkerOptions<T>,
  ): Promise<now.Worker>;
  queue<T = unknown>(name: string, options?: QueueOptions<T>): now.Queue<T>;
  subscribe<T = unknown>(
    from: Destination,
    options?: SubscribeOptions,
  ): Promise<now.Subscription<T>>;
  request<T = unknown>(
    to: Destination,
    data: unknown,
    options?: RequestOptions,
  ): Promise<now.ReceivedMessage<T>>;
  transaction<T>(build: (transaction: Transaction) => T | Promise<T>): Promise<T>;
  close(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}
export interface Config extends ConnectOptions {
  topics: `topic:${string}`[];
  tlsFiles: {
    ca: string | undefined;
    cert: string | undefined;
    key: string | undefined;
  };
  ignoredKeys?: string[] | undefined;
}
export declare function parseConfig(text: string, env?: Environment): Config;
export type Handler<T = unknown> = (job: now.Job<T>) => unknown;
export declare class Job<T = unknown> extends ReceivedMessage<T> {
  readonly attempt: number;
  readonly redelivered: boolean;
  get id(): string;
  get queue(): string | undefined;
  get signal(): AbortSignal;
}
export declare class Reject extends Error {
  override readonly name = "Reject";
}
export declare class Snooze extends Error {
  override readonly name = "Snooze";
  readonly ms: number;
  constructor(duration: Duration);
}
export declare class ReceivedMessage<T = unknown> extends Message<T> {
  readonly source: Destination;
  readonly key: string;
  get publish(): (to: Destination, data: unknown, options?: PublishOptions) => Promise<Confirm>;
  get reply(): (data: unknown, options?: PublishOptions) => Promise<Confirm>;
}
export type RequestOptions = Omit<PublishOptions, "replyTo" | "correlationId" | "mandatory">;
export interface SubscribeOptions {
  key?: string | undefined;
  buffer?: number | undefined;
  codec?: Codec | undefined;
  signal?: AbortSignal | undefined;
}
export declare class Subscription<T = unknown>
  implements AsyncIterable<now.ReceivedMessage<T>>, AsyncDisposable
{
  get dropped(): number;
  [Symbol.asyncIterator](): AsyncGenerator<now.ReceivedMessage<T>, void>;
  close(): void;
  [Symbol.asyncDispose](): Promise<void>;
}
export declare class Worker implements AsyncDisposable {
  readonly done: Promise<void>;
  stop(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}
export type WorkerDefaults = Pick<WorkerOptions, "concurrency" | "buffer" | "lease" | "grace">;
export interface WorkerOptions<T = unknown> {
  concurrency?: number | undefined;
  buffer?: number | undefined;
  lease?: Duration | undefined;
  timeout?: Duration | undefined;
  grace?: Duration | undefined;
  signal?: AbortSignal | undefined;
  subscriber?: string | undefined;
  key?: string | undefined;
  priority?: number | undefined;
  codec?: Codec | undefined;
  schema?: Schema<T> | undefined;
  onError?: ((error: Error, job: now.Job) => void) | undefined;
}
export declare class BrokerError extends CourantError {
  override readonly name = "BrokerError";
  readonly number: number;
  constructor(message: string, number: number, code: string, retry: Retry, details?: Details);
}
export declare class CancelledError extends CourantError {
  override readonly name = "CancelledError";
  readonly reason: string;
  constructor(source: string, reason: string);
}
export declare class ClosedError extends CourantError {
  override readonly name = "ClosedError";
  constructor(message: string, details?: Details);
}
export declare class ConfigError extends CourantError {
  override readonly name = "ConfigError";
  constructor(message: string, details?: Details);
}
export declare class ConnectionError extends CourantError {
  override readonly name = "ConnectionError";
  constructor(message: string, details?: Details);
}
export declare class CourantError extends Error {
  override readonly name: string;
  readonly code: string;
  readonly retry: Retry;
  readonly outcomeUnknown: boolean;
  constructor(message: string, code: string, retry: Retry, details?: Details);
}
export declare class DecodeError extends CourantError {
  override readonly name = "DecodeError";
  constructor(message: string, details?: Details);
}
export declare class LeaseLostError extends CourantError {
  override readonly name = "LeaseLostError";
  constructor(message: string);
}
export declare class QueueFullError extends CourantError {
  override readonly name = "QueueFullError";
  constructor(message: string);
}
export type Retry = "never" | "changed" | "later";
export declare class TimeoutError extends CourantError {
  override readonly name = "TimeoutError";
  constructor(message: string, details?: Details);
}
export declare class UnroutableError extends CourantError {
  override readonly name = "UnroutableError";
  constructor(message: string);
}
export declare class WebhookError extends CourantError {
  override readonly name = "WebhookError";
  readonly reason: "header" | "signature" | "timestamp";
  constructor(reason: now.WebhookError["reason"], detail: string);
}
export interface ConnectOptions {
  url?: string | undefined;
  user?: string | undefined;
  password?: string | undefined;
  token?: string | undefined;
  namespace?: string | undefined;
  name?: string | undefined;
  declare?: boolean | undefined;
  tls?: TlsOptions | undefined;
  wait?: Duration | undefined;
  timeout?: Duration | undefined;
  dialTimeout?: Duration | undefined;
  readTimeout?: Duration | undefined;
  writeTimeout?: Duration | undefined;
  maxPendingBytes?: number | undefined;
  codecs?: readonly Codec[] | undefined;
  publisher?: PublisherOptions | undefined;
  worker?: WorkerDefaults | undefined;
  tracing?: Tracing | undefined;
  logger?: Logger | undefined;
}
export interface Logger {
  info(message: string): void;
  warn(message: string): void;
}
export interface TlsOptions {
  ca?: string | Uint8Array | undefined;
  cert?: string | Uint8Array | undefined;
  key?: string | Uint8Array | undefined;
  passphrase?: string | undefined;
  servername?: string | undefined;
}
export declare const bytes: Codec<Uint8Array>;
export interface Codec<T = unknown> {
  readonly contentType: string | undefined;
  encode(value: T): Uint8Array | string;
  decode(payload: Uint8Array): T;
}
export declare const json: Codec;
export declare const msgpack: Codec;
export declare const text: Codec<string>;
export type Format = "json" | "msgpack" | "binary";
export declare class Message<T = unknown> {
  readonly payload: Uint8Array;
  readonly properties: Readonly<Properties>;
  static from<T>(data: T, options?: FromOptions): now.Message<T>;
  static decode<T = unknown>(input: Uint8Array | string, format?: Format): now.Message<T>;
  get data(): T;
  get headers(): Readonly<Record<string, HeaderValue | undefined>>;
  encode(format?: Format): Uint8Array;
}
export interface Schema<T> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Validated<T> | Promise<Validated<T>>;
  };
}
export interface Confirm {
  readonly id: string;
  readonly duplicate: boolean;
  readonly queues: number;
  readonly level: ConfirmLevel;
}
export interface PublishOptions extends MessageOptions {
  timeout?: Duration | undefined;
  signal?: AbortSignal | undefined;
}
export interface MessageOptions extends Omit<OutgoingProperties, "userId"> {
  key?: string | undefined;
  codec?: Codec | undefined;
  confirm?: ConfirmLevel | undefined;
  durable?: boolean | undefined;
  mandatory?: boolean | undefined;
}
export declare class Publisher implements AsyncDisposable {
  get stats(): PublisherStats;
  send(destination: Destination, data: unknown, options?: MessageOptions): Promise<void>;
  flush({ timeout }?: { timeout?: Duration }): Promise<PublisherStats>;
  close({ timeout }?: { timeout?: Duration }): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}
export interface PublisherOptions {
  queueSize?: number | undefined;
  whenFull?: WhenFull | undefined;
  rate?: number | undefined;
  maxRetries?: number | undefined;
  connections?: number | undefined;
  onError?: ((error: Error, message: now.Message, destination: Destination) => void) | undefined;
}
export interface PublisherStats {
  pending: number;
  confirmed: number;
  dropped: number;
  failed: number;
}
export type WhenFull = (typeof WHEN_FULL)[number];
export interface Transaction {
  publish(destination: Destination, data: unknown, options?: MessageOptions): void;
  ack(job: now.Job): void;
}
export declare class Queue<T = unknown> {
  readonly destination: `queue:${string}`;
  declare(settings?: QueueSettings): Promise<now.Queue<T>>;
  publish(data: T, options?: PublishOptions): Promise<Confirm>;
  work(handler: Handler<T>, options?: WorkerOptions<T>): Promise<void>;
  startWorker(handler: Handler<T>, options?: WorkerOptions<T>): Promise<now.Worker>;
  stats(): Promise<QueueInfo>;
}
export type QueueOptions<T> = Pick<WorkerOptions<T>, "codec" | "schema">;
export type Database = PostgresClient | MysqlConnection | LibsqlTransaction | SqliteDatabase;
export interface LibsqlTransaction {
  execute(statement: { sql: string; args: never[] }): Promise<{
    rows: {
      length: number;
    };
  }>;
}
export interface MysqlConnection {
  execute(sql: string, values: never[]): Promise<unknown>;
  beginTransaction(): Promise<unknown>;
}
export interface PostgresClient {
  query(
    sql: string,
    values: never[],
  ): Promise<{
    rowCount: number | null;
  }>;
}
export interface SqliteDatabase {
  prepare(sql: string): {
    run(...values: never[]): {
      changes: number | bigint;
    };
  };
}
export interface InboxKey {
  readonly id: string;
  readonly queue: string | undefined;
}
export interface InboxOptions {
  table?: string | undefined;
}
export declare function inbox<Tx extends Database>(
  tx: Tx,
  message: InboxKey,
  options?: InboxOptions,
): Result<Tx, boolean>;
export declare class Outbox<Tx extends Database> {
  publish(to: Destination, data: unknown, options?: OutboxMessageOptions): Result<Tx, void>;
}
export type OutboxMessageOptions = Pick<MessageOptions, keyof typeof STORED>;
export interface OutboxOptions {
  table?: string | undefined;
  codecs?: readonly Codec[] | undefined;
  tracing?: Tracing | undefined;
}
export type Duration = number | `${number}${"ms" | "s" | "m" | "h" | "d"}`;
export interface Tracing {
  publish(destination: Destination, headers: Headers): (error?: Error) => void;
  process(job: now.Job, run: () => unknown): unknown;
}
export declare function verifyWebhook(
  secret: string | readonly string[],
  headers: WebhookHeaders,
  body: Uint8Array | ArrayBuffer | string,
  options?: WebhookOptions,
): Promise<Webhook>;
export interface Webhook {
  id: string;
  timestamp: Date;
}
export type WebhookHeaders =
  | {
      get(name: string): string | null | undefined;
    }
  | Readonly<Record<string, string | readonly string[] | undefined>>;
export interface WebhookOptions {
  tolerance?: Duration | undefined;
  now?: Date | undefined;
}
export type Destination = `queue:${string}` | `topic:${string}` | `exchange:${string}`;
export type HeaderValue = null | boolean | number | bigint | string | Uint8Array | Date;
export interface Properties {
  contentType?: string | undefined;
  contentEncoding?: string | undefined;
  headers?: Record<string, HeaderValue | undefined> | undefined;
  correlationId?: string | Uint8Array | undefined;
  replyTo?: string | undefined;
  timestamp?: Date | undefined;
  appId?: string | undefined;
  userId?: string | undefined;
  ttl?: Duration | undefined;
  priority?: number | undefined;
  ordering?: string | Uint8Array | undefined;
  delay?: Duration | undefined;
  deliverAt?: Date | undefined;
  dedup?: string | Uint8Array | undefined;
}
export type ConfirmLevel = "committed" | "written" | "memory";
export type ExchangeType = "direct" | "fanout" | "topic" | "headers" | "hash";
export interface ExchangeSettings {
  type?: ExchangeType | undefined;
  internal?: boolean | undefined;
  autoDelete?: boolean | undefined;
  alternate?: string | undefined;
}
export interface SubscriberSettings extends QueueSettings {
  subscriber: string;
}
export type QueueChanges = {
  [Name in keyof QueueSettings]?: QueueSettings[Name] | null;
};
export type BindingRule =
  | {
      key: string;
    }
  | {
      weight: number;
    }
  | {
      headers: Record<string, string | number | boolean | null>;
      match?: "all" | "any";
    };
export interface DeleteOptions {
  subscriber?: string | undefined;
  ifEmpty?: boolean | undefined;
  ifUnused?: boolean | undefined;
}
export interface QueueInfo {
  name: string;
  ready: number;
  delayed: number;
  unacked: number;
  bytes: number;
  retained: number;
  subscriptions: number;
  oldest: Date | undefined;
  rates: {
    published: number;
    delivered: number;
    acknowledged: number;
  };
  removed: Record<string, number>;
  settings: QueueSettings;
}
export interface ExchangeInfo {
  name: string;
  type: ExchangeType;
  internal: boolean;
  autoDelete: boolean;
  alternate: string | undefined;
  bindings: number;
}
export interface BindingInfo {
  from: string;
  to: Destination;
  rule: BindingRule;
}
export interface SubscriptionInfo {
  source: Destination;
  session: string;
  clientId: string;
  protocol: string;
  prefetch: number | undefined;
  unacked: number;
  dropped: number;
  stalled: boolean;
}
export interface SessionInfo {
  session: string;
  clientId: string;
  protocol: string;
  user: string;
  address: string | undefined;
  since: Date;
  subscriptions: number;
  unacked: number;
}
export interface ScheduleInfo {
  name: string;
  cron: string;
  zone: string;
  to: Destination;
  paused: boolean;
  next: Date[];
}
export interface Lists {
  queues: QueueInfo;
  exchanges: ExchangeInfo;
  bindings: BindingInfo;
  subscriptions: SubscriptionInfo;
  sessions: SessionInfo;
  schedules: ScheduleInfo;
  namespaces: {
    name: string;
  };
}
export interface ListOptions {
  of?: Destination | undefined;
  internal?: boolean | undefined;
}
export interface Finding {
  sentence: string;
  command: string | undefined;
}
export interface RedriveOptions {
  ids?: readonly string[] | undefined;
  cause?: string | undefined;
  error?: string | undefined;
  rate?: number | undefined;
  dryRun?: boolean | undefined;
}
export declare function connect(
  url?: string | ConnectOptions,
  options?: ConnectOptions,
): Promise<now.Client>;
export declare function outbox<Tx extends Database>(
  tx: Tx,
  options?: OutboxOptions,
): now.Outbox<Tx>;
export declare function loadConfig(file: string | URL): Promise<Config>;
export declare function fromConfig(
  file: string | URL,
  options?: ConnectOptions,
): Promise<now.Client>;
export declare function shutdownSignal(): AbortSignal;
export interface BrokerOptions {
  binary?: string | undefined;
  args?: readonly string[] | undefined;
  env?: Readonly<Record<string, string>> | undefined;
}
export declare class TestBroker implements AsyncDisposable {
  get url(): string;
  get wsUrl(): string;
  get httpUrl(): string;
  connect(options?: ConnectOptions): Promise<now.Client>;
  kill(): Promise<void>;
  restart(): Promise<void>;
  stop(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}
export declare function startBroker(options?: BrokerOptions): Promise<testing.TestBroker>;
export declare function openTelemetry(tracer?: import("@opentelemetry/api").Tracer): Tracing;
declare class Admin {
  declare(queue: QueueName, settings?: QueueSettings): Promise<void>;
  declare(topic: TopicName, subscriber?: SubscriberSettings): Promise<void>;
  declare(exchange: ExchangeName, settings?: ExchangeSettings): Promise<void>;
  declare(destination: Destination): Promise<void>;
  configure(queue: QueueName, changes: QueueChanges): Promise<void>;
  bind(from: Destination, to: Destination, rule?: BindingRule): Promise<void>;
  unbind(from: Destination, to: Destination, rule?: BindingRule): Promise<void>;
  delete(destination: Destination, options?: DeleteOptions): Promise<void>;
  purge(queue: QueueName): Promise<number>;
  redrive(deadLetters: QueueName, options?: RedriveOptions): Promise<number>;
  stats(queue: QueueName): Promise<QueueInfo>;
  stats(exchange: TopicName | ExchangeName): Promise<ExchangeInfo>;
  stats(): Promise<Record<string, number>>;
  list<What extends keyof Lists>(what: What, options?: ListOptions): Promise<Lists[What][]>;
  explain(
    destination: Destination,
    options?: {
      message?: string;
      key?: string;
    },
  ): Promise<Finding[]>;
}
type Sources = Destination | readonly Destination[];
type Environment = Readonly<Record<string, string | undefined>>;
interface Details {
  cause?: unknown;
  outcomeUnknown?: boolean;
}
type FromOptions = OutgoingProperties & {
  codec?: Codec | undefined;
};
type Validated<T> =
  | {
      readonly value: T;
      readonly issues?: undefined;
    }
  | {
      readonly issues: readonly Issue[];
    };
interface OutgoingProperties extends Omit<Properties, "ordering" | "dedup"> {
  ordering?: Key | undefined;
  dedup?: Key | undefined;
}
declare const WHEN_FULL: readonly ["block", "drop-new", "drop-old", "fail"];
type Result<Tx extends Database, T> = Tx extends SqliteDatabase ? T : Promise<T>;
declare const STORED: {
  readonly contentType: true;
  readonly headers: true;
  readonly ordering: true;
  readonly dedup: true;
  readonly priority: true;
  readonly ttl: true;
  readonly delay: true;
  readonly deliverAt: true;
  readonly key: true;
  readonly codec: true;
};
type Headers = NonNullable<Properties["headers"]>;
type QueueName = `queue:${string}`;
type TopicName = `topic:${string}`;
type ExchangeName = `exchange:${string}`;
interface Issue {
  readonly message: string;
  readonly path?:
    | ReadonlyArray<
        | PropertyKey
        | {
            readonly key: PropertyKey;
          }
      >
    | undefined;
}
type Key = string | number | bigint | Uint8Array;
