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

/** Like {@link validate}, but returns a promise only if the schema does. */
export function verify(schema: Schema<unknown>, value: unknown): Promise<unknown> | undefined {
  const result = schema["~standard"].validate(value);
  if ("then" in result) return result.then(outputOf);
  outputOf(result);
  return undefined;
}

function outputOf<T>(result: Result<T>): T {
  if (!result.issues) return result.value;
  const issues = result.issues.map(({ message, path = [] }) => {
    const keys = Array.from(path, (part) => String(typeof part === "object" ? part.key : part));
    return keys.length > 0 ? `${keys.join(".")}: ${message}` : message;
  });
  throw new DecodeError(`the payload does not match the schema: ${issues.join("; ")}`);
}
