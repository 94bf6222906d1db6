/** The entry point for Node.js, which connects over TCP or TLS. */

import { readFile } from "node:fs/promises";
import { dirname, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { type Client, merged, open } from "./client.js";
import { type Config, parseConfig } from "./config.js";
import { ConfigError, messageOf } from "./errors.js";
import type { ConnectOptions } from "./net/options.js";
import { withEnvironment } from "./node/environment.js";
import { node } from "./node/platform.js";
import { fromFiles } from "./node/tls-files.js";
import type { Database } from "./sql/drivers.js";
import type { Executor } from "./sql/executor.js";
import { Outbox, type OutboxOptions } from "./sql/outbox.js";

export * from "./api.js";

/**
 * Connects to a broker at `courant[s]://[USER:PASSWORD@]HOST[:PORT][,HOST...][/NAMESPACE]`.
 * The default is `COURANT_URL` or `COURANT_ADDR`, or else `courant://127.0.0.1:7530`. Without a URL,
 * the other variables of the `courant` command also apply.
 */
export async function connect(
  url?: string | ConnectOptions,
  options?: ConnectOptions,
): Promise<Client> {
  return open(node, "courant://127.0.0.1:7530", withEnvironment(merged(url, options), process.env));
}

/**
 * Reads a JSON configuration file. The paths of TLS files are relative to it, and those files are
 * read again for each connection.
 */
export async function loadConfig(file: string | URL): Promise<Config> {
  const path = typeof file === "string" ? file : fileURLToPath(file);
  const locate = (name: string | undefined) => name && resolve(dirname(path), name);
  const readPem = async (key: string, location: string | undefined) => {
    if (!location) return undefined;
    const pem = await readFile(location, "utf8").catch((cause) => {
      throw new ConfigError(`cannot read ${key}: ${messageOf(cause)}`, { cause });
    });
    if (pem.includes("-----BEGIN")) return pem;
    throw new ConfigError(`${key} ${location} is not a PEM file: it has no -----BEGIN line`);
  };
  try {
    const config = parseConfig(await readFile(path, "utf8"), process.env);
    const files = config.tlsFiles;
    const paths = { ca: locate(files.ca), cert: locate(files.cert), key: locate(files.key) };
    const ca = await readPem("caFile", paths.ca);
    const cert = await readPem("certFile", paths.cert);
    const key = await readPem("keyFile", paths.key);
    if (ca || cert || key) config.tls = fromFiles(paths, { ca, cert, key });
    return config;
  } catch (cause) {
    throw new ConfigError(`cannot load ${path}: ${messageOf(cause)}`, { cause });
  }
}

/** Connects with the options in a configuration file. */
export async function fromConfig(file: string | URL, options?: ConnectOptions): Promise<Client> {
  return connect(await loadConfig(file), options);
}

let shutdown: AbortController | undefined;

/** Returns a signal that aborts on SIGTERM or SIGINT. A second signal ends the process as usual. */
export function shutdownSignal(): AbortSignal {
  if (shutdown) return shutdown.signal;
  shutdown = new AbortController();
  const abort = () => {
    process.off("SIGTERM", abort).off("SIGINT", abort);
    shutdown?.abort();
  };
  process.on("SIGTERM", abort).on("SIGINT", abort);
  return shutdown.signal;
}

/** Publishes through the application's own database transaction, without a broker connection. */
export function outbox<Tx extends Database | Executor>(
  tx: Tx,
  options?: OutboxOptions,
): Outbox<Tx> {
  return new Outbox(node, tx, options);
}
