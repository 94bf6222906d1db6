/** Displays a JSON schema as a list of fields. Nested objects can be expanded. */
import type { JSX } from "preact";
import { Prose } from "./parts.tsx";
import { simplified, typesOf, type Schema } from "./spec.ts";

function typeName(original: Schema): string {
  const schema = simplified(original);
  const name = (type: string) => {
    const values = schema.additionalProperties;
    if (type === "array") return `array of ${typeName(schema.items ?? {})}`;
    const isMap = type === "object" && typeof values === "object" && typesOf(values).length === 1;
    return isMap ? `map of ${typeName(values)}` : type;
  };
  const names = schema.oneOf?.map(typeName) ?? typesOf(schema).map(name);
  return [...new Set(names)].join(" or ") || "any JSON";
}

/** Describes the allowed values and the default, as Markdown. */
function constraints(schema: Schema): string {
  const { minimum, maximum, maxItems } = schema;
  const code = (value: unknown) => `\`${JSON.stringify(value)}\``;
  const values = schema.enum?.filter((value) => value !== null);
  const hasRange = minimum !== undefined && maximum !== undefined && Number.isSafeInteger(maximum);
  const fallback = schema.default ?? undefined;
  return [
    values && `Values: ${values.map(code).join(", ")}.`,
    hasRange && `Range: ${minimum} to ${maximum}.`,
    maxItems !== undefined && `At most ${maxItems} items.`,
    fallback !== undefined && `Default: ${code(fallback)}.`,
  ].filter(Boolean).join(" ");
}

interface FieldProps {
  name: string;
  schema: Schema;
  /** Facts that follow the type, such as `required`. */
  notes: string[];
  description?: string | undefined;
}

export function Field({ name, schema: original, notes, description }: FieldProps): JSX.Element {
  const schema = simplified(original);
  const inner = simplified(schema.items ?? schema);
  const limits = constraints(schema);
  return (
    <li>
      <div class="signature">
        <code>{name}</code>
        <span class="hint">{[typeName(schema), ...notes].join(" · ")}</span>
      </div>
      <Prose text={description ?? schema.description} />
      {limits && <div class="hint"><Prose text={limits} /></div>}
      {(inner.properties ?? inner.oneOf) && (
        <details>
          <summary>Fields of {name}</summary>
          <Fields schema={inner} />
        </details>
      )}
    </li>
  );
}

export function Fields({ schema: original }: { schema: Schema }): JSX.Element {
  const schema = simplified(original);
  if (schema.oneOf) {
    const alternative = (one: Schema, index: number) => (
      <li>
        <Prose text={`Alternative ${index + 1}: ${one.description ?? ""}`} />
        <Fields schema={one} />
      </li>
    );
    return <ul class="fields">{schema.oneOf.map(alternative)}</ul>;
  }
  if (!schema.properties) return <p class="hint">Type: {typeName(schema)}</p>;
  const isRequired = (name: string) => schema.required?.includes(name) ?? false;
  const fields = Object.entries(schema.properties);
  fields.sort(([one], [other]) => Number(isRequired(other)) - Number(isRequired(one)));
  return (
    <ul class="fields">
      {fields.map(([name, field]) => (
        <Field name={name} schema={field} notes={isRequired(name) ? ["required"] : []} />
      ))}
    </ul>
  );
}
