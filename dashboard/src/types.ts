/** The broker's responses, as described by /openapi.json. Times are milliseconds since 1970. */

export type Permission = "publish" | "consume" | "configure" | "inspect";

export interface Page<T> {
  items: T[];
  next: string | null;
  total?: number;
  missing_shards?: number[];
}

export interface Me {
  user: string;
  login: boolean;
  namespace: string;
  namespaces: string[];
  may: Permission[];
  /** The permissions that the user has on every name in the namespace. */
  may_all: Permission[];
  /** Whether the user may inspect everything in all namespaces. */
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
  /** Null without the inspect permission for the whole namespace, as are disk and memory. */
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
  /** The number of acknowledged messages that are kept for replay. */
  retained: number;
  retained_bytes: number;
  subscriptions: number;
  /** The ID of the connection that owns an exclusive queue. */
  owner?: string;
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
  auto_delete: boolean;
  /** The number of bindings that have this exchange as their source. */
  bindings: number;
  alternate?: string | null;
  policy?: string;
  /** The policy's alternate exchange, which applies if `alternate` is absent. */
  policy_alternate?: string;
  may?: Permission[];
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
  /** The number of acks, nacks and rejects. Null for a live subscription. */
  settled: number | null;
  /** When its oldest unacked message was delivered. */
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
  /** Totals since the client connected. */
  published: number;
  settled: number;
  /** Empty unless the protocol is AMQP. */
  channels: Channel[];
}

export interface Channel {
  number: number;
  consumers: number;
  unacked: number;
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

/** A number that JavaScript cannot hold unchanged. `JSON.stringify` writes its digits. */
export interface ExactNumber {
  rawJSON: string;
}

export type HeaderValue = string | number | ExactNumber | boolean | null;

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

export interface QueuedMessage {
  id: string;
  state: string;
  until?: number | null;
  /** When the message entered the queue. */
  enqueued?: number;
  priority?: number;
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
  /** A description of the cron expression. */
  about: string;
  zone: string;
  missed: "once" | "all" | "skip";
  paused: boolean;
  to: string;
  key?: string;
  ttl_ms?: number | null;
  /** Empty while the schedule is paused. */
  next: number[];
  ran?: number | null;
  /** The reason why the last run is still pending. */
  problem?: string | null;
}

export interface Due {
  about: string;
  next: number[];
  /** The same times in the schedule's time zone, such as 2026-12-21 06:00:00+01:00. */
  local: string[];
}

export type ClusterState =
  "standalone" | "forming" | "healthy" | "degraded" | "no-leader" | "no-majority";

/** A cluster as the responding node sees it. */
export interface Cluster {
  state: ClusterState;
  id: string | null;
  /** The address of the responding node. */
  node: string | null;
  leader: string | null;
  term: number;
  nodes: ClusterNode[];
  problems: string[];
  leader_changes: number;
  repairs: number;
  /** These two are present only with several shards. The leader and the term are then shard 0's. */
  shards?: Shard[];
  placement?: { replicas: number; balanced: boolean; moving: string | null };
}

export interface Shard {
  shard: number;
  state: Exclude<ClusterState, "standalone">;
  leader: string | null;
  term: number;
  replicas: Pick<ClusterNode, "address" | "role" | "online" | "lag" | "repairing">[];
}

/** A node of a cluster. If it is offline, the values are the last known ones. */
export interface ClusterNode {
  address: string;
  id: string | null;
  role: "leader" | "follower" | "joining" | "peer";
  online: boolean;
  version: string | null;
  lag: number | null;
  clock_skew_ms: number | null;
  users_differ: boolean;
  disk_low: boolean;
  repairing: boolean;
}

export type PushOutcome =
  | "delivered" | "failed" | "rejected" | "throttled" | "gone" | "unreachable";

/** A response of a push subscription's endpoint, or a failure to reach it. */
export interface PushResponse {
  at: number;
  outcome: PushOutcome;
  status?: number;
  duration_ms: number;
  /** The endpoint chose this text. It is empty unless the user may consume the queue. */
  text: string;
}

export interface Push {
  name: string;
  /** Absent for dial-back. */
  from?: string;
  url: string;
  concurrency: number;
  timeout_ms: number;
  rate?: number;
  /** The names of the custom headers. The broker never returns their values. */
  headers: string[];
  paused: boolean;
  owner?: string;
  state: string;
  problem?: string;
  in_flight: number;
  current_concurrency: number;
  counts: Record<PushOutcome, number>;
  /** Newest first. */
  responses: PushResponse[];
  last_failure?: PushResponse;
  rotated?: number;
  /** Present only in the responses to creating a webhook and to rotating its secret. */
  secret?: string;
}
