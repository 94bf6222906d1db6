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
  /** The keys that have no meaning in this package. `connect` logs a warning for each. */
  ignoredKeys?: string[] | undefined;
}

export type Environment = Readonly<Record<string, string | undefined>>;

const POLESTAR_PORT = 24353;
const VARIABLE = /\$\$\{|\$\{([^}]*?)(?::-([^}]*))?\}/g;
const HIDDEN = "[hidden]";
const WHEN_FULL = new Map<string, WhenFull>([
  ["block", "block"],
  ["fail", "fail"],
  ["dropnew", "drop-new"],
  ["dropnewest", "drop-new"],
  ["dropold", "drop-old"],
  ["dropoldest", "drop-old"],
]);

/**
 * Parses a configuration, replacing `${NAME}` and `${NAME:-default}` with values from `env`, in a
 * string or in place of a value. Keys can be camelCase or snake_case.
 */
export function parseConfig(text: string, env: Environment = {}): Config {
  const file = new Keys(text, env);
  const tlsFiles = {
    ca: file.text("caFile"),
    cert: file.text("certFile"),
    key: file.text("keyFile"),
  };
  const url = file.text("url") ?? urlOf(file);
  const isSecure = file.flag("tls") || Object.values(tlsFiles).some(Boolean);
  const config: Config = {
    url: isSecure ? withTls(url) : url,
    user: file.text("user"),
    password: file.text("password"),
    token: file.text("token"),
    namespace: file.text("namespace"),
    name: file.text("name"),
    // Polestar's clients declare nothing.
    declare: file.flag("declare") ?? (file.has("url") ? undefined : true),
    timeout: file.timeout("timeout"),
    dialTimeout: file.timeout("dialTimeout"),
    writeTimeout: file.timeout("writeTimeout"),
    readTimeout: file.timeout("readTimeout"),
    publisher: publisherOf(file),
    worker: {
      concurrency: file.number("concurrency"),
      buffer: file.number("buffer"),
      lease: file.duration("lease"),
      grace: file.duration("grace"),
    },
    topics: file.list("topics").map((topic) => `topic:${topic}` as const),
    tlsFiles,
  };
  config.ignoredKeys = file.unread(["address", "port", "hubAddress", "hubPort"]);
  return Object.defineProperty(config, Symbol.for("nodejs.util.inspect.custom"), { value: redact });
}

function withTls(url: string): string {
  return url.replace(/^\s*(courant|ws):/i, (_, scheme: string) => `${scheme.toLowerCase()}s:`);
}

/** Returns the copy of a configuration that `console.log` and `util.inspect` show. */
function redact(this: Config): Config {
  const { url, password, token, tls } = this;
  return {
    ...this,
    url: url?.replace(/^(\s*\w+:\/\/)?.*@/s, `$1${HIDDEN}@`),
    password: password && HIDDEN,
    token: token && HIDDEN,
    tls: tls && { ...tls, key: tls.key && HIDDEN, passphrase: tls.passphrase && HIDDEN },
  };
}

/** A consumer's `address` and `port` are its own, so the hub's take precedence. */
function urlOf(file: Keys): string {
  const isConsumer = file.has("hubAddress") || file.has("hubPort");
  const [hostKey, portKey] = isConsumer ? ["hubAddress", "hubPort"] : ["address", "port"];
  const host = file.text(hostKey)?.trim();
  if (!host) {
    const wanted = isConsumer ? "hubAddress (or url)" : "url, address or hubAddress";
    throw new ConfigError(`the required key ${wanted} is missing or empty`);
  }
  if (/^(\[.*\]|[^:]*):\d+$/.test(host)) return `courant://${host}`;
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
    rate: file.number("rate") || undefined,
    connections: file.number("connections"),
    whenFull,
  };
}

function simplify(key: string): string {
  return key.replace(/[-_\s]/g, "").toLowerCase();
}

/**
 * Polestar's examples contain comments and trailing commas. Blanks keep error positions valid. A
 * variable outside a string is quoted, so that its value cannot change the structure.
 */
function toStrictJson(text: string): string {
  const blank = (match: string) => (match[0] === '"' ? match : match.replace(/[^\n]/g, " "));
  return text
    .replace(/^\uFEFF/, "")
    .replace(/"(?:[^"\\]|\\.)*"|\$\{[^}"\n]*\}|\/\/[^\n]*|\/\*[\s\S]*?\*\//g, (match) =>
      match[0] === "$" ? JSON.stringify(match) : blank(match),
    )
    .replace(/"(?:[^"\\]|\\.)*"|,(?=\s*[}\]])/g, blank);
}

class Keys {
  readonly #values = new Map<string, unknown>();
  /** The file's spelling of each key that has not been read. */
  readonly #unread = new Map<string, string>();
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
    for (const [key, value] of Object.entries(parsed)) {
      if (value === null) continue;
      const name = simplify(key);
      if (JSON.stringify(this.#values.get(name) ?? value) !== JSON.stringify(value)) {
        throw new ConfigError(`${key} is set twice, with different values`);
      }
      this.#values.set(name, value);
      this.#unread.set(name, key);
    }
    this.#env = env;
  }

  has(key: string): boolean {
    return this.#values.has(simplify(key));
  }

  unread(except: string[]): string[] {
    const expected = except.map(simplify);
    return [...this.#unread.values()].filter((key) => !expected.includes(simplify(key)));
  }

  text(key: string): string | undefined {
    return this.has(key) ? this.#expand(key, this.#take(key)) : undefined;
  }

  number(key: string): number | undefined {
    const text = this.text(key);
    if (text === undefined) return undefined;
    if (/^\s*\d+(\.\d+)?\s*$/.test(text)) return Number(text);
    throw new ConfigError(`${key} must be a number, not "${text}"`);
  }

  duration(key: string): number | undefined {
    const text = this.text(key)?.trim();
    if (text === undefined) return undefined;
    const isNumber = /^\d+(\.\d+)?$/.test(text);
    return toMs(key, isNumber ? Number(text) : (text.replace(/ (?=[a-z])/, "") as Duration));
  }

  /** A timeout of 0 selects the default. */
  timeout(key: string): number | undefined {
    return this.duration(key) || undefined;
  }

  flag(key: string): boolean | undefined {
    const text = this.text(key)?.trim().toLowerCase();
    if (text === undefined) return undefined;
    if (text === "true" || text === "false") return text === "true";
    throw new ConfigError(`${key} must be true or false, not "${text}"`);
  }

  list(key: string): string[] {
    const value = this.#take(key) ?? [];
    if (!Array.isArray(value)) throw new ConfigError(`${key} must be a list of strings`);
    return value.map((item) => this.#expand(key, item));
  }

  #take(key: string): unknown {
    this.#unread.delete(simplify(key));
    return this.#values.get(simplify(key));
  }

  #expand(key: string, value: unknown): string {
    if (typeof value === "object") throw new ConfigError(`${key} must not contain a nested value`);
    return String(value).replace(VARIABLE, (_, name?: string, fallback?: string) => {
      if (name === undefined) return "${";
      const found = fallback === undefined ? this.#env[name] : this.#env[name] || fallback;
      if (typeof found === "string") return found;
      throw new ConfigError(`${key} uses the environment variable ${name}, which is not set`);
    });
  }
}
