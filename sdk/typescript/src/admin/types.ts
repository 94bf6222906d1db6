import type { Destination } from "../wire/destination.js";
import type { QueueSettings } from "./settings.js";

export type ExchangeType = "direct" | "fanout" | "topic" | "headers" | "hash";

export interface ExchangeSettings {
  /** The default is `direct`. */
  type?: ExchangeType | undefined;
  /** Only other exchanges can route messages to it. */
  internal?: boolean | undefined;
  /** Deletes the exchange when its last binding is removed. */
  autoDelete?: boolean | undefined;
  /** The name of the exchange that receives unroutable messages. */
  alternate?: string | undefined;
}

/** Creates a durable subscriber of a topic. The other settings apply to its queue. */
export interface SubscriberSettings extends QueueSettings {
  subscriber: string;
}

/** New values for settings. `null` resets a setting to its default. */
export type QueueChanges = { [Name in keyof QueueSettings]?: QueueSettings[Name] | null };

/** Selects the messages of a binding. The form depends on the type of the exchange. */
export type BindingRule =
  | { key: string }
  | { weight: number }
  | { headers: Record<string, string | number | boolean | null>; match?: "all" | "any" };

export interface DeleteOptions {
  /** Deletes this durable subscriber instead of the topic. */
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
  /** When the oldest message was published. */
  oldest: Date | undefined;
  /** Messages per second. */
  rates: { published: number; delivered: number; acknowledged: number };
  /** The number of messages that were removed without an ack, by cause, such as `expired`. */
  removed: Record<string, number>;
  /** The queue's own settings, with durations in milliseconds and sizes in bytes. */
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
  /** The name of the exchange or topic. */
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
  /** The client is not reading fast enough to receive more. */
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
  /** The next runs. */
  next: Date[];
}

/** The item type of each list. */
export interface Lists {
  queues: QueueInfo;
  exchanges: ExchangeInfo;
  bindings: BindingInfo;
  subscriptions: SubscriptionInfo;
  sessions: SessionInfo;
  schedules: ScheduleInfo;
  namespaces: { name: string };
}

export interface ListOptions {
  /** Limits bindings and subscriptions to those of one queue, topic or exchange. */
  of?: Destination | undefined;
  /** Includes the objects that the broker manages itself. */
  internal?: boolean | undefined;
}

export interface Finding {
  sentence: string;
  /** A shell command that would help, if there is one. */
  command: string | undefined;
}

export interface RedriveOptions {
  /** Selects messages by ID. */
  ids?: readonly string[] | undefined;
  /** Selects messages by why they were dead-lettered, such as `rejected` or `expired`. */
  cause?: string | undefined;
  /** Selects messages by the exact text of their last error. */
  error?: string | undefined;
  /** The maximum number of messages per second. */
  rate?: number | undefined;
  /** Only counts the messages. */
  dryRun?: boolean | undefined;
}
