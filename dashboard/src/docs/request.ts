/** Builds a request from the form's values, and the equivalent curl command. */
import { at } from "../api.ts";
import * as dashboard from "../credentials.ts";
import { sessionIssuer } from "../sso.ts";
import { isStream, type Operation, type Parameter } from "./spec.ts";

export interface Credentials {
  kind: "none" | "dashboard" | "password" | "token";
  user: string;
  password: string;
  token: string;
}

export interface Draft {
  /** The values of the parameters, by `keyOf`. */
  values: Record<string, string>;
  /** Additional headers, one `Name: value` per line. */
  headers: string;
  body: string;
}

export interface Prepared {
  method: string;
  url: string;
  headers: [string, string][];
  body: string | null;
  isStream: boolean;
  credentials: Credentials;
}

/** A path parameter and a query parameter can have the same name. */
export function keyOf(parameter: Parameter): string {
  return `${parameter.in}:${parameter.name}`;
}

/** Returns the user or the identity provider of the dashboard's login in this tab. */
export function dashboardUser(): string | undefined {
  return sessionIssuer() ?? dashboard.passwordUser();
}

/** Returns the UTF-8 bytes of a text, one per character, as `btoa` and headers expect them. */
function bytesOf(text: string): string {
  return Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");
}

function parseHeaders(text: string): [string, string][] {
  return text.split("\n").filter((line) => line.trim()).map((line) => {
    const [, name, value = ""] = /^\s*([\w!#$%&'*+.^`|~-]+)\s*:(.*)$/s.exec(line) ?? [];
    if (!name) throw new Error(`"${line}" is not a valid header. Write it as Name: value.`);
    // Browsers silently drop headers such as Host and Origin.
    if (!new Request(location.origin, { headers: [[name, "x"]] }).headers.has(name)) {
      throw new Error(`Browsers do not let a page set the header ${name}. Remove it.`);
    }
    return [name, value.trim()];
  });
}

/** Builds the request. It throws if a header is invalid. An empty path parameter becomes `NAME`. */
export function prepare(operation: Operation, draft: Draft, credentials: Credentials): Prepared {
  // The pieces alternate between literal text and parameter names.
  const pieces = operation.path.slice(1).split(/[{}]/);
  const literals = pieces.filter((_, index) => index % 2 === 0);
  const names = pieces.filter((_, index) => index % 2 === 1);
  const values = names.map((name) => draft.values[`path:${name}`] || name.toUpperCase());
  const url = new URL(at(Object.assign(literals, { raw: literals }), ...values), location.href);
  const headers = parseHeaders(draft.headers);
  for (const parameter of operation.parameters ?? []) {
    const value = draft.values[keyOf(parameter)];
    if (value && parameter.in === "query") url.searchParams.append(parameter.name, value);
    if (value && parameter.in === "header") headers.push([parameter.name, value]);
  }
  const hasOwnLogin = headers.some(([name]) => name.toLowerCase() === "authorization");
  return {
    method: operation.method,
    url: url.href,
    headers,
    body: operation.requestBody ? draft.body : null,
    isStream: isStream(operation),
    credentials: hasOwnLogin ? { ...credentials, kind: "none" } : credentials,
  };
}

/** Returns the Authorization header for credentials that were entered in the form. */
function authorization({ kind, user, password, token }: Credentials): string | undefined {
  if (kind === "token") return `Bearer ${bytesOf(token)}`;
  if (kind === "password") return `Basic ${btoa(bytesOf(`${user}:${password}`))}`;
  return undefined;
}

export async function send(request: Prepared, signal: AbortSignal): Promise<Response> {
  const { method, url, credentials } = request;
  // This header keeps the browser from opening its own login dialog.
  const headers = new Headers({ "X-Requested-With": "XMLHttpRequest" });
  for (const [name, value] of request.headers) headers.append(name, bytesOf(value));
  // Unlike a string, bytes get no default content type.
  const body = request.body === null ? null : new TextEncoder().encode(request.body);
  const sendAs = (login?: string) => {
    const all = new Headers(headers);
    if (login) all.set("Authorization", login);
    return fetch(url, { method, headers: all, body, signal, cache: "no-store" });
  };
  if (credentials.kind === "dashboard") return dashboard.withLogin(sendAs);
  return sendAs(authorization(credentials));
}

/** Quotes a word for a shell. Invisible characters are escaped, so the display is exact. */
function quoted(word: string): string {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  if (!/(?!\n)[\p{Bidi_Control}\p{Cc}]/u.test(word)) return `'${word.replaceAll("'", "'\\''")}'`;
  const escape = (byte: string) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`;
  return `$'${bytesOf(word).replaceAll(/[^ -~]|['\\]/g, escape)}'`;
}

/** Returns the curl command. It prompts for a password, and takes a token from the environment. */
export function curl({ method, url, headers, body, isStream, credentials }: Prepared): string {
  const kind = credentials.kind === "dashboard" && sessionIssuer() ? "token" : credentials.kind;
  const user = kind === "password" ? credentials.user : dashboardUser() ?? "";
  const start = ["curl", isStream && "-N", method !== "GET" && `-X ${method}`, quoted(url)];
  return [
    start.filter(Boolean).join(" "),
    (kind === "password" || kind === "dashboard") && `-u ${quoted(user)}`,
    kind === "token" && '-H "Authorization: Bearer $COURANT_TOKEN"',
    ...headers.map(([name, value]) => `-H ${quoted(value ? `${name}: ${value}` : `${name};`)}`),
    body && `--data-raw ${quoted(body)}`,
  ].filter(Boolean).join(" \\\n  ");
}
