import { ConfigError, DecodeError, messageOf } from "../errors.js";
import { fromUtf8 } from "../wire/bytes.js";
import type { Properties } from "../wire/properties.js";
import { parseJson, stringifyJson } from "./json.js";
import { pack, unpack } from "./msgpack.js";

/** Converts values to payloads and back. */
export interface Codec<T = unknown> {
  /** The content type of the messages that this codec encodes. */
  readonly contentType: string | undefined;
  /** A string result is sent as UTF-8. */
  encode(value: T): Uint8Array | string;
  decode(payload: Uint8Array): T;
}

export const bytes: Codec<Uint8Array> = {
  contentType: undefined,
  encode: (value) => value,
  decode: (payload) => payload,
};

export const text: Codec<string> = {
  contentType: "text/plain; charset=utf-8",
  encode: (value) => value,
  decode: fromUtf8,
};

export const json: Codec = {
  contentType: "application/json",
  encode: stringifyJson,
  decode: (payload) => parseJson(fromUtf8(payload)),
};

export const msgpack: Codec = { contentType: "application/msgpack", encode: pack, decode: unpack };

/** Values of `contentEncoding` that do not transform the payload. Celery sends `utf-8`. */
const UNENCODED = new Set(["", "identity", "utf-8", "utf8", "binary"]);

function mediaType(contentType: string): string {
  return (contentType.split(";")[0] ?? "").trim().toLowerCase();
}

/** Selects codecs by content type. */
export class Codecs {
  readonly #byType = new Map<string, Codec>([
    ["application/x-msgpack", msgpack],
    ["application/vnd.msgpack", msgpack],
  ]);

  constructor(custom: readonly Codec[] = []) {
    for (const codec of [text, json, msgpack, ...custom]) {
      if (!codec.contentType) throw new ConfigError("each of the codecs needs a contentType");
      this.#byType.set(mediaType(codec.contentType), codec);
    }
    // The usual spelling is then found without parsing it.
    this.#byType.set(text.contentType ?? "", this.#byType.get("text/plain") ?? text);
  }

  /** Strings and bytes are sent as they are. Other values are JSON unless a type is given. */
  forValue(value: unknown, contentType: string | undefined): Codec {
    if (typeof value === "string") return text;
    if (value instanceof Uint8Array || value instanceof ArrayBuffer) return bytes;
    const codec = this.#find(contentType ?? "application/json");
    if (codec) return codec;
    throw new ConfigError(`no codec encodes ${contentType}: pass a codec, a string or bytes`);
  }

  /** A compressed payload, or one of an unknown type, stays bytes. */
  forMessage({ contentType, contentEncoding }: Properties): Codec {
    if (contentType === undefined) return bytes;
    if (contentEncoding && !UNENCODED.has(contentEncoding.toLowerCase())) return bytes;
    return this.#find(contentType) ?? bytes;
  }

  #find(contentType: string): Codec | undefined {
    const exact = this.#byType.get(contentType);
    if (exact) return exact;
    const type = mediaType(contentType);
    const similar = type.endsWith("+json") ? json : type.startsWith("text/") ? text : undefined;
    return this.#byType.get(type) ?? similar;
  }
}

export function encodeWith(codec: Codec, value: unknown): Uint8Array | string {
  let payload: unknown;
  try {
    payload = codec.encode(value);
  } catch (cause) {
    throw new ConfigError(`cannot encode the message: ${messageOf(cause)}`, { cause });
  }
  if (typeof payload === "string" || payload instanceof Uint8Array) return payload;
  if (payload instanceof ArrayBuffer) return new Uint8Array(payload);
  const type = codec.contentType ?? "bytes";
  throw new ConfigError(`cannot encode a value of type ${typeof value} as ${type}`);
}

export function decodeWith(codec: Codec, payload: Uint8Array): unknown {
  try {
    return codec.decode(payload);
  } catch (cause) {
    const type = codec.contentType ?? "bytes";
    throw new DecodeError(`cannot decode the payload as ${type}: ${messageOf(cause)}`, { cause });
  }
}
