import type { QueueSettings } from "./admin/settings.js";
import type { QueueInfo } from "./admin/types.js";
import type { Client } from "./client.js";
import type { Handler } from "./consume/job.js";
import type { Worker, WorkerOptions } from "./consume/worker.js";
import type { Confirm, PublishOptions } from "./publish/confirmed.js";
import { toTarget } from "./wire/destination.js";

export type QueueOptions<T> = Pick<WorkerOptions<T>, "codec" | "schema">;

/** A queue whose publishers and workers share one data type. Create one with `client.queue()`. */
export class Queue<T = unknown> {
  readonly destination: `queue:${string}`;
  readonly #client: Client;
  readonly #options: QueueOptions<T>;

  /** @internal */
  constructor(client: Client, name: string, options: QueueOptions<T>) {
    this.destination = `queue:${name}`;
    this.#client = client;
    this.#options = options;
    toTarget(this.destination);
  }

  /** Creates the queue, unless it exists with the same settings. */
  async declare(settings?: QueueSettings): Promise<this> {
    await this.#client.declare(this.destination, settings);
    return this;
  }

  publish(data: T, options?: PublishOptions): Promise<Confirm> {
    return this.#client.publish(this.destination, data, { codec: this.#options.codec, ...options });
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
}
