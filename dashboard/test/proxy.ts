/** A reverse proxy that serves a broker under a base path, and changes paths as nginx does. */
import { once } from "node:events";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import { posix } from "node:path";

export interface Proxy {
  /** The proxy's origin, without a base path. */
  url: string;
  stop: () => void;
}

/**
 * Maps base paths such as `/mq/` to the URLs of brokers. Like nginx with `proxy_pass http://HOST/`,
 * the proxy decodes the path, resolves `.` and `..`, strips the base path and encodes the rest.
 * It forwards the Host header unchanged, and returns 404 outside the base paths.
 */
export async function startProxy(brokers: Record<string, string>): Promise<Proxy> {
  const server = createServer((incoming, outgoing) => {
    const { pathname, search } = new URL(incoming.url ?? "", "http://localhost");
    const decoded = posix.normalize(decodeURIComponent(pathname));
    const [base, broker] = Object.entries(brokers).find(([base]) => decoded.startsWith(base)) ?? [];
    if (!base || !broker) {
      outgoing.writeHead(404).end();
      return;
    }
    const rest = decoded.slice(base.length).split("/").map(encodeURIComponent).join("/");
    const { method, headers } = incoming;
    const forwarded = request(broker, { method, headers, path: `/${rest}${search}` }, (answer) => {
      answer.pipe(outgoing.writeHead(answer.statusCode ?? 502, answer.headers));
    });
    forwarded.on("error", () => outgoing.destroy());
    incoming.pipe(forwarded);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    stop: () => {
      server.close();
      server.closeAllConnections();
    },
  };
}
