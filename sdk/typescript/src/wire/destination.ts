import { ConfigError } from "../errors.js";
import { fromUtf8, toUtf8, Writer } from "./bytes.js";

/** A queue, topic or exchange, such as `"queue:orders"`. The name is not escaped. */
export type Destination = `queue:${string}` | `topic:${string}` | `exchange:${string}`;

const KINDS = ["queue", "topic", "exchange"] as const;
const NAME_MAX = 255;
const CACHE_MAX = 1024;

/** A validated destination with its routing key. */
export interface Target {
  readonly destination: Destination;
  readonly kind: (typeof KINDS)[number];
  readonly name: string;
  readonly key: string;
  /** The encoded `destination` field of a frame. */
  readonly bytes: Uint8Array;
}

const cache = new Map<string, Target>();

/** Validates and encodes a destination. Recent results are cached. */
export function toTarget(destination: string, key = ""): Target {
  const id = key === "" ? destination : `${destination}\0${key}`;
  const cached = cache.get(id);
  if (cached?.key === key) return cached;
  const target = parse(destination, key);
  if (cache.size >= CACHE_MAX) cache.clear();
  cache.set(id, target);
  return target;
}

function parse(destination: string, key: string): Target {
  const kind = KINDS.find((it) => String(destination).startsWith(`${it}:`));
  const invalid = (why: string) =>
    new ConfigError(`invalid destination ${JSON.stringify(destination)}: ${why}`);
  if (!kind) throw invalid("use queue:NAME, topic:NAME or exchange:NAME");
  const name = destination.slice(kind.length + 1);
  if (name === "" || toUtf8(name).length > NAME_MAX || /\p{Cc}/u.test(name)) {
    throw invalid(`the name must be 1 to ${NAME_MAX} bytes without control characters`);
  }
  if (kind === "queue" && key !== "") throw invalid("a queue takes no routing key");
  if (toUtf8(key).length > NAME_MAX) throw invalid(`the routing key exceeds ${NAME_MAX} bytes`);
  const writer = new Writer().u8(KINDS.indexOf(kind) + 1);
  const bytes = writer.sized(1, name).sized(1, key).take().slice();
  return { destination: destination as Destination, kind, name, key, bytes };
}

/** Parses a reply-to address, which has the syntax of the text protocol's PUB command. */
export function parseReplyTo(address: string): Target {
  const [place = "", key = ""] = address.split(" key:");
  try {
    return toTarget(percentDecode(place), percentDecode(key));
  } catch (cause) {
    throw new ConfigError(`cannot reply to the address ${JSON.stringify(address)}`, { cause });
  }
}

function percentDecode(text: string): string {
  return text.replace(/(?:%[\da-f]{2})+/gi, (escapes) => {
    const pairs = escapes.split("%").slice(1);
    return fromUtf8(Uint8Array.from(pairs, (pair) => Number.parseInt(pair, 16)));
  });
}
