/** Reads the TLS files of a configuration again, so that certificates can be renewed. */

import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { createSecureContext } from "node:tls";
import { messageOf } from "../errors.js";
import type { TlsOptions } from "../net/options.js";

const FIELDS = ["ca", "cert", "key"] as const;
type Fields = Partial<Record<(typeof FIELDS)[number], string | undefined>>;

const sources = new WeakMap<TlsOptions, { paths: Fields; first: Fields; latest: Fields }>();

/** Returns TLS options with these contents, which `renewed` reads again from the paths. */
export function fromFiles(paths: Fields, contents: Fields): TlsOptions {
  const tls = { ...contents };
  sources.set(tls, { paths, first: contents, latest: contents });
  return tls;
}

/** Returns a copy of TLS options that trusts a CA file. All of its files remain renewable. */
export function withCaFile(tls: TlsOptions, path: string): TlsOptions {
  const ca = readPem(path);
  const { paths, first, latest } = sources.get(tls) ?? {};
  const copy = { ...tls, ca };
  sources.set(copy, {
    paths: { ...paths, ca: path },
    first: { ...first, ca },
    latest: { ...latest, ca },
  });
  return copy;
}

/** Returns the options for a new connection. If a file is unusable, the previous ones apply. */
export function renewed(tls: TlsOptions = {}): { tls: TlsOptions; problem?: string } {
  const source = sources.get(tls);
  if (!source) return { tls };
  // A value that the application has replaced no longer comes from its file.
  const fields = FIELDS.filter((it) => source.paths[it] && tls[it] === source.first[it]);
  const merge = (read: (field: keyof Fields) => string | undefined) => ({
    ...tls,
    ...Object.fromEntries(fields.map((it) => [it, read(it)])),
  });
  try {
    const next = merge((it) => readPem(source.paths[it] as string));
    if (fields.includes("ca")) new X509Certificate(next.ca as string);
    // During a renewal, the certificate and the key may not match yet.
    createSecureContext(next as Fields);
    source.latest = next as Fields;
    return { tls: next };
  } catch (error) {
    const problem = `cannot reload the TLS files: ${messageOf(error)}`;
    return { tls: merge((it) => source.latest[it]), problem };
  }
}

function readPem(path: string): string {
  const pem = readFileSync(path, "utf8");
  if (!pem.includes("-----END")) throw new Error(`${path} is not a complete PEM file`);
  return pem;
}
