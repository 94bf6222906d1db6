/** The parts of the OpenAPI document that the reference displays, with references resolved. */

export interface Schema {
  type?: string | string[];
  description?: string;
  properties?: Record<string, Schema>;
  required?: string[];
  additionalProperties?: Schema | boolean;
  items?: Schema;
  oneOf?: Schema[];
  allOf?: Schema[];
  enum?: unknown[];
  default?: unknown;
  examples?: unknown[];
  minimum?: number;
  maximum?: number;
  maxItems?: number;
}

export interface Parameter {
  name: string;
  in: "path" | "query" | "header";
  required?: boolean;
  description?: string;
  schema?: Schema;
}

/** A request body or a response. */
export interface Body {
  description?: string;
  content?: Record<string, { schema?: Schema }>;
}

interface Definition {
  operationId: string;
  tags?: string[];
  summary?: string;
  description?: string;
  parameters?: Parameter[];
  requestBody?: Body;
  responses: Record<string, Body>;
}

export interface Operation extends Definition {
  /** The method, in uppercase. */
  method: string;
  path: string;
}

export interface Group {
  name: string;
  description: string;
  operations: Operation[];
}

export interface Api {
  version: string;
  description: string;
  groups: Group[];
}

interface Document {
  info: { version: string; description?: string };
  tags?: { name: string; description?: string }[];
  paths: Record<string, Record<string, Definition | undefined>>;
}

const METHODS = ["get", "post", "put", "patch", "delete"];

/** Replaces each `$ref` with its target. A reference to an enclosing schema becomes empty. */
function resolve(value: unknown, root: unknown, enclosing: string[] = []): unknown {
  if (Array.isArray(value)) return value.map((item) => resolve(item, root, enclosing));
  if (typeof value !== "object" || value === null) return value;
  const { $ref, ...rest } = value as Record<string, unknown>;
  const own = Object.entries(rest).map(([key, part]) => [key, resolve(part, root, enclosing)]);
  const resolved = Object.fromEntries(own) as object;
  if (typeof $ref !== "string" || enclosing.includes($ref)) return resolved;
  const step = (parent: unknown, key: string) => (parent as Record<string, unknown>)[key];
  const target = $ref.split("/").slice(1).reduce(step, root);
  return { ...(resolve(target, root, [...enclosing, $ref]) as object), ...resolved };
}

/** Loads the document, and groups its operations by their first tag. */
export async function loadApi(): Promise<Api> {
  const response = await fetch("openapi.json");
  if (!response.ok) throw new Error(`the broker responded with status ${response.status}`);
  const root: unknown = await response.json();
  const { info, tags = [], paths } = resolve(root, root) as Document;
  const operations = Object.entries(paths).flatMap(([path, item]) =>
    METHODS.flatMap((method) => {
      const definition = item[method];
      return definition ? [{ ...definition, method: method.toUpperCase(), path }] : [];
    }));
  const tagOf = (operation: Operation) => operation.tags?.[0] ?? "other";
  const names = new Set([...tags.map((tag) => tag.name), ...operations.map(tagOf)]);
  const groups = [...names].map((name) => ({
    name,
    description: tags.find((tag) => tag.name === name)?.description ?? "",
    operations: operations.filter((operation) => tagOf(operation) === name),
  }));
  return { version: info.version, description: info.description ?? "", groups };
}

/** Keeps the operations whose tag, method, path or summary contain all words of the filter. */
export function filtered(groups: Group[], filter: string): Group[] {
  const words = filter.toLowerCase().split(/\s+/);
  return groups
    .map((group) => ({
      ...group,
      operations: group.operations.filter(({ method, path, summary = "" }) => {
        const text = `${group.name} ${method} ${path} ${summary}`.toLowerCase();
        return words.every((word) => text.includes(word));
      }),
    }))
    .filter((group) => group.operations.length > 0);
}

/** Returns the media type and the schema of a body, if it has any content. */
export function contentOf(body: Body | undefined): { type: string; schema: Schema } | undefined {
  const [first] = Object.entries(body?.content ?? {});
  return first && { type: first[0], schema: first[1].schema ?? {} };
}

export function isStream(operation: Operation): boolean {
  return contentOf(operation.responses["200"])?.type === "text/event-stream";
}

/** Merges `allOf`, and unwraps a `oneOf` whose only other alternative is null. */
export function simplified({ allOf, oneOf, ...own }: Schema): Schema {
  if (allOf) {
    const parts = allOf.map(simplified);
    const properties = parts.flatMap((part) => Object.entries(part.properties ?? {}));
    const required = parts.flatMap((part) => part.required ?? []);
    return { type: "object", properties: Object.fromEntries(properties), required, ...own };
  }
  if (!oneOf) return own;
  const [only, ...others] = oneOf.filter((schema) => schema.type !== "null");
  if (!only || others.length > 0) return { ...own, oneOf };
  const inner = simplified(only);
  return { ...inner, ...own, type: [...typesOf(inner), ...(oneOf.length > 1 ? ["null"] : [])] };
}

export function typesOf(schema: Schema): string[] {
  return [schema.type ?? []].flat();
}

/** Returns the example of a schema, or builds one from placeholders. */
export function exampleOf(original: Schema): unknown {
  const schema = simplified(original);
  const given = schema.examples?.[0] ?? schema.default ?? schema.enum?.[0];
  if (given !== undefined) return given;
  // A placeholder would replace a value that the request keeps by default, such as a password.
  if (original.default === null) return null;
  if (schema.oneOf?.[0]) return exampleOf(schema.oneOf[0]);
  switch (typesOf(schema).find((type) => type !== "null")) {
    case "object": {
      const fields = Object.entries(schema.properties ?? {});
      return Object.fromEntries(fields.map(([name, field]) => [name, exampleOf(field)]));
    }
    case "array":
      return [exampleOf(schema.items ?? {})];
    case "integer":
    case "number":
      return schema.minimum ?? 0;
    case "boolean":
      return false;
    default:
      return "string";
  }
}
