import { guard, optionCheck } from "../checks.js";
import type { Config } from "../config.js";
import type { WorkerDefaults } from "../consume/worker.js";
import { ConfigError } from "../errors.js";
import { type Codec, Codecs } from "../payload/codecs.js";
import type { PublisherOptions } from "../publish/publisher.js";
import { type Duration, toCount, toMs, toTimeout } from "../time.js";
import type { Tracing } from "../tracing.js";
import type { Platform } from "./platform.js";
import { parseUrl } from "./url.js";

/** Certificates and keys in PEM format. Browsers use their own certificates instead. */
export interface TlsOptions {
  /** The CAs to trust instead of the default ones. */
  ca?: string | Uint8Array | undefined;
  /** A client certificate, which logs in as the user in its common name. */
  cert?: string | Uint8Array | undefined;
  key?: string | Uint8Array | undefined;
  passphrase?: string | undefined;
  /** The name to expect in the broker's certificate. The default is the host in the URL. */
  servername?: string | undefined;
}

/** Receives diagnostics. `console` and most logging libraries fit this interface. */
export interface Logger {
  info(message: string): void;
  warn(message: string): void;
}

/** Returns a token. `signal` aborts after the client's `timeout`, or when the client closes. */
export type TokenSource = (options: { signal: AbortSignal }) => string | PromiseLike<string>;

export interface ConnectOptions {
  /** The default is `COURANT_URL` or `COURANT_ADDR`, or else a broker on this machine. */
  url?: string | undefined;
  user?: string | undefined;
  password?: string | undefined;
  /** An alternative to a user and password. */
  token?: string | undefined;
  /** Returns the token for each login, so that the client outlasts a token that expires. */
  tokenSource?: TokenSource | undefined;
  namespace?: string | undefined;
  /** The name under which the broker lists this client's connections. */
  name?: string | undefined;
  /** Creates queues and topics on first use. The default is the broker's `native.auto_declare`. */
  declare?: boolean | undefined;
  /** Setting this enables TLS, as a `courants://` URL does. */
  tls?: TlsOptions | undefined;
  /** How long `connect` keeps trying an unreachable broker. By default, it tries once. */
  wait?: Duration | undefined;
  /** The default timeout of publishes, requests and admin calls (30 s). */
  timeout?: Duration | undefined;
  /** The time to open a connection to one address (5 s). */
  dialTimeout?: Duration | undefined;
  /** A connection is replaced if the broker is silent for this long despite a ping (30 s). */
  readTimeout?: Duration | undefined;
  /** A connection is replaced if it accepts no data for this long (30 s). */
  writeTimeout?: Duration | undefined;
  /** The memory for unconfirmed messages, for `publish` and for each publisher (256 MiB). */
  maxPendingBytes?: number | undefined;
  /** Additional codecs, selected by their content type. */
  codecs?: readonly Codec[] | undefined;
  /** Defaults for `client.publisher()`. */
  publisher?: PublisherOptions | undefined;
  /** Defaults for `client.work()` and `client.startWorker()`. */
  worker?: WorkerDefaults | undefined;
  /** Creates spans. See `courant-client/otel`. */
  tracing?: Tracing | undefined;
  /** The default prints warnings to the console. */
  logger?: Logger | undefined;
}

export interface Endpoint {
  host: string;
  port: number;
  /** `HOST:PORT`, with brackets around an IPv6 address. */
  address: string;
  secure: boolean;
  /** The HTTP path, if this is a WebSocket endpoint. */
  path: string | undefined;
}

/** Validated options, which all connections of a client share. */
export interface Context {
  platform: Platform;
  endpoints: Endpoint[];
  /** The index of the endpoint that last accepted a connection. */
  preferred: number;
  login: Record<string, string | boolean | undefined>;
  tokenSource: TokenSource | undefined;
  tls: TlsOptions | undefined;
  wait: number;
  timeout: number;
  dialTimeout: number;
  readTimeout: number;
  writeTimeout: number;
  maxPendingBytes: number;
  codecs: Codecs;
  publisher: PublisherOptions;
  worker: WorkerDefaults;
  tracing: Tracing | undefined;
  logger: Logger;
}

const CONSOLE: Logger = { info() {}, warn: (message) => console.warn(`courant: ${message}`) };

const checkOptions = optionCheck<Config>("connect", {
  url: true,
  user: true,
  password: true,
  token: true,
  tokenSource: true,
  namespace: true,
  name: true,
  declare: true,
  tls: true,
  wait: true,
  timeout: true,
  dialTimeout: true,
  readTimeout: true,
  writeTimeout: true,
  maxPendingBytes: true,
  codecs: true,
  publisher: true,
  worker: true,
  tracing: true,
  logger: true,
  topics: true,
  tlsFiles: true,
  ignoredKeys: true,
});

const checkTls = optionCheck<TlsOptions>("tls", {
  ca: true,
  cert: true,
  key: true,
  passphrase: true,
  servername: true,
});

const checkWorker = optionCheck<WorkerDefaults>("default worker", {
  concurrency: true,
  buffer: true,
  lease: true,
  grace: true,
});

/** A failing logger must not interrupt a reconnect or a worker, so the console takes over. */
function guarded(logger: Logger): Logger {
  const log = (level: keyof Logger) => (message: string) =>
    guard(
      () => logger[level](message),
      () => CONSOLE[level](message),
    );
  return { info: log("info"), warn: log("warn") };
}

type Login = Pick<ConnectOptions, "user" | "password">;

/** Returns the user and password. A token or its source replaces those of the URL. */
function checkedLogin(from: ConnectOptions, url: Login): Login {
  const { token, tokenSource } = from;
  if (tokenSource !== undefined && typeof tokenSource !== "function") {
    throw new ConfigError("tokenSource must be a function: pass a fixed token as token");
  }
  if (token !== undefined && tokenSource !== undefined) {
    throw new ConfigError("specify either token or tokenSource");
  }
  const hasToken = token !== undefined || tokenSource !== undefined;
  const user = from.user ?? (hasToken ? undefined : url.user);
  const password = from.password ?? (hasToken ? undefined : url.password);
  if ((user === undefined) !== (password === undefined)) {
    throw new ConfigError("specify both a user and a password, or neither");
  }
  if (user !== undefined && hasToken) {
    throw new ConfigError("specify either a token or a user and password");
  }
  return { user, password };
}

export function toContext(platform: Platform, fallbackUrl: string, from: Partial<Config>): Context {
  checkOptions(from);
  checkTls(from.tls ?? {});
  checkWorker(from.worker ?? {});
  const logger = guarded(from.logger ?? CONSOLE);
  for (const key of from.ignoredKeys ?? []) {
    logger.warn(`ignored unsupported configuration key ${JSON.stringify(key)}`);
  }
  const url = parseUrl(from.url ?? fallbackUrl);
  const { token, tokenSource, tls } = from;
  const { user, password } = checkedLogin(from, url);
  if ((tls?.cert === undefined) !== (tls?.key === undefined)) {
    throw new ConfigError("a client certificate needs both tls.cert and tls.key");
  }
  if (tls && url.endpoints[0]?.path !== undefined) {
    throw new ConfigError("a WebSocket cannot use the tls option: remove it and use a wss:// URL");
  }
  return {
    platform,
    endpoints: url.endpoints.map((it) => ({ ...it, secure: it.secure || tls !== undefined })),
    preferred: 0,
    login: {
      client_id: from.name ?? "courant-client-js",
      user,
      password,
      token,
      namespace: from.namespace ?? url.namespace,
      declare: from.declare,
      duplicates: true,
    },
    tokenSource,
    tls,
    wait: toTimeout("wait", from.wait ?? 0, 0),
    timeout: toTimeout("timeout", from.timeout ?? "30s"),
    dialTimeout: toTimeout("dialTimeout", from.dialTimeout ?? "5s"),
    readTimeout: toMs("readTimeout", from.readTimeout ?? "30s", 1, 864e5),
    writeTimeout: toMs("writeTimeout", from.writeTimeout ?? "30s", 1, 864e5),
    maxPendingBytes: toCount("maxPendingBytes", from.maxPendingBytes ?? 256 * 2 ** 20, 1),
    codecs: new Codecs(from.codecs),
    publisher: from.publisher ?? {},
    worker: from.worker ?? {},
    tracing: from.tracing,
    logger,
  };
}
