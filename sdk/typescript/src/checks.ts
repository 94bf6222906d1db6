/** Guards against mistakes that the compiler does not catch, especially in JavaScript. */

import { ConfigError } from "./errors.js";

/** Returns a function that rejects unknown options. The compiler verifies the list of names. */
export function optionCheck<Options>(what: string, names: Record<keyof Options, true>) {
  const known = new Set(Object.keys(names));
  return (options: object): void => {
    for (const name in options) {
      if (known.has(name) || (options as Record<string, unknown>)[name] === undefined) continue;
      const valid = [...known].sort().join(", ");
      throw new ConfigError(`unknown ${what} option "${name}". The options are ${valid}.`);
    }
  };
}

/** Calls the application's code, and passes what it throws or rejects with to `onFailure`. */
export function guard(call: () => unknown, onFailure: (error: unknown) => void): void {
  try {
    const result = call();
    if (result !== undefined) Promise.resolve(result).catch(onFailure);
  } catch (error) {
    onFailure(error);
  }
}

/** Recognizes generators and generator functions, whose bodies do not run when they are called. */
export function isGenerator(value: unknown): boolean {
  const tag = (value as { [Symbol.toStringTag]?: unknown } | undefined)?.[Symbol.toStringTag];
  return typeof tag === "string" && /^(Async)?Generator(Function)?$/.test(tag);
}

export function generatorError(what: string): ConfigError {
  return new ConfigError(
    `${what} must not be or return a generator, whose body would not run. Use an async function.`,
  );
}

/** Turns an exception into a rejection. Unlike `async`, it returns the function's own promise. */
export function rejecting<T>(run: () => Promise<T>): Promise<T> {
  try {
    return run();
  } catch (error) {
    return Promise.reject(error);
  }
}
