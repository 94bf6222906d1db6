import { rejecting } from "../checks.js";
import { ConfigError } from "../errors.js";
import type { Codec } from "../payload/codecs.js";
import { Message } from "../payload/message.js";
import type { Confirm, PublishOptions } from "../publish/confirmed.js";
import { traceOf, withTrace } from "../tracing.js";
import { type Destination, parseReplyTo } from "../wire/destination.js";
import type { Content } from "../wire/replies.js";
import type { Origin } from "./origin.js";

/** A message from the broker. Its functions can be destructured. */
export class ReceivedMessage<T = unknown> extends Message<T> {
  /** The queue, topic or exchange that was subscribed to. */
  readonly source: Destination;
  /** The routing key, or the actual topic if the subscription is a pattern. It can be empty. */
  readonly key: string;
  readonly #origin: Origin;

  /** @internal */
  constructor(content: Content, origin: Origin) {
    const codec: Codec = origin.codec ?? origin.codecs.forMessage(content.properties);
    super(content, codec);
    this.source = origin.target.destination;
    this.key = content.key;
    this.#origin = origin;
  }

  /** Like `client.publish`, but continues this message's trace, also in browsers. */
  get publish(): (to: Destination, data: unknown, options?: PublishOptions) => Promise<Confirm> {
    return (to, data, options = {}) =>
      this.#origin.publish(to, data, withTrace(options, traceOf(this.properties)));
  }

  /** Answers a `client.request`. The reply is discarded if the requester is gone. */
  get reply(): (data: unknown, options?: PublishOptions) => Promise<Confirm> {
    return (data, options) =>
      rejecting(() => {
        const { replyTo, correlationId } = this.properties;
        if (replyTo === undefined)
          throw new ConfigError("cannot reply: the message has no replyTo");
        const { destination, key } = parseReplyTo(replyTo);
        return this.publish(destination, data, { key, correlationId, ...options });
      });
  }

  /** @internal Lets `console.log` show the data instead of the raw payload. */
  [Symbol.for("nodejs.util.inspect.custom")](): object {
    try {
      return { source: this.source, key: this.key, properties: this.properties, data: this.data };
    } catch {
      const { source, key, properties, payload } = this;
      return { source, key, properties, payload };
    }
  }
}
