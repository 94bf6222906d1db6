/** The dashboard's names for the types of the HTTP API, which are generated in openapi.ts. */
import type * as Api from "./openapi.ts";

export type {
  Channel, ClusterState, Confirmed, Counted, Disk, Due, Explained, Groups, History, Me, Memory,
  MovedMessages, NewToken, NewUser, Permission, Problem, Purged, Push, PushResponse, Rates,
  Redriven, Schedule, Session, Settled, Stuck, Token, Worker, Found as Finding, Group as DeadGroup,
  UserDetails as User,
} from "./openapi.ts";

/** Replaces some fields of a type. */
type With<T, Fields> = Omit<T, keyof Fields> & Fields;

/** A number that JavaScript cannot hold unchanged. `JSON.stringify` writes its digits. */
export interface ExactNumber {
  rawJSON: string;
}

/** The value of a header, after json.ts has parsed it. */
export type HeaderValue = string | number | ExactNumber | boolean | null;

interface Headers {
  headers?: Record<string, HeaderValue>;
}

export type SettingValue = Exclude<Api.Policies[keyof Api.Policies], undefined>;
export type Settings = Record<string, SettingValue>;

// The broker sends null for the fields that these schemas do not require.
export type Overview = With<Api.Overview,
  Required<Pick<Api.Overview, "connections" | "oldest" | "disk" | "memory">>>;
export type Consumer = With<Api.Consumer, Required<Pick<Api.Consumer, "settled" | "oldest">>>;

export type Page<T> = With<Api.Page<T>, Required<Pick<Api.Page<T>, "next">>>;
export type Redrive = Required<Omit<Api.Redrive, "dry_run">>;

export type Role = Required<Omit<Api.Role, "rabbitmq">> & Pick<Api.Role, "rabbitmq">;

export type Exchange = With<Api.Exchange, { may?: Api.Permission[] }>;
export type Policy = With<Api.Policy, { settings: Settings }>;
export type Applied = With<Required<Api.Applied>,
  { settings: Settings; sources: Record<string, "policy" | "operator_policy"> }>;
export type Queue = With<Api.Queue,
  { policies: Settings; applied?: Applied; may: Api.Permission[]; owner?: string }>;

/** The fields of all forms of a rule. */
type AllFields<T> = (T extends unknown ? (one: T) => void : never) extends (all: infer All) => void
  ? Partial<All> : never;
export type Rule = With<AllFields<Api.Rule>, Headers & { match?: string }>;
export type Binding = With<Api.Binding, { rule: Rule }>;
export type Route = With<Api.Way, { steps: Binding[] }>;

export type Message = With<Api.Received, Headers & { dedup_key?: string }>;
export type QueuedMessage = With<Api.Waiting, { message: Message }>;
export type NewMessage = With<Api.NewMessage,
  { payload?: string; properties: Record<string, unknown> }>;

/** A message with its queue. Only the admin API adds `first_id` and `bytes`. */
export interface Listed extends QueuedMessage {
  queue: string;
  /** The ID that the publisher received. */
  first_id?: string;
  /** The size of the whole body, of which `message` may have only the start. */
  bytes?: number;
}

export interface MessageEvent {
  time: number;
  queue: string;
  event: string;
  cause: string;
  consumer: string;
  reason: string;
}

/** The details that a consumer has sent with a nack or a reject. */
export interface Failure {
  time?: number;
  queue?: string;
  reason?: string;
  stack: string;
  host: string;
  duration_ms?: number;
}

export interface MessageStatus {
  state: string;
  copies: Listed[];
  events: MessageEvent[];
  /** The time back to which the broker remembers outcomes. */
  since: number;
  published?: number;
  /** Oldest first. */
  failures?: Failure[];
  result: Listed | null;
}

export type Cluster = With<Api.ClusterStatus, { shards?: Shard[] }>;
export type ClusterNode = Api.NodeStatus;
export type Shard = With<Api.ShardStatus, { state: Exclude<Api.ClusterState, "standalone"> }>;
