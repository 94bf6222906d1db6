import { AsyncLocalStorage } from "node:async_hooks";
import { hostname } from "node:os";
import { immediate } from "../clock.js";
import type { Platform, Scope } from "../net/platform.js";
import { dialWebSocket } from "../net/websocket.js";
import { TcpTransport } from "./tcp.js";

const scopes = new AsyncLocalStorage<Scope>();

/** They share one listener, because Node.js warns about more than ten. */
const exitTasks = new Set<() => void>();

function runExitTasks(): void {
  for (const task of exitTasks) task();
}

export const node: Platform = {
  dial(endpoint, tls, events) {
    if (endpoint.path !== undefined) return dialWebSocket(endpoint, events);
    return new TcpTransport(endpoint, tls, events);
  },
  defer: (task) => immediate(task),
  nextTurn: (task) => immediate(task),
  withScope: (scope, run) => scopes.run(scope, run),
  currentScope: () => scopes.getStore(),
  hostname,
  onExit(task) {
    if (exitTasks.size === 0) process.on("exit", runExitTasks);
    exitTasks.add(task);
    return () => {
      exitTasks.delete(task);
      if (exitTasks.size === 0) process.off("exit", runExitTasks);
    };
  },
};
