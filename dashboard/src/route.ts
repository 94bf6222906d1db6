/** Hash routing. `#/queues/orders?search=x` is parsed into decoded path segments and a query. */
import { useLayoutEffect, useState } from "preact/hooks";

export interface Route {
  path: string[];
  query: URLSearchParams;
}

export function parse(hash: string): Route {
  const [path = "", query = ""] = hash.replace(/^#?\/?/, "").split("?", 2);
  return { path: path.split("/").filter(Boolean).map(decoded), query: new URLSearchParams(query) };
}

/** Decodes a path segment. An invalid escape, as in a truncated link, is left unchanged. */
function decoded(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/** Returns the namespace. It is part of every URL, so that links can be shared. */
export function namespaceOf({ query }: Route): string {
  return query.get("namespace") ?? "/";
}

/** Builds a link to a page. Names are escaped, and empty parameters are omitted. */
export function link(path: string[], query: Record<string, string> = {}): string {
  const namespace = namespaceOf(parse(location.hash));
  const all = { namespace: namespace === "/" ? "" : namespace, ...query };
  const fields = Object.entries(all).filter(([, value]) => value !== "");
  const parameters = fields.length > 0 ? `?${new URLSearchParams(fields)}` : "";
  return `#/${path.map(encodeURIComponent).join("/")}${parameters}`;
}

export function useRoute(): Route {
  const [route, setRoute] = useState(() => parse(location.hash));
  // An ordinary effect runs after the next paint, and would miss a navigation before then.
  useLayoutEffect(() => {
    const follow = () => {
      setRoute(parse(location.hash));
    };
    addEventListener("hashchange", follow);
    return () => {
      removeEventListener("hashchange", follow);
    };
  }, []);
  return route;
}

/** Changes the page's query without adding an entry to the browser's history. */
export function setQuery(change: Record<string, string>): void {
  const { path, query } = parse(location.hash);
  history.replaceState(null, "", link(path, { ...Object.fromEntries(query), ...change }));
  dispatchEvent(new HashChangeEvent("hashchange"));
}
