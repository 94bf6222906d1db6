/** Finds the objects whose content an encoder cannot see, because it is not in their fields. */

const TRANSPARENT = new Set(["Object", "Array", "Number", "String", "Boolean"]);

/** Throws for a value such as a promise or an error. `where` can name its key. */
export function rejectOpaque(value: object, format: string, where = ""): void {
  const type = Object.prototype.toString.call(value).slice("[object ".length, -1);
  const fail = (what: string, fix: string) => {
    throw new TypeError(`${format} cannot hold the ${what}${where}. ${fix}.`);
  };
  if (isPromise(value)) fail("Promise", "Await it first");
  if ((type === "Error" || value instanceof Error) && !Object.keys(value).includes("message")) {
    fail("Error", "Send its message instead, or give it a toJSON method");
  }
  if (!TRANSPARENT.has(type) && Object.keys(value).length === 0) {
    fail(type, "Convert it to a string, an array or a plain object");
  }
}

/** Returns true if a value without cycles contains a promise or an error, which can have fields. */
export function hasPromiseOrError(value: unknown): boolean {
  if (typeof value !== "object" || value === null) return false;
  if (typeof (value as { toJSON?: unknown }).toJSON === "function") return false;
  if (Array.isArray(value)) return value.some(hasPromiseOrError);
  return value instanceof Error || isPromise(value) || Object.values(value).some(hasPromiseOrError);
}

function isPromise(value: object): boolean {
  return typeof (value as { then?: unknown }).then === "function";
}
