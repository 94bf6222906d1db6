import { ConfigError } from "../errors.js";
import type { Endpoint } from "./options.js";

export interface BrokerUrl {
  endpoints: Endpoint[];
  user: string | undefined;
  password: string | undefined;
  namespace: string | undefined;
}

const SCHEMES = ["courant", "courants", "ws", "wss"];
const WEBSOCKET_PATH = "/courant";

/** Errors never quote the URL, because it can contain a password. */
function invalid(why: string): ConfigError {
  const form = "courant[s]://[USER:PASSWORD@]HOST[:PORT][,HOST...][/NAMESPACE]";
  return new ConfigError(`invalid broker URL: ${why}. Use ${form}`);
}

/** Parses a URL. The standard `URL` class does not accept several hosts. */
export function parseUrl(url: string): BrokerUrl {
  const match = /^([a-z][a-z\d+.-]*):\/\/([^/?#]*)([^?#]*)(?:\?([^#]*))?$/i.exec(url.trim());
  if (!match) {
    throw invalid(url.includes("#") ? "write # as %23" : "it does not start with a scheme");
  }
  const [, name = "", authority = "", path = "", query = ""] = match;
  const scheme = name.toLowerCase();
  if (!SCHEMES.includes(scheme)) {
    throw invalid(`the scheme "${scheme}" is not one of ${SCHEMES.join(", ")}`);
  }
  if (`${path}${query}`.includes("@")) throw invalid("percent-encode / and ? in the password");

  const parameters = new URLSearchParams(query);
  if ([...parameters.keys()].some((key) => key !== "namespace")) {
    throw invalid("the only supported parameter is namespace");
  }
  const isWebSocket = scheme.startsWith("ws");
  const isEndpoint = isWebSocket && path.endsWith(WEBSOCKET_PATH);
  const namespace = parameters.get("namespace") ?? (isEndpoint ? "" : decode(path.slice(1)));

  const at = authority.lastIndexOf("@");
  const [user, ...password] = at < 0 ? [] : authority.slice(0, at).split(":");
  const hosts = authority.slice(at + 1).split(",");
  return {
    endpoints: hosts.map((host) => ({
      ...parseHost(host, isWebSocket ? 7531 : 7530),
      secure: scheme === "courants" || scheme === "wss",
      path: isWebSocket ? (isEndpoint ? path : WEBSOCKET_PATH) : undefined,
    })),
    user: user === undefined ? undefined : decode(user),
    password: password.length > 0 ? decode(password.join(":")) : undefined,
    namespace: namespace || undefined,
  };
}

function parseHost(text: string, defaultPort: number): Omit<Endpoint, "secure" | "path"> {
  const [, ipv6, name, digits] = /^(?:\[([\da-f:.]+)\]|([^\s:[\]]+))(?::(.*))?$/i.exec(text) ?? [];
  const host = ipv6 ?? name;
  if (host === undefined) throw invalid("a host is missing or malformed");
  const port = digits === undefined ? defaultPort : /^\d+$/.test(digits) ? Number(digits) : 0;
  if (port < 1 || port > 65535) throw invalid("a port is not a number from 1 to 65535");
  return { host, port, address: `${ipv6 ? `[${host}]` : host}:${port}` };
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    throw invalid("it has an invalid escape sequence (write % as %25)");
  }
}
