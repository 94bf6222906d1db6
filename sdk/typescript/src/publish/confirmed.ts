import { Outputs } from "../consume/outputs.js";
import { asError, QueueFullError } from "../errors.js";
import type { Link } from "../net/link.js";
import { Deferred, type Duration, toTimeout } from "../time.js";
import { Writer } from "../wire/bytes.js";
import { formatId } from "../wire/id.js";
import type { ConfirmLevel } from "../wire/replies.js";
import { encode, type MessageOptions } from "./outgoing.js";
import { costOf, type Done, Sender } from "./sender.js";

export interface PublishOptions extends MessageOptions {
  /** The time to wait for the confirm, including any reconnects. The default is the client's. */
  timeout?: Duration | undefined;
  /** Stops waiting. A message that was already sent may still be stored. */
  signal?: AbortSignal | undefined;
}

/** The broker's confirmation of a message. */
export interface Confirm {
  readonly id: string;
  /** An earlier message had the same `dedup` key. Nothing was published, and `id` is its ID. */
  readonly duplicate: boolean;
  /** The number of queues that received the message. */
  readonly queues: number;
  readonly level: ConfirmLevel;
}

export const SLAB_BYTES = 32 * 1024;

/** Implements `client.publish`, which has one promise for each message. */
export class ConfirmedPublisher {
  readonly #sender: Sender;
  readonly #slab = new Writer(SLAB_BYTES);
  #bytes = 0;
  #idle: Deferred | undefined;

  constructor(link: Link) {
    this.#sender = new Sender(link, { maxRetries: Infinity, retriesAll: false });
  }

  publish(destination: string, data: unknown, options: PublishOptions): Promise<Confirm> {
    const outputs = Outputs.current(this.#sender.link.context.platform);
    const call: Promise<Confirm> = new Promise((resolve, reject) => {
      const { context, ended } = this.#sender.link;
      const { signal, timeout } = options;
      if (ended) throw ended;
      signal?.throwIfAborted();
      if (this.#bytes >= context.maxPendingBytes) throw this.#full(destination);
      const ms = timeout === undefined ? context.timeout : toTimeout("timeout", timeout);
      const message = encode(context, this.#slab, destination, data, options);
      const abort = signal && (() => this.#sender.finish(entry, asError(signal.reason)));
      message.outputs = outputs;
      const done: Done = (outcome, offset) => {
        this.#bytes -= costOf(message);
        if (abort) signal.removeEventListener("abort", abort);
        if (this.#bytes === 0) this.#idle?.resolve();
        if (outcome instanceof Error) return reject(outcome);
        const { duplicate, queues, level } = outcome;
        resolve({ id: formatId(outcome.id, 0, offset), duplicate, queues, level });
      };
      this.#bytes += costOf(message);
      const entry = this.#sender.add(message, done, ms);
      if (abort) signal.addEventListener("abort", abort);
    });
    return outputs?.track("messages", call) ?? call;
  }

  get isBlocked(): boolean {
    return this.#sender.isBlocked;
  }

  /** Resolves when no message is waiting for its outcome. */
  async idle(): Promise<void> {
    if (this.#bytes === 0) return;
    this.#idle = new Deferred();
    await this.#idle.promise;
  }

  #full(destination: string): QueueFullError {
    return new QueueFullError(
      `cannot publish to ${destination}: ${this.#sender.length} messages are waiting for a ` +
        "confirm. Await them before you publish more, or raise maxPendingBytes.",
    );
  }
}
