/** What the broker answers, as in /openapi.json. Times are milliseconds since 1970. */

export type Permission = "publish" | "consume" | "configure" | "inspect";

export interface Page<T> {
  items: T[];
  next: string | null;
  total?: number;
}

export interface Me {
  user: string;
  login: boolean;
  namespace: string;
  namespaces: string[];
  may: Permission[];
  /** Whether everything may be inspected, in all namespaces. */
  sees_all?: boolean;
}

export interface Rates {
  published: number;
  delivered: number;
  settled: number;
}

export interface Finding {
  sentence: string;
  command: string;
}

export interface Disk {
  log: number;
  free: number;
  capacity: number;
}

export interface Memory {
  used: number;
  limit: number;
}

export interface Overview {
  version: string;
  started: number;
  now: number;
  status: "ok" | "failing";
  problems: string[];
  queues: number;
  /** Null for whoever may not inspect everything in the namespace, as are disk and memory. */
  connections: number | null;
  consumers: number;
  ready: number;
  delayed: number;
  open: number;
  bytes: number;
  oldest: { queue: string; since: number } | null;
  rates: Rates;
  disk: Disk | null;
  memory: Memory | null;
  dead_letters: number;
  stuck: (Finding & { queue: string })[];
}

type Samples = (number | null)[];

export interface History {
  step: number;
  end: number;
  published: Samples;
  delivered: Samples;
  settled: Samples;
  waiting: Samples;
  bytes: Samples;
}

export type SettingValue = string | number | boolean | null;

export type Settings = Record<string, SettingValue>;

export interface Policy {
  name: string;
  operator: boolean;
  pattern: string;
  apply_to: string;
  priority: number;
  settings: Settings;
  alternate?: string;
}

/** The effect of policies on a queue. */
export interface Applied {
  policy: string | null;
  operator_policy: string | null;
  /** All settings that are in effect. */
  settings: Settings;
  /** The source of each setting that is not the queue's own. */
  sources: Record<string, "policy" | "operator_policy">;
}

export interface Queue {
  name: string;
  ready: number;
  delayed: number;
  open: number;
  bytes: number;
  /** What was handled and is kept, to be delivered again. */
  retained: number;
  retained_bytes: number;
  subscriptions: number;
  /** The queue's own settings. `inEffect` returns those that apply. */
  policies: Settings;
  /** Absent if no policy matches the queue. */
  applied?: Applied;
  left: Record<string, number>;
  oldest?: number | null;
  rates?: Rates;
  may?: Permission[];
}

export interface Exchange {
  name: string;
  kind: string;
  internal: boolean;
  bindings: number;
  alternate?: string | null;
}

export interface Rule {
  key?: string;
  weight?: number;
  headers?: Record<string, HeaderValue>;
  match?: string;
}

export interface Binding {
  from: string;
  to: string;
  rule: Rule;
}

export interface Consumer {
  session: string;
  to: string;
  key?: string;
  credit?: number | null;
  open: number;
  auto: boolean;
  stalled: boolean;
  dropped: number;
  client_id: string;
  door: string;
  /** How many messages it has settled; a live one settles none. */
  settled: number | null;
  /** Since when it has had the oldest that it has not. */
  oldest: number | null;
}

export interface Session {
  session: string;
  door: string;
  user: string;
  source?: string | null;
  client_id: string;
  since: number;
  subscriptions: number;
  open: number;
  held_bytes: number;
  stalled: boolean;
  dropped: number;
  /** Both since the session began. */
  published: number;
  settled: number;
}

export interface Worker {
  worker: number;
  kind: string;
  queue: string;
  done: number;
  ready: number;
}

export type HeaderValue = string | number | boolean | null;

export interface Message {
  exchange?: string;
  key?: string;
  payload?: string | null;
  payload_base64?: string | null;
  headers?: Record<string, HeaderValue>;
  content_type?: string | null;
  content_encoding?: string | null;
  correlation_id?: string | null;
  reply_to?: string | null;
  app_id?: string | null;
  timestamp?: number | null;
}

export interface Waiting {
  id: string;
  state: string;
  until?: number | null;
  deliveries: number;
  failed: number;
  reason?: string;
  user?: string;
  client_id?: string;
  message: Message;
}

export interface DeadGroup {
  queue: string;
  from: string;
  cause: string;
  error: string;
  messages: number;
  oldest: number;
  newest: number;
}

export interface Redrive {
  queue: string;
  cause: string | null;
  error: string | null;
  from: string | null;
  ids: string[] | null;
  rate: number | null;
}

export interface DryRun {
  messages: number;
  to: { to: string; messages: number }[];
}

export interface Route {
  steps: Binding[];
  queues: string[];
  live: number;
}

export interface User {
  name: string;
  roles: string[];
  sessions: number;
}

export interface Schedule {
  name: string;
  cron: string;
  /** The same in words. */
  about: string;
  zone: string;
  missed: "once" | "all" | "skip";
  paused: boolean;
  to: string;
  key?: string;
  ttl_ms?: number | null;
  /** None while it is paused. */
  next: number[];
  ran?: number | null;
  /** Why its last run waits. */
  problem?: string | null;
}

export interface Due {
  about: string;
  next: number[];
  /** The same as a clock in the schedule's zone shows them: 2026-12-21 06:00:00+01:00. */
  local: string[];
}
