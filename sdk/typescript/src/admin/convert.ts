/** Converts between the broker's admin JSON and this package's names. */

import type { Destination } from "../wire/destination.js";
import type * as types from "./types.js";

export type Json = Record<string, unknown>;

interface RawQueue extends Omit<types.QueueInfo, "rates" | "oldest"> {
  open: number;
  oldest?: number | null;
  rates?: { published: number; delivered: number; settled: number };
  left?: Record<string, number>;
  policies: Json;
}

interface RawExchange extends types.ExchangeInfo {
  kind: types.ExchangeType;
  auto_delete: boolean;
}

interface RawClient {
  session: string;
  client_id: string;
  door: string;
  open: number;
}

interface RawLists {
  queues: RawQueue;
  exchanges: RawExchange;
  bindings: types.BindingInfo;
  subscriptions: RawClient & {
    to: Destination;
    credit?: number;
    dropped: number;
    stalled: boolean;
  };
  sessions: RawClient & { user: string; source?: string; since: number; subscriptions: number };
  schedules: Omit<types.ScheduleInfo, "next"> & { next: number[] };
  namespaces: { name: string };
}

export type Raw<What extends keyof types.Lists> = RawLists[What];

export const CONVERT: { [What in keyof types.Lists]: (raw: Raw<What>) => types.Lists[What] } = {
  queues: (raw) => ({
    name: raw.name,
    ready: raw.ready,
    delayed: raw.delayed,
    unacked: raw.open,
    bytes: raw.bytes,
    retained: raw.retained,
    subscriptions: raw.subscriptions,
    oldest: typeof raw.oldest === "number" ? new Date(raw.oldest) : undefined,
    rates: {
      published: raw.rates?.published ?? 0,
      delivered: raw.rates?.delivered ?? 0,
      acknowledged: raw.rates?.settled ?? 0,
    },
    removed: raw.left ?? {},
    settings: renameKeys(raw.policies, /_([a-z])/g, (_, letter) => letter.toUpperCase()),
  }),
  exchanges: (raw) => ({
    name: raw.name,
    type: raw.kind,
    internal: raw.internal,
    autoDelete: raw.auto_delete,
    alternate: raw.alternate ?? undefined,
    bindings: raw.bindings,
  }),
  bindings: ({ from, to, rule }) => ({ from, to, rule }),
  subscriptions: (raw) => ({
    ...client(raw),
    source: raw.to,
    prefetch: raw.credit ?? undefined,
    dropped: raw.dropped,
    stalled: raw.stalled,
  }),
  sessions: (raw) => ({
    ...client(raw),
    user: raw.user,
    address: raw.source ?? undefined,
    since: new Date(raw.since),
    subscriptions: raw.subscriptions,
  }),
  schedules: ({ name, cron, zone, to, paused, next }) => {
    return { name, cron, zone, to, paused, next: next.map((ms) => new Date(ms)) };
  },
  namespaces: ({ name }) => ({ name }),
};

function client(raw: RawClient) {
  return { session: raw.session, clientId: raw.client_id, protocol: raw.door, unacked: raw.open };
}

export function snakeKeys(object: object): Json {
  return renameKeys(object, /([A-Z])/g, (_, letter) => `_${letter.toLowerCase()}`);
}

function renameKeys(object: object, pattern: RegExp, by: (all: string, letter: string) => string) {
  const entries = Object.entries(object);
  return Object.fromEntries(entries.map(([key, value]) => [key.replace(pattern, by), value]));
}
