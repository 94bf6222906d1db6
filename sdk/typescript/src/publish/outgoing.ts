import { optionCheck } from "../checks.js";
import type { Outputs } from "../consume/outputs.js";
import { ConfigError } from "../errors.js";
import type { Context } from "../net/options.js";
import { bytes, type Codec, encodeWith } from "../payload/codecs.js";
import { Message } from "../payload/message.js";
import { withTrace } from "../tracing.js";
import { Reader, type Writer } from "../wire/bytes.js";
import { type Target, toTarget } from "../wire/destination.js";
import {
  type OutgoingProperties,
  PROPERTY_NAMES,
  type Properties,
  readProperties,
  writeProperties,
} from "../wire/properties.js";
import type { ConfirmLevel } from "../wire/replies.js";
import { PAYLOAD_MAX, PublishFlag } from "../wire/requests.js";
import type { PublishOptions } from "./confirmed.js";

/** The properties of a message, and how to encode, route and confirm it. */
export interface MessageOptions extends Omit<OutgoingProperties, "userId"> {
  /** The routing key, for an exchange. */
  key?: string | undefined;
  /** Encodes the data. By default, bytes and strings are sent as they are, and the rest as JSON. */
  codec?: Codec | undefined;
  /** When the broker confirms the message. The default is `committed`, which is after a sync. */
  confirm?: ConfirmLevel | undefined;
  /** With `false`, the broker confirms immediately, and a crash can lose the message. */
  durable?: boolean | undefined;
  /** Fails with an `UnroutableError` if the message reaches no queue and no subscriber. */
  mandatory?: boolean | undefined;
}

/** An encoded message. It does not refer to the caller's data, which may therefore change. */
export interface Outgoing {
  readonly target: Target;
  readonly flags: number;
  /** The properties and the payload, as they appear in a PUBLISH frame. */
  readonly record: Uint8Array;
  /** Ends the message's span. */
  readonly traced: ((error?: Error) => void) | undefined;
  /** Set if the ack of a job waits for this message. */
  outputs: Outputs | undefined;
}

const PROPERTIES_MAX = 0xffff;
const LEVELS = { committed: 0, written: PublishFlag.written, memory: PublishFlag.memory };

const checkOptions = optionCheck<PublishOptions>("publish", {
  ...PROPERTY_NAMES,
  key: true,
  codec: true,
  confirm: true,
  durable: true,
  mandatory: true,
  timeout: true,
  signal: true,
});

/** Validates and encodes a message. `slab` provides the memory. */
export function encode(
  context: Context,
  slab: Writer,
  destination: string,
  data: unknown,
  given: MessageOptions,
): Outgoing {
  checkOptions(given);
  const target = toTarget(destination, given.key);
  const flags = flagsOf(given);
  const isMessage = data instanceof Message;
  let options = isMessage ? inherit(data.properties, given) : given;
  const codec = isMessage
    ? bytes
    : (given.codec ?? context.codecs.forValue(data, given.contentType));
  const payload = isMessage ? data.payload : encodeWith(codec, data);

  let traced: Outgoing["traced"];
  if (context.tracing) {
    const headers = { ...options.headers };
    traced = context.tracing.publish(target.destination, headers);
    options = { ...options, headers };
  }
  options = withTrace(options, context.platform.currentScope()?.trace);
  try {
    writeRecord(slab, options, options.contentType ?? codec.contentType, payload);
  } catch (error) {
    slab.truncate(0);
    traced?.(error as Error);
    throw error;
  }
  return { target, flags, record: slab.take(), traced, outputs: undefined };
}

/** Decodes an outgoing message again, to report its failure. */
export function toMessage(context: Context, { record }: Outgoing): Message {
  const reader = new Reader(record);
  const properties = readProperties(reader.section(reader.u16()));
  const payload = reader.bytes(reader.u32());
  return new Message({ properties, payload }, context.codecs.forMessage(properties));
}

function inherit({ userId: _, ...properties }: Properties, given: MessageOptions): MessageOptions {
  return { ...properties, ...given, headers: { ...properties.headers, ...given.headers } };
}

function flagsOf({ confirm, durable, mandatory }: MessageOptions): number {
  const level = confirm === undefined ? 0 : LEVELS[confirm];
  if (level === undefined) {
    throw new ConfigError(`confirm must be committed, written or memory, not ${confirm}`);
  }
  const persistence = durable === false ? PublishFlag.transient | PublishFlag.memory : level;
  return PublishFlag.properties | persistence | (mandatory ? PublishFlag.mandatory : 0);
}

function writeRecord(
  out: Writer,
  properties: OutgoingProperties,
  contentType: string | undefined,
  payload: Uint8Array | string,
): void {
  if (properties.userId !== undefined) throw new ConfigError("only the broker can set userId");
  let mark = out.open(2);
  writeProperties(out, properties, contentType);
  let size = out.close(2, mark);
  if (size > PROPERTIES_MAX) {
    throw new ConfigError(`the headers and properties have ${size} bytes, but the limit is 64 KiB`);
  }
  mark = out.open(4);
  size = payload.length > PAYLOAD_MAX ? payload.length : out.raw(payload).close(4, mark);
  if (size > PAYLOAD_MAX) {
    throw new ConfigError(`the payload has ${size} bytes, but the limit is 16 MiB`);
  }
}
