import { AsyncLocalStorage } from "node:async_hooks";
import type { Platform, Scope } from "../net/platform.js";
import { dialWebSocket } from "../net/websocket.js";
import { TcpTransport } from "./tcp.js";

/** Before Node.js 24, this slows down every promise, so it is enabled only while handlers run. */
const scopes = new AsyncLocalStorage<Scope>();
let handlers = 0;
/** A trace also continues in the callbacks that outlive its handler. */
let isTraced = false;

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
  defer: (task) => setImmediate(task),
  nextTurn: (task) => setImmediate(task),
  withScope(scope, run) {
    handlers += 1;
    isTraced ||= scope.trace !== undefined;
    return scopes.run(scope, run);
  },
  endScope() {
    if (--handlers === 0 && !isTraced) scopes.disable();
  },
  currentScope: () => scopes.getStore(),
  onExit(task) {
    if (exitTasks.size === 0) process.on("exit", runExitTasks);
    exitTasks.add(task);
    return () => {
      exitTasks.delete(task);
      if (exitTasks.size === 0) process.off("exit", runExitTasks);
    };
  },
};
