/** The environment variables that this package shares with the `courant` command. */

import type { Environment } from "../config.js";
import { ConfigError, messageOf } from "../errors.js";
import type { ConnectOptions } from "../net/options.js";
import { type BrokerUrl, parseUrl } from "../net/url.js";
import { withCaFile } from "./tls-files.js";

type Login = Pick<ConnectOptions, "user" | "password">;

const OFF = /^(0|f|false|n|no|off|)$/i;

/**
 * Completes options that have no URL. The options take precedence. The other variables override
 * the parts of a URL in `COURANT_ADDR`, but only complete `COURANT_URL`.
 */
export function withEnvironment(options: ConnectOptions, all: Environment): ConnectOptions {
  if (options.url !== undefined) return options;
  const address = all.COURANT_ADDR?.trim() || "127.0.0.1";
  const url =
    all.COURANT_URL ||
    (address.includes("://") ? address : `courant://${address.replaceAll(" ", "")}`);
  const parts = explained(all.COURANT_URL ? "COURANT_URL" : "COURANT_ADDR", () => parseUrl(url));
  const urlLogin: Login = all.COURANT_URL ? parts : {};
  const env = all.COURANT_URL ? completing(options, parts, all) : all;
  const namespace = options.namespace ?? decoded(env.COURANT_NAMESPACE);
  const result = { ...options, ...loginOf(options, urlLogin, parts, env), url, namespace };
  // A WebSocket has no TLS options, so only its scheme decides.
  if (parts.endpoints[0]?.path !== undefined) return result;
  const { COURANT_CA: ca, COURANT_TLS: tls = "" } = env;
  if (ca && options.tls?.ca === undefined) {
    result.tls = explained("COURANT_CA", () => withCaFile(options.tls ?? {}, ca));
  } else if (!OFF.test(tls)) {
    result.tls ??= {};
  }
  return result;
}

/** Returns the variables that can complete `COURANT_URL`. */
function completing(options: ConnectOptions, url: BrokerUrl, env: Environment): Environment {
  const hasTls = options.tls !== undefined || url.endpoints[0]?.secure;
  return {
    COURANT_PASSWORD: url.password === undefined ? env.COURANT_PASSWORD : undefined,
    COURANT_CA: hasTls ? env.COURANT_CA : undefined,
  };
}

/** `urlLogin` is the login in `COURANT_URL`. `parts` can also come from `COURANT_ADDR`. */
function loginOf(
  options: ConnectOptions,
  urlLogin: Login,
  parts: BrokerUrl,
  env: Environment,
): ConnectOptions {
  if (options.token !== undefined || options.tokenSource !== undefined) return {};
  const named = options.user ?? urlLogin.user;
  // A client certificate is a login too, which the variables must not replace.
  if (options.tls?.cert !== undefined && (named ?? parts.user) === undefined) return {};
  if (named === undefined && options.password === undefined && env.COURANT_TOKEN) {
    return { token: env.COURANT_TOKEN };
  }
  const user = named ?? (env.COURANT_USER || parts.user);
  if (user === undefined) return {};
  // The password in a URL belongs to the user in that URL.
  const own = user === urlLogin.user ? urlLogin.password : undefined;
  const password = options.password ?? own ?? (env.COURANT_PASSWORD || undefined);
  if (password === undefined && named === undefined && user !== parts.user) {
    throw new ConfigError("COURANT_USER needs a password: set COURANT_PASSWORD");
  }
  return { user, password };
}

/** The command also accepts percent-encoding in a name. */
function decoded(name = ""): string | undefined {
  try {
    return decodeURIComponent(name) || undefined;
  } catch {
    return name;
  }
}

function explained<T>(variable: string, read: () => T): T {
  try {
    return read();
  } catch (cause) {
    throw new ConfigError(`cannot use ${variable}: ${messageOf(cause)}`, { cause });
  }
}
