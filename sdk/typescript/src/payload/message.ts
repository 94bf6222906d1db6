import { optionCheck } from "../checks.js";
import { toUtf8 } from "../wire/bytes.js";
import {
  type HeaderValue,
  type OutgoingProperties,
  PROPERTY_NAMES,
  type Properties,
} from "../wire/properties.js";
import { type Codec, Codecs, decodeWith, encodeWith } from "./codecs.js";
import {
  decodeEnvelope,
  type Envelope,
  encodeEnvelope,
  type Format,
  normalize,
} from "./envelope.js";

type FromOptions = OutgoingProperties & { codec?: Codec | undefined };

const checkOptions = optionCheck<FromOptions>("message", { ...PROPERTY_NAMES, codec: true });
const BUILT_IN = new Codecs();
const NO_HEADERS = Object.freeze({});
const UNDECODED = Symbol("undecoded");

/** A payload and its properties. */
export class Message<T = unknown> {
  readonly payload: Uint8Array;
  readonly properties: Readonly<Properties>;
  readonly #codec: Codec;
  #data: unknown = UNDECODED;

  /** @internal */
  constructor({ payload, properties }: Envelope, codec = BUILT_IN.forMessage(properties)) {
    this.payload = payload;
    this.properties = properties;
    this.#codec = codec;
  }

  /** Creates a message, encoding `data` as `publish` would. */
  static from<T>(data: T, options: FromOptions = {}): Message<T> {
    checkOptions(options);
    const codec = options.codec ?? BUILT_IN.forValue(data, options.contentType);
    const body = encodeWith(codec, data);
    const payload = typeof body === "string" ? toUtf8(body) : body;
    const properties = normalize(options, options.contentType ?? codec.contentType);
    return new Message({ payload, properties }, options.codec);
  }

  /** Restores a message that was serialized by `encode`, or by another Courant SDK. */
  static decode<T = unknown>(input: Uint8Array | string, format: Format = "json"): Message<T> {
    return new Message(decodeEnvelope(input, format));
  }

  /** The payload, decoded by its content type. Throws a `DecodeError` if it is invalid. */
  get data(): T {
    if (this.#data === UNDECODED) this.#data = decodeWith(this.#codec, this.payload);
    return this.#data as T;
  }

  get headers(): Readonly<Record<string, HeaderValue | undefined>> {
    return this.properties.headers ?? NO_HEADERS;
  }

  /** Serializes the properties and the payload. */
  encode(format: Format = "json"): Uint8Array {
    return encodeEnvelope(this, format);
  }

  /** @internal */
  replaceData(data: T): void {
    this.#data = data;
  }
}
