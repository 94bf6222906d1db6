/** Looks up and cancels jobs, by the ID that their publisher received or by `key:KEY`. */

import { callAdmin } from "../admin/admin.js";
import { optionCheck } from "../checks.js";
import { ConfigError } from "../errors.js";
import type { Link } from "../net/link.js";
import { fromFields } from "../payload/envelope.js";
import { parseJson } from "../payload/json.js";
import type { Properties } from "../wire/properties.js";

/** One of these names, or one that a newer broker has added. */
type Open<Name extends string> = Name | (string & {});
type QueuedState = "ready" | "delayed" | "blocked" | "delivered" | "leaving" | "dead";

export type JobState = Open<QueuedState | "acked" | "canceled" | "discarded" | "unknown">;

export interface JobStatus {
  state: JobState;
  /** The job's messages that are still in a queue. */
  copies: JobCopy[];
  /** The events that the broker remembers, oldest first. */
  events: JobEvent[];
  /** The details of failed attempts, oldest first. It is absent if the broker reports none. */
  failures?: JobFailure[];
  /** The broker remembers outcomes back to this time. */
  since: Date;
}

/** A job's message in one queue. */
export interface JobCopy {
  queue: string;
  /** The current ID, which changes when the message is dead-lettered, moved or redriven. */
  id: string;
  /** The ID that the publisher received. */
  firstId: string;
  state: Open<QueuedState | "retained">;
  /** When the message entered the queue. */
  enqueued: Date | undefined;
  /** When a delayed message becomes ready. */
  until: Date | undefined;
  deliveries: number;
  /** The number of failed attempts. */
  failed: number;
  /** The reason that a consumer gave for the latest failure, or an empty string. */
  reason: string;
  /** The size of the whole payload. */
  bytes: number;
  /** The first 1 KiB of the payload. */
  preview: Uint8Array;
  properties: Properties;
}

/** A step in a job's history. `cause`, `consumer` and `reason` can be empty. */
export interface JobEvent {
  /** The time of an ack is approximate. */
  time: Date;
  queue: string;
  event: Open<"failed" | "dead_lettered" | "moved" | "canceled" | "discarded" | "acked">;
  /** The broker's name for the cause, such as `nacked` or `expired`. */
  cause: string;
  consumer: string;
  /** The text of the consumer's error. */
  reason: string;
}

/** What a worker has reported about a failed attempt. `reason`, `stack` and `host` can be empty. */
export interface JobFailure {
  time: Date | undefined;
  queue: string;
  /** The error's message. */
  reason: string;
  /** The error with its stack trace and its causes. A timeout has none. */
  stack: string;
  /** The worker's host name. A browser has none. */
  host: string;
  /** How long the handler ran. */
  durationMs: number | undefined;
}

export interface JobOptions {
  /** Restricts the call to the queue with this name, which has no `queue:` prefix. */
  queue?: string | undefined;
}

export interface RawCopy
  extends Pick<JobCopy, "queue" | "id" | "state" | "deliveries" | "failed" | "bytes"> {
  first_id: string;
  enqueued?: number;
  until?: number;
  reason?: string;
  message: unknown;
}

interface RawFailure extends Partial<Pick<JobFailure, "reason" | "stack" | "host">> {
  time?: number;
  queue: string;
  duration_ms?: number;
}

export interface RawStatus {
  state: JobState;
  copies?: RawCopy[];
  events?: (Pick<JobEvent, "queue" | "event"> &
    Partial<Pick<JobEvent, "cause" | "consumer" | "reason">> & { time: number })[];
  failures?: RawFailure[];
  since: number;
  result?: RawCopy | null;
  alarm?: boolean;
}

const checkOptions = optionCheck<JobOptions>("job", { queue: true });

export async function jobStatus(link: Link, id: string, options: JobOptions): Promise<JobStatus> {
  checkOptions(options);
  return toStatus(await fetchStatus(link, id, options));
}

export async function cancel(link: Link, id: string, options: JobOptions): Promise<boolean> {
  checkOptions(options);
  return JSON.parse(await callAdmin(link, "cancel", { ...options, id: checked(id) })).messages > 0;
}

export async function fetchStatus(
  link: Link,
  id: string,
  fields: JobOptions & { result?: boolean },
  timeout?: number,
): Promise<RawStatus> {
  const answer = await callAdmin(link, "message_status", { ...fields, id: checked(id) }, timeout);
  // A header can be a 64-bit integer.
  return parseJson(answer) as RawStatus;
}

export function toStatus({
  state,
  copies = [],
  events = [],
  failures,
  since,
}: RawStatus): JobStatus {
  return {
    state,
    copies: copies.map(toCopy),
    events: events.map(({ time, queue, event, cause = "", consumer = "", reason = "" }) => {
      return { time: new Date(time), queue, event, cause, consumer, reason };
    }),
    ...(failures && { failures: failures.map(toFailure) }),
    since: new Date(since),
  };
}

function toCopy(raw: RawCopy): JobCopy {
  const { payload, properties } = fromFields(raw.message);
  return {
    queue: raw.queue,
    id: raw.id,
    firstId: raw.first_id,
    state: raw.state,
    enqueued: raw.enqueued ? new Date(raw.enqueued) : undefined,
    until: raw.until ? new Date(raw.until) : undefined,
    deliveries: raw.deliveries,
    failed: raw.failed,
    reason: raw.reason ?? "",
    bytes: raw.bytes,
    preview: payload,
    properties,
  };
}

function toFailure(raw: RawFailure): JobFailure {
  const { time, queue, reason = "", stack = "", host = "", duration_ms: durationMs } = raw;
  return { time: time ? new Date(time) : undefined, queue, reason, stack, host, durationMs };
}

function checked(id: string): string {
  if (typeof id === "string" && id !== "") return id;
  throw new ConfigError(
    "a job's ID must be a nonempty string. Pass the id of its confirm, or key:KEY.",
  );
}
