/// <reference lib="esnext.disposable" preserve="true" />

/** The exports that Node.js and browsers have in common. */

export type { QueueSettings, Size } from "./admin/settings.js";
export type * from "./admin/types.js";
export type { Client } from "./client.js";
export { type Config, parseConfig } from "./config.js";
export { type Handler, type Job, Reject, Snooze } from "./consume/job.js";
export type { Middleware } from "./consume/middleware.js";
export type { ReceivedMessage } from "./consume/received.js";
export type { RequestOptions } from "./consume/requester.js";
export type { SubscribeOptions, Subscription } from "./consume/subscription.js";
export type { Worker, WorkerDefaults, WorkerOptions } from "./consume/worker.js";
export {
  BrokerError,
  CancelledError,
  ClosedError,
  ConfigError,
  ConnectionError,
  CourantError,
  DecodeError,
  LeaseLostError,
  QueueFullError,
  type Retry,
  TimeoutError,
  UnroutableError,
  WebhookError,
} from "./errors.js";
export { type CompleteOptions, NoResultError, type ResultOptions } from "./jobs/results.js";
export type {
  JobCopy,
  JobEvent,
  JobFailure,
  JobOptions,
  JobState,
  JobStatus,
} from "./jobs/status.js";
export type { ConnectOptions, Logger, TlsOptions, TokenSource } from "./net/options.js";
export { bytes, type Codec, json, msgpack, text } from "./payload/codecs.js";
export type { Format } from "./payload/envelope.js";
export { Message } from "./payload/message.js";
export type { Schema } from "./payload/schema.js";
export type { Confirm, PublishOptions } from "./publish/confirmed.js";
export type { MessageOptions } from "./publish/outgoing.js";
export type { Publisher, PublisherOptions, PublisherStats, WhenFull } from "./publish/publisher.js";
export type { Transaction } from "./publish/transaction.js";
export type { Queue, QueueOptions } from "./queue.js";
export type {
  Database,
  LibsqlTransaction,
  MysqlConnection,
  PostgresClient,
  SqliteDatabase,
} from "./sql/drivers.js";
export { type Dialect, type Executor, executor, type Statement } from "./sql/executor.js";
export { type InboxKey, type InboxOptions, inbox } from "./sql/inbox.js";
export type { Outbox, OutboxMessageOptions, OutboxOptions } from "./sql/outbox.js";
export type { Duration } from "./time.js";
export type { Tracing } from "./tracing.js";
export {
  verifyWebhook,
  type Webhook,
  type WebhookHeaders,
  type WebhookOptions,
} from "./webhook.js";
export type { Destination } from "./wire/destination.js";
export type { HeaderValue, Properties } from "./wire/properties.js";
export type { ConfirmLevel } from "./wire/replies.js";
