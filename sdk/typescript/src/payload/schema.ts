import { DecodeError } from "../errors.js";

interface Issue {
  readonly message: string;
  readonly path?: ReadonlyArray<PropertyKey | { readonly key: PropertyKey }> | undefined;
}

type Result<T> =
  { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

/** A validator that implements Standard Schema, as those of Zod, Valibot and ArkType do. */
export interface Schema<T> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Result<T> | Promise<Result<T>>;
  };
}

/** Returns the schema's output for a value, or throws a `DecodeError` that lists the issues. */
export async function validate<T>(schema: Schema<T>, value: unknown): Promise<T> {
  return outputOf(await schema["~standard"].validate(value));
}

/**
 * Throws a `DecodeError` if the schema accepts a value but rejects its decoded form. Other failures
 * can depend on the consumer's state, so they are ignored. An async schema is not awaited.
 */
export function verify(schema: Schema<unknown>, original: unknown, decode: () => unknown): void {
  let result: Result<unknown> | undefined;
  try {
    const decoded = decode();
    if (isSame(original, decoded)) return;
    const before = validateSync(schema, original);
    if (before && !before.issues) result = validateSync(schema, decoded);
  } catch {
    // A producer may be unable to decode, or to run a refinement.
    return;
  }
  if (result) outputOf(result);
}

/** Returns `undefined` if the schema returns a promise, and ignores that promise's rejection. */
function validateSync(schema: Schema<unknown>, value: unknown): Result<unknown> | undefined {
  const result = schema["~standard"].validate(value);
  if (!("then" in result)) return result;
  result.then(undefined, () => {});
  return undefined;
}

/** Compares primitives, arrays and plain objects. A missing property equals `undefined`. */
function isSame(a: unknown, b: unknown): boolean {
  if (!isPlain(a) || !isPlain(b)) return Object.is(a, b);
  const keys = Object.keys({ ...a, ...b });
  return Array.isArray(a) === Array.isArray(b) && keys.every((key) => isSame(a[key], b[key]));
}

function isPlain(value: unknown): value is Record<string, unknown> {
  return Array.isArray(value) || (!!value && Object.getPrototypeOf(value) === Object.prototype);
}

function outputOf<T>(result: Result<T>): T {
  if (!result.issues) return result.value;
  const issues = result.issues.map(({ message, path = [] }) => {
    const keys = Array.from(path, (part) => String(typeof part === "object" ? part.key : part));
    return keys.length > 0 ? `${keys.join(".")}: ${message}` : message;
  });
  throw new DecodeError(`the payload does not match the schema: ${issues.join("; ")}`);
}
