/** Lists users and roles one page at a time, because a broker can have a million of them. */
import { ApiError, request } from "./api.ts";
import { usePolled, type Live } from "./live.ts";
import type { Page, Role, User } from "./types.ts";

export interface Accounts {
  user: User;
  role: Role;
}

type Type = keyof Accounts;

/** Returns the `after` value of a page that starts at a name. Names are sorted by code point. */
export function justBefore(name: string): string | null {
  const points = Array.from(name);
  const last = points.pop()?.codePointAt(0);
  if (last === undefined) return null;
  // The code points from D800 to DFFF are not characters.
  const lower = last === 0 ? [] : [last === 0xE000 ? 0xD7FF : last - 1, 0x10FFFF];
  return points.join("") + String.fromCodePoint(...lower);
}

function list<T extends Type>(
  type: T,
  after: string | null,
  count: number,
  signal?: AbortSignal,
): Promise<Page<Accounts[T]>> {
  return request("POST", "admin", { op: `list_${type}s`, after, count }, signal);
}

/** Polls one page of users or roles. */
export function useAccounts<T extends Type>(
  type: T,
  after: string | null,
  count: number,
): Live<Page<Accounts[T]>> {
  return usePolled(`${type}s?${after ?? ""}`, (signal) => list(type, after, count, signal), 10_000);
}

/** Throws if the name is taken, because a PUT would change that user or role. */
export async function checkIsNew(type: Type, name: string): Promise<void> {
  const { items } = await list(type, justBefore(name), 1);
  if (items[0]?.name === name) {
    throw new ApiError(0, `Cannot create ${type} "${name}": it already exists. ` +
      "Choose another name.");
  }
}

const SOURCES: Record<string, string> = {
  stored: "Stored",
  config: "Configuration",
  "built-in": "Built in",
};

/** Returns the display name of the place that defines a user or role. */
export function sourceName(source: string): string {
  return SOURCES[source] ?? source;
}
