import { DecodeError } from "../errors.js";

interface Issue {
  readonly message: string;
  readonly path?: ReadonlyArray<PropertyKey | { readonly key: PropertyKey }> | undefined;
}

type Result<T> =
  { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

/** The result of a schema, or `undefined` if it threw. */
type Outcome = Result<unknown> | undefined;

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
 * can depend on the consumer's state, so they are ignored. Returns a promise only if the schema does.
 */
export function verify(
  schema: Schema<unknown>,
  original: unknown,
  decode: () => unknown,
): Promise<void> | undefined {
  let results: (Outcome | Promise<Outcome>)[];
  try {
    const decoded = decode();
    if (isSame(original, decoded)) return undefined;
    results = [original, decoded].map((value) => attempt(schema, value));
  } catch {
    // A producer's codec may be unable to decode.
    return undefined;
  }
  if (results.some((it) => it && "then" in it)) return Promise.all(results).then(compare);
  compare(results as Outcome[]);
  return undefined;
}

function compare([original, decoded]: Outcome[]): void {
  if (original && !original.issues && decoded) outputOf(decoded);
}

function attempt(schema: Schema<unknown>, value: unknown): Outcome | Promise<Outcome> {
  try {
    const result = schema["~standard"].validate(value);
    return "then" in result ? result.catch(() => undefined) : result;
  } catch {
    return undefined;
  }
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
