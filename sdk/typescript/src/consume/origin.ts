import type { Context } from "../net/options.js";
import type { Codec, Codecs } from "../payload/codecs.js";
import type { Confirm, PublishOptions } from "../publish/confirmed.js";
import type { Destination, Target } from "../wire/destination.js";

export type Publish = (to: Destination, data: unknown, options: PublishOptions) => Promise<Confirm>;

/** What the messages of one subscription have in common. */
export interface Origin {
  readonly target: Target;
  /** The name of the queue that a worker reads, unless the broker chose it. */
  readonly queue?: string | undefined;
  /** The options of the worker's client. */
  readonly context?: Context;
  /** Overrides the content type of the messages. */
  readonly codec: Codec | undefined;
  readonly codecs: Codecs;
  readonly publish: Publish;
}
