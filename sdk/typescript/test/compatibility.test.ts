/** Programs that were written for a release still compile, and find every name at run time. */

import assert from "node:assert/strict";
import { test } from "node:test";
import * as browser from "../src/browser.js";
import * as now from "../src/index.js";
import * as otel from "../src/otel.js";
import * as testing from "../src/testing.js";
import type * as old from "./released-api.js";

type All<Checks extends Record<keyof Checks, true>> = Checks;
/** The current type has every released member, with a type that can replace the released one. */
type Provides<Now, Old> = [Now, keyof Old] extends [Old, keyof Now] ? true : false;
/** Programs also build values of this type, so it may gain only optional members. */
type Same<Now, Old> = [Old] extends [Now] ? Provides<Now, Old> : false;
/** TypeScript lets a method narrow its parameters, so they are compared separately. */
type Arguments<T> = { [Name in keyof T]: T[Name] extends (...all: infer A) => unknown ? A : never };
type Instance<Now, Old> =
  Arguments<Old> extends Pick<Arguments<Now>, keyof Old & keyof Now> ? Provides<Now, Old> : false;

export type Types = All<{
  BindingInfo: Same<now.BindingInfo, old.BindingInfo>;
  BindingRule: Same<now.BindingRule, old.BindingRule>;
  BrokerError: Instance<now.BrokerError, old.BrokerError>;
  BrokerOptions: Same<testing.BrokerOptions, old.BrokerOptions>;
  CancelledError: Instance<now.CancelledError, old.CancelledError>;
  Client: Instance<now.Client, old.Client>;
  ClosedError: Instance<now.ClosedError, old.ClosedError>;
  Codec: Same<now.Codec<Date>, old.Codec<Date>>;
  Config: Same<now.Config, old.Config>;
  ConfigError: Instance<now.ConfigError, old.ConfigError>;
  Confirm: Same<now.Confirm, old.Confirm>;
  ConfirmLevel: Same<now.ConfirmLevel, old.ConfirmLevel>;
  ConnectOptions: Same<now.ConnectOptions, old.ConnectOptions>;
  ConnectionError: Instance<now.ConnectionError, old.ConnectionError>;
  CourantError: Instance<now.CourantError, old.CourantError>;
  Database: Same<now.Database, old.Database>;
  DecodeError: Instance<now.DecodeError, old.DecodeError>;
  DeleteOptions: Same<now.DeleteOptions, old.DeleteOptions>;
  Destination: Same<now.Destination, old.Destination>;
  Duration: Same<now.Duration, old.Duration>;
  ExchangeInfo: Same<now.ExchangeInfo, old.ExchangeInfo>;
  ExchangeSettings: Same<now.ExchangeSettings, old.ExchangeSettings>;
  ExchangeType: Same<now.ExchangeType, old.ExchangeType>;
  Finding: Same<now.Finding, old.Finding>;
  Format: Same<now.Format, old.Format>;
  Handler: Same<now.Handler<Date>, old.Handler<Date>>;
  HeaderValue: Same<now.HeaderValue, old.HeaderValue>;
  InboxKey: Same<now.InboxKey, old.InboxKey>;
  InboxOptions: Same<now.InboxOptions, old.InboxOptions>;
  Job: Instance<now.Job<Date>, old.Job<Date>>;
  LeaseLostError: Instance<now.LeaseLostError, old.LeaseLostError>;
  LibsqlTransaction: Same<now.LibsqlTransaction, old.LibsqlTransaction>;
  ListOptions: Same<now.ListOptions, old.ListOptions>;
  Lists: Same<now.Lists, old.Lists>;
  Logger: Same<now.Logger, old.Logger>;
  Message: Instance<now.Message<Date>, old.Message<Date>>;
  MessageOptions: Same<now.MessageOptions, old.MessageOptions>;
  MysqlConnection: Same<now.MysqlConnection, old.MysqlConnection>;
  Outbox: Instance<now.Outbox<now.PostgresClient>, old.Outbox<now.PostgresClient>>;
  OutboxMessageOptions: Same<now.OutboxMessageOptions, old.OutboxMessageOptions>;
  OutboxOptions: Same<now.OutboxOptions, old.OutboxOptions>;
  PostgresClient: Same<now.PostgresClient, old.PostgresClient>;
  Properties: Same<now.Properties, old.Properties>;
  PublishOptions: Same<now.PublishOptions, old.PublishOptions>;
  Publisher: Instance<now.Publisher, old.Publisher>;
  PublisherOptions: Same<now.PublisherOptions, old.PublisherOptions>;
  PublisherStats: Same<now.PublisherStats, old.PublisherStats>;
  Queue: Instance<now.Queue<Date>, old.Queue<Date>>;
  QueueChanges: Same<now.QueueChanges, old.QueueChanges>;
  QueueFullError: Instance<now.QueueFullError, old.QueueFullError>;
  QueueInfo: Same<now.QueueInfo, old.QueueInfo>;
  QueueOptions: Same<now.QueueOptions<Date>, old.QueueOptions<Date>>;
  QueueSettings: Same<now.QueueSettings, old.QueueSettings>;
  ReceivedMessage: Instance<now.ReceivedMessage<Date>, old.ReceivedMessage<Date>>;
  RedriveOptions: Same<now.RedriveOptions, old.RedriveOptions>;
  Reject: Instance<now.Reject, old.Reject>;
  RequestOptions: Same<now.RequestOptions, old.RequestOptions>;
  Retry: Same<now.Retry, old.Retry>;
  ScheduleInfo: Same<now.ScheduleInfo, old.ScheduleInfo>;
  Schema: Same<now.Schema<Date>, old.Schema<Date>>;
  SessionInfo: Same<now.SessionInfo, old.SessionInfo>;
  Size: Same<now.Size, old.Size>;
  Snooze: Instance<now.Snooze, old.Snooze>;
  SqliteDatabase: Same<now.SqliteDatabase, old.SqliteDatabase>;
  SubscribeOptions: Same<now.SubscribeOptions, old.SubscribeOptions>;
  SubscriberSettings: Same<now.SubscriberSettings, old.SubscriberSettings>;
  Subscription: Instance<now.Subscription<Date>, old.Subscription<Date>>;
  SubscriptionInfo: Same<now.SubscriptionInfo, old.SubscriptionInfo>;
  TestBroker: Instance<testing.TestBroker, old.TestBroker>;
  TimeoutError: Instance<now.TimeoutError, old.TimeoutError>;
  TlsOptions: Same<now.TlsOptions, old.TlsOptions>;
  Tracing: Same<now.Tracing, old.Tracing>;
  Transaction: Same<now.Transaction, old.Transaction>;
  UnroutableError: Instance<now.UnroutableError, old.UnroutableError>;
  Webhook: Same<now.Webhook, old.Webhook>;
  WebhookError: Instance<now.WebhookError, old.WebhookError>;
  WebhookHeaders: Same<now.WebhookHeaders, old.WebhookHeaders>;
  WebhookOptions: Same<now.WebhookOptions, old.WebhookOptions>;
  WhenFull: Same<now.WhenFull, old.WhenFull>;
  Worker: Instance<now.Worker, old.Worker>;
  WorkerDefaults: Same<now.WorkerDefaults, old.WorkerDefaults>;
  WorkerOptions: Same<now.WorkerOptions<Date>, old.WorkerOptions<Date>>;
}>;

const COMMON = [
  "BrokerError",
  "CancelledError",
  "ClosedError",
  "ConfigError",
  "ConnectionError",
  "CourantError",
  "DecodeError",
  "LeaseLostError",
  "QueueFullError",
  "Reject",
  "Snooze",
  "TimeoutError",
  "UnroutableError",
  "WebhookError",
  "bytes",
  "connect",
  "inbox",
  "json",
  "msgpack",
  "outbox",
  "parseConfig",
  "text",
  "verifyWebhook",
] as const;

/** Checks the signatures at compile time, and the names at run time. */
function exported<Name extends keyof typeof old>(
  names: readonly Name[],
  entry: NoInfer<Pick<typeof old, Name>>,
): void {
  for (const name of names) assert.ok(entry[name], name);
}

test("every entry point has its released values", () => {
  exported([...COMMON, "loadConfig", "fromConfig", "shutdownSignal"], now);
  exported(COMMON, browser);
  exported(["openTelemetry"], otel);
  exported(["startBroker"], testing);
  // The constructors of these two classes are internal.
  const messages: Pick<typeof old.Message, "from" | "decode">[] = [now.Message, browser.Message];
  for (const { from, decode } of messages) assert.equal(decode(from(1).encode()).data, 1);
  assert.ok(testing.TestBroker);
});
