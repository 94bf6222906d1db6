/** Reads JSON configuration files, including those of Polestar's publishers and consumers. */

import { ConfigError, messageOf } from "./errors.js";
import type { ConnectOptions } from "./net/options.js";
import type { PublisherOptions, WhenFull } from "./publish/publisher.js";
import { type Duration, toMs } from "./time.js";

/** Options for `connect`, and the settings that a consumer passes to `work`. */
export interface Config extends ConnectOptions {
  /** The file's `topics`, as sources for a worker. Use `name` as its `subscriber`. */
  topics: `topic:${string}`[];
  /** The paths of PEM files. `loadConfig` reads them into `tls`. */
  tlsFiles: { ca: string | undefined; cert: string | undefined; key: string | undefined };
}

export type Environment = Readonly<Record<string, string | undefined>>;

const POLESTAR_PORT = 24353;
const WHEN_FULL = new Map<string, WhenFull>([
  ["block", "block"],
  ["fail", "fail"],
  ["dropnew", "drop-new"],
  ["dropnewest", "drop-new"],
  ["dropold", "drop-old"],
  ["dropoldest", "drop-old"],
]);

/**
 * Parses a configuration, replacing each `${NAME}` in its strings with a value from `env`. Keys
 * can be camelCase or snake_case, and unknown keys are ignored.
 */
export function parseConfig(text: string, env: Environment = {}): Config {
  const file = new Keys(text, env);
  return {
    url: file.text("url") ?? urlOf(file),
    user: file.text("user"),
    password: file.text("password"),
    token: file.text("token"),
    namespace: file.text("namespace"),
    name: file.text("name"),
    declare: file.flag("declare"),
    timeout: file.duration("timeout"),
    dialTimeout: file.duration("dialTimeout"),
    writeTimeout: file.duration("writeTimeout"),
    readTimeout: file.duration("readTimeout"),
    publisher: publisherOf(file),
    topics: file.list("topics").map((topic) => `topic:${topic}` as const),
    tlsFiles: { ca: file.text("caFile"), cert: file.text("certFile"), key: file.text("keyFile") },
  };
}

/** A consumer's `address` and `port` are its own, so the hub's take precedence. */
function urlOf(file: Keys): string {
  const isConsumer = ["hubAddress", "hubPort", "topics"].some((key) => file.has(key));
  const [hostKey, portKey] = isConsumer ? ["hubAddress", "hubPort"] : ["address", "port"];
  const host = file.text(hostKey);
  if (!host) throw new ConfigError(`the required key ${hostKey} (or url) is missing or empty`);
  const port = file.number(portKey) ?? (isConsumer ? undefined : POLESTAR_PORT);
  if (port === undefined) throw new ConfigError(`the required key ${portKey} is missing`);
  return `courant://${host.includes(":") && !host.startsWith("[") ? `[${host}]` : host}:${port}`;
}

function publisherOf(file: Keys): PublisherOptions {
  const key = ["whenFull", "queueFullBehaviour", "queueFullBehavior"].find((it) => file.has(it));
  const mode = key === undefined ? undefined : file.text(key);
  const whenFull = mode === undefined ? undefined : WHEN_FULL.get(simplify(mode));
  if (mode !== undefined && !whenFull) {
    throw new ConfigError(`${key} must be block, drop_new, drop_old or fail, not "${mode}"`);
  }
  return {
    queueSize: file.number("queueSize"),
    maxRetries: file.number("maxRetries"),
    rate: file.number("rate"),
    connections: file.number("connections"),
    whenFull,
  };
}

function simplify(key: string): string {
  return key.replace(/[-_]/g, "").toLowerCase();
}

/** Polestar's examples contain comments and trailing commas. Blanks keep error positions valid. */
function toStrictJson(text: string): string {
  const blank = (match: string) => (match[0] === '"' ? match : match.replace(/[^\n]/g, " "));
  return text
    .replace(/^\uFEFF/, "")
    .replace(/"(?:[^"\\]|\\.)*"|\/\/[^\n]*|\/\*[\s\S]*?\*\//g, blank)
    .replace(/"(?:[^"\\]|\\.)*"|,(?=\s*[}\]])/g, blank);
}

class Keys {
  readonly #values: Map<string, unknown>;
  readonly #env: Environment;

  constructor(text: string, env: Environment) {
    let parsed: unknown;
    try {
      parsed = JSON.parse(toStrictJson(text));
    } catch (error) {
      // The parser's message can quote the text, which may contain a password.
      const where = /at position \d+/.exec(messageOf(error))?.[0] ?? "";
      throw new ConfigError(`the configuration is not valid JSON ${where}`.trim());
    }
    if (typeof parsed !== "object" || parsed === null || Array.isArray(parsed)) {
      throw new ConfigError("the configuration must be a JSON object");
    }
    const entries = Object.entries(parsed).filter(([, value]) => value !== null);
    this.#values = new Map(entries.map(([key, value]) => [simplify(key), value]));
    this.#env = env;
  }

  has(key: string): boolean {
    return this.#values.has(simplify(key));
  }

  text(key: string): string | undefined {
    return this.has(key) ? this.#expand(key, this.#values.get(simplify(key))) : undefined;
  }

  number(key: string): number | undefined {
    const text = this.text(key);
    if (text === undefined) return undefined;
    if (/^\s*\d+(\.\d+)?\s*$/.test(text)) return Number(text);
    throw new ConfigError(`${key} must be a number, not "${text}"`);
  }

  duration(key: string): number | undefined {
    const text = this.text(key);
    if (text === undefined) return undefined;
    return toMs(key, /^\d+$/.test(text) ? Number(text) : (text as Duration), 1);
  }

  flag(key: string): boolean | undefined {
    const text = this.text(key);
    if (text === undefined) return undefined;
    if (text === "true" || text === "false") return text === "true";
    throw new ConfigError(`${key} must be true or false, not "${text}"`);
  }

  list(key: string): string[] {
    const value = this.#values.get(simplify(key)) ?? [];
    if (!Array.isArray(value)) throw new ConfigError(`${key} must be a list of strings`);
    return value.map((item) => this.#expand(key, item));
  }

  #expand(key: string, value: unknown): string {
    if (typeof value === "object") throw new ConfigError(`${key} must not contain a nested value`);
    return String(value).replace(/\$\{([^}]*)\}/g, (_, name: string) => {
      const found = this.#env[name];
      if (typeof found === "string") return found;
      throw new ConfigError(`${key} uses the environment variable ${name}, which is not set`);
    });
  }
}
