import { optionCheck } from "../checks.js";
import { Deque } from "../deque.js";
import { ClosedError } from "../errors.js";
import type { Codec } from "../payload/codecs.js";
import { Deferred, toCount } from "../time.js";
import type { Content } from "../wire/replies.js";
import type { LiveSubscriptions } from "./live.js";
import type { Origin } from "./origin.js";
import { ReceivedMessage } from "./received.js";

export interface SubscribeOptions {
  /** The binding key, for an exchange. */
  key?: string | undefined;
  /** The maximum number of unread messages (10,000). Above it, the oldest are dropped. */
  buffer?: number | undefined;
  /** Decodes every payload, regardless of its content type. */
  codec?: Codec | undefined;
  /** Closes the subscription. */
  signal?: AbortSignal | undefined;
}

const checkOptions = optionCheck<SubscribeOptions>("subscribe", {
  key: true,
  buffer: true,
  codec: true,
  signal: true,
});

const UNREAD_BYTES_MAX = 64 * 1024 * 1024;

/**
 * Live messages, which are delivered at most once and need no ack. Read them with `for await`.
 * Leaving the loop closes the subscription.
 */
export class Subscription<T = unknown>
  implements AsyncIterable<ReceivedMessage<T>>, AsyncDisposable
{
  readonly #origin: Origin;
  readonly #buffer: number;
  readonly #signal: AbortSignal | undefined;
  readonly #unread = new Deque<Content>();
  #unreadBytes = 0;
  #dropped = 0;
  #changed: Deferred | undefined;
  #ended: Error | undefined;
  #unsubscribe: (() => void) | undefined;

  /** @internal */
  constructor(origin: Origin, options: SubscribeOptions) {
    checkOptions(options);
    const { buffer = 10_000, signal } = options;
    this.#origin = origin;
    this.#buffer = toCount("buffer", buffer, 1);
    this.#signal = signal;
  }

  /** @internal */
  async start(live: LiveSubscriptions): Promise<this> {
    this.#unsubscribe = await live.add({
      target: this.#origin.target,
      message: (content) => this.#push(content),
      end: (cause) => this.#end(cause),
    });
    if (this.#signal?.aborted) this.close();
    else this.#signal?.addEventListener("abort", this.#onAbort);
    return this;
  }

  /** The number of messages that were dropped because they were not read in time. */
  get dropped(): number {
    return this.#dropped;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<ReceivedMessage<T>, void> {
    try {
      while (this.#unread.length > 0 || !this.#ended) {
        const content = this.#shift();
        if (content) {
          yield new ReceivedMessage(content, this.#origin);
        } else {
          this.#changed ??= new Deferred();
          await this.#changed.promise;
        }
      }
      if (!(this.#ended instanceof ClosedError)) throw this.#ended;
    } finally {
      this.close();
    }
  }

  /** Unsubscribes and discards unread messages, which ends the loop. */
  close(): void {
    this.#unsubscribe?.();
    this.#unread.replace();
    this.#end(new ClosedError("the subscription is closed"));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }

  readonly #onAbort = () => this.close();

  #push(content: Content): void {
    this.#unread.push(content);
    this.#unreadBytes += content.payload.length;
    while (this.#unread.length > this.#buffer || this.#unreadBytes > UNREAD_BYTES_MAX) {
      this.#shift();
      this.#dropped += 1;
    }
    this.#wake();
  }

  #shift(): Content | undefined {
    const content = this.#unread.shift();
    this.#unreadBytes -= content?.payload.length ?? 0;
    return content;
  }

  #end(cause: Error): void {
    this.#ended ??= cause;
    this.#signal?.removeEventListener("abort", this.#onAbort);
    this.#wake();
  }

  #wake(): void {
    this.#changed?.resolve();
    this.#changed = undefined;
  }
}
