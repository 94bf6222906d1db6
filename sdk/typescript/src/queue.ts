import type { QueueSettings } from "./admin/settings.js";
import type { QueueInfo } from "./admin/types.js";
import { rejecting } from "./checks.js";
import type { Client } from "./client.js";
import type { Handler } from "./consume/job.js";
import type { Worker, WorkerOptions } from "./consume/worker.js";
import { ConfigError, DecodeError } from "./errors.js";
import { bytes, type Codecs, decodeWith, encodeWith } from "./payload/codecs.js";
import { Message } from "./payload/message.js";
import { verify } from "./payload/schema.js";
import type { Confirm, PublishOptions } from "./publish/confirmed.js";
import { toUtf8 } from "./wire/bytes.js";
import { toTarget } from "./wire/destination.js";

export type QueueOptions<T> = Pick<WorkerOptions<T>, "codec" | "schema">;

/** A queue whose publishers and workers share one data type. Create one with `client.queue()`. */
export class Queue<T = unknown> {
  readonly destination: `queue:${string}`;
  readonly #client: Client;
  readonly #codecs: Codecs;
  readonly #options: QueueOptions<T>;

  /** @internal */
  constructor(client: Client, codecs: Codecs, name: string, options: QueueOptions<T>) {
    this.destination = `queue:${name}`;
    this.#client = client;
    this.#codecs = codecs;
    this.#options = options;
    toTarget(this.destination);
  }

  /** @internal */
  get options(): QueueOptions<T> {
    return this.#options;
  }

  /** @internal */
  get client(): Client {
    return this.#client;
  }

  /** Creates the queue, or verifies the given settings. An operator's change stays. */
  async declare(settings?: QueueSettings): Promise<this> {
    await this.#client.declare(this.destination, settings);
    return this;
  }

  /** Publishes a message. It fails if a sync `schema` accepts the data but not its decoded form. */
  publish(data: T, options?: PublishOptions): Promise<Confirm> {
    return rejecting(() => this.#publish(data, options));
  }

  #publish(data: T, options?: PublishOptions): Promise<Confirm> {
    const { codec, schema } = this.#options;
    const given = { codec, ...options };
    if (!schema) return this.#client.publish(this.destination, data, given);
    const { decode, send } = this.#encode(data, given);
    try {
      if (decode) verify(schema, data, decode);
    } catch (error) {
      throw error instanceof DecodeError ? this.#rejected(error) : error;
    }
    return send();
  }

  work(handler: Handler<T>, options?: WorkerOptions<T>): Promise<void> {
    return this.#client.work(this.destination, handler, { ...this.#options, ...options });
  }

  startWorker(handler: Handler<T>, options?: WorkerOptions<T>): Promise<Worker> {
    return this.#client.startWorker(this.destination, handler, { ...this.#options, ...options });
  }

  stats(): Promise<QueueInfo> {
    return this.#client.stats(this.destination);
  }

  /** Encodes the data once, so that the broker receives exactly what the schema has checked. */
  #encode(data: T, given: PublishOptions) {
    const send = (value: unknown, options: PublishOptions) => () =>
      this.#client.publish(this.destination, value, options);
    if (data instanceof Message) return { decode: undefined, send: send(data, given) };
    const { contentType, contentEncoding } = given;
    const codec = given.codec ?? this.#codecs.forValue(data, contentType);
    const body = encodeWith(codec, data);
    const payload = typeof body === "string" ? toUtf8(body) : new Uint8Array(body);
    const properties = { contentType: contentType ?? codec.contentType, contentEncoding };
    const decode = () =>
      decodeWith(this.#options.codec ?? this.#codecs.forMessage(properties), payload);
    return { decode, send: send(payload, { ...given, ...properties, codec: bytes }) };
  }

  #rejected(cause: DecodeError): ConfigError {
    const advice = /\bdate\b.*\bstring\b/i.test(cause.message)
      ? ". JSON turns a Date into a string, so coerce it in the schema or use the msgpack codec."
      : "";
    const what = `cannot publish to ${this.destination}, whose workers would reject the message`;
    return new ConfigError(`${what}: ${cause.message}${advice}`, { cause });
  }
}
