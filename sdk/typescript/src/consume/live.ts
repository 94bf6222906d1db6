import { BrokerError, CancelledError } from "../errors.js";
import type { Connection, Encode } from "../net/connection.js";
import type { Link, LinkListener } from "../net/link.js";
import type { Target } from "../wire/destination.js";
import type { Content, Reply } from "../wire/replies.js";
import { subscribe, unsubscribe } from "../wire/requests.js";

export interface LiveListener {
  readonly target: Target;
  message(content: Content): void;
  end(cause: Error): void;
}

/** The live subscriptions of a link, which are restored after a reconnect. */
export class LiveSubscriptions implements LinkListener {
  readonly #link: Link;
  readonly #listeners = new Map<number, LiveListener>();
  /** Subscriptions whose first request is still in progress, and restores them itself. */
  readonly #starting = new Set<number>();
  #last = 0;

  constructor(link: Link) {
    this.#link = link;
    link.listen(this);
  }

  /** Subscribes, and returns a function that unsubscribes. */
  async add(listener: LiveListener): Promise<() => void> {
    const sub = ++this.#last;
    const remove = () => {
      const { connection } = this.#link;
      if (!this.#listeners.delete(sub) || !connection) return;
      unsubscribe(connection.out, 0, sub);
      connection.flushSoon();
    };
    this.#listeners.set(sub, listener);
    this.#starting.add(sub);
    try {
      const what = `subscribe to ${listener.target.destination}`;
      await this.#link.call(what, request(sub, listener.target), true);
      return remove;
    } catch (error) {
      remove();
      throw error;
    } finally {
      this.#starting.delete(sub);
    }
  }

  up(connection: Connection): void {
    for (const [sub, { target }] of this.#listeners) {
      if (this.#starting.has(sub)) continue;
      connection.call(request(sub, target)).catch((error) => {
        if (error instanceof BrokerError) this.#end(sub, error);
      });
    }
  }

  reply(reply: Reply): void {
    if (reply.type === "live") {
      this.#listeners.get(reply.sub)?.message(reply.content);
    } else if (reply.type === "cancel") {
      const source = this.#listeners.get(reply.sub)?.target.destination;
      if (source) this.#end(reply.sub, new CancelledError(source, reply.reason));
    }
  }

  down(): void {}

  end(cause: Error): void {
    for (const sub of this.#listeners.keys()) this.#end(sub, cause);
  }

  #end(sub: number, cause: Error): void {
    const listener = this.#listeners.get(sub);
    this.#listeners.delete(sub);
    listener?.end(cause);
  }
}

function request(sub: number, target: Target): Encode {
  return (out, req) => subscribe(out, req, { sub, target, live: true });
}
