import { AsyncLocalStorage } from "node:async_hooks";
import type { Platform, TraceContext } from "../net/platform.js";
import { dialWebSocket } from "../net/websocket.js";
import { TcpTransport } from "./tcp.js";

/** It slows down every promise in the process, so it is created for the first traced message. */
let traces: AsyncLocalStorage<TraceContext | undefined> | undefined;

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
  withTrace(context, run) {
    if (context) traces ??= new AsyncLocalStorage();
    // An untraced handler must not inherit the context of the handler that finished before it.
    return traces ? traces.run(context, run) : run();
  },
  currentTrace: () => traces?.getStore(),
  onExit(task) {
    if (exitTasks.size === 0) process.on("exit", runExitTasks);
    exitTasks.add(task);
    return () => {
      exitTasks.delete(task);
      if (exitTasks.size === 0) process.off("exit", runExitTasks);
    };
  },
};
