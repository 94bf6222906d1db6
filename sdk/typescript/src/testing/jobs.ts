/** Lists the jobs of a queue without consuming them. */

import { callAdmin, queueName } from "../admin/admin.js";
import { optionCheck } from "../checks.js";
import type { Client } from "../client.js";
import { BrokerError, DecodeError } from "../errors.js";
import { type Envelope, fromFields } from "../payload/envelope.js";
import { parseJson } from "../payload/json.js";
import { Message } from "../payload/message.js";
import { validate } from "../payload/schema.js";
import type { Queue, QueueOptions } from "../queue.js";
import { Writer } from "../wire/bytes.js";
import type { Properties } from "../wire/properties.js";

export interface JobsOptions<T = unknown> extends QueueOptions<T> {
  /** The client whose login, namespace and codecs apply: by default a handle's, or a plain one. */
  client?: Client | undefined;
}

/** A job that waits in a queue. */
export interface QueuedJob<T = unknown> {
  id: string;
  data: T;
  headers: Message["headers"];
  properties: Properties;
  /** The number of failed attempts so far. */
  attempts: number;
  /** A `blocked` job waits for an earlier one with the same ordering key. */
  state: "ready" | "delayed" | "blocked";
  /** When a delayed job becomes ready. */
  due: Date | undefined;
}

interface Listed {
  id: string;
  state: string;
  until?: number;
  failed: number;
  bytes: number;
  message: unknown;
}

interface Page {
  items: Listed[];
  next?: string | null;
}

const PAGE_SIZE = 1000;
const checkOptions = optionCheck<JobsOptions>("jobs", { codec: true, schema: true, client: true });

export async function listJobs<T>(
  client: Client,
  queue: `queue:${string}` | Queue<T>,
  options: JobsOptions<T>,
): Promise<QueuedJob<T>[]> {
  checkOptions(options);
  const handle = typeof queue === "string" ? client.queue<T>(queueName(queue)) : queue;
  const { codec = handle.options.codec, schema = handle.options.schema } = options;
  const { codecs } = client.internals.link.context;
  const jobs: QueuedJob<T>[] = [];
  for await (const [item, envelope] of messages(client, handle.destination)) {
    const { id, state, until, failed: attempts } = item;
    if (state !== "ready" && state !== "delayed" && state !== "blocked") continue;
    const message = new Message<T>(envelope, codec ?? codecs.forMessage(envelope.properties));
    const { headers, properties } = message;
    const due = until === undefined ? undefined : new Date(until);
    try {
      const data = schema ? await validate(schema, message.data) : message.data;
      jobs.push({ id, data, headers, properties, attempts, state, due });
    } catch (cause) {
      if (!(cause instanceof DecodeError)) throw cause;
      const what = `cannot list job ${id} in ${handle.destination}`;
      throw new DecodeError(`${what}: ${cause.message}`, { cause });
    }
  }
  return jobs;
}

/** Returns whether a queue has a message that the broker lists as ready. */
export async function listsReady(client: Client, of: string): Promise<boolean> {
  let after: string | undefined;
  do {
    const page = await fetchPage(client, { of, after, count: PAGE_SIZE });
    if (page.items.some(({ state }) => state === "ready")) return true;
    after = page.next ?? undefined;
  } while (after !== undefined);
  return false;
}

/** Rethrows an error, unless it reports a missing queue. */
export function ignoreMissing(error: unknown): undefined {
  if (error instanceof BrokerError && error.code === "no-such-queue") return undefined;
  throw error;
}

/** A page has only the start of each payload, so one with a long payload is read item by item. */
async function* messages(client: Client, of: string): AsyncGenerator<[Listed, Envelope]> {
  let after: string | undefined;
  let singles = 0;
  for (;;) {
    const part = singles > 0 ? { offset: 0 } : { count: PAGE_SIZE };
    const page = await fetchPage(client, { of, after, ...part });
    const items = page.items.map((item) => [item, fromFields(item.message)] as const);
    if (singles === 0 && items.some(([item, { payload }]) => payload.length < item.bytes)) {
      singles = items.length;
      continue;
    }
    for (const [item, { payload: start, properties }] of items) {
      const payload = await withRest(client, { of, after }, item, start);
      if (payload) yield [item, { payload, properties }];
    }
    if (!page.next) return;
    after = page.next;
    singles = Math.max(singles - 1, 0);
  }
}

/** Returns the complete payload, or undefined if the message has left its queue meanwhile. */
async function withRest(client: Client, position: object, item: Listed, start: Uint8Array) {
  if (start.length >= item.bytes) return start;
  const payload = new Writer(item.bytes).raw(start);
  while (payload.length < item.bytes) {
    const [part] = (await fetchPage(client, { ...position, offset: payload.length })).items;
    if (part?.id !== item.id) return undefined;
    payload.raw(fromFields(part.message).payload);
  }
  return payload.take();
}

async function fetchPage(client: Client, fields: object): Promise<Page> {
  const request = callAdmin(client.internals.link, "list", { ...fields, what: "messages" });
  const response = await request.catch(ignoreMissing);
  // A header can be a 64-bit integer.
  return response === undefined ? { items: [] } : (parseJson(response) as Page);
}
