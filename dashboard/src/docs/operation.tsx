/** The page of one operation: its parameters, request body and responses, and a form to try it. */
import type { JSX } from "preact";
import { Block, Method, Prose } from "./parts.tsx";
import { Field, Fields } from "./schema.tsx";
import { contentOf, exampleOf, type Body, type Operation, type Parameter } from "./spec.ts";
import { TryIt } from "./try.tsx";

const EVENT = 'data: {"exchange":"news","payload":"hello"}';

function Parameters({ parameters }: { parameters: Parameter[] }): JSX.Element {
  return (
    <section class="card">
      <h2>Parameters</h2>
      <ul class="fields">
        {parameters.map(({ name, schema = {}, description, ...rest }) => {
          const notes = [rest.in, ...(rest.required ? ["required"] : [])];
          return <Field name={name} schema={schema} description={description} notes={notes} />;
        })}
      </ul>
    </section>
  );
}

function Content({ body, label }: { body: Body; label: string }): JSX.Element | null {
  const content = contentOf(body);
  if (!content) return null;
  const { type, schema } = content;
  if (type === "text/event-stream") {
    return (
      <>
        <p>The response is a <code>{type}</code>. The data of each event is a message as JSON.</p>
        <Block label={label} text={EVENT} />
      </>
    );
  }
  if (!type.endsWith("json")) return <p>The body is the payload, with any content type.</p>;
  return (
    <>
      <Prose text={schema.description} />
      <p class="hint">Example ({type})</p>
      <Block label={label} text={JSON.stringify(exampleOf(schema), null, 2)} />
      <Fields schema={schema} />
    </>
  );
}

function Responses({ responses }: { responses: Record<string, Body> }): JSX.Element {
  return (
    <section class="card">
      <h2>Responses</h2>
      {Object.entries(responses).map(([status, body]) => {
        const isError = status === "default";
        const name = isError ? "4xx, 5xx" : status;
        return (
          <details class="response" open={!isError}>
            <summary>
              <span class={`status ${isError ? "bad" : "good"}`}>{name}</span> {body.description}
            </summary>
            <Content body={body} label={`Example response ${name}`} />
          </details>
        );
      })}
    </section>
  );
}

export function OperationPage({ operation }: { operation: Operation }): JSX.Element {
  const { method, path, summary, description, parameters, requestBody, responses } = operation;
  const jump = () => document.querySelector<HTMLElement>(".try :is(input, select)")?.focus();
  return (
    <>
      <header class="intro">
        <h1 tabIndex={-1}>{summary ?? path}</h1>
        <p class="route"><Method method={method} /><code>{path}</code></p>
        <Prose text={description} />
        <button type="button" class="jump" onClick={jump}>Try it</button>
      </header>
      <div class="operation">
        <div class="reference">
          {parameters && <Parameters parameters={parameters} />}
          {requestBody && (
            <section class="card">
              <h2>Request body</h2>
              <Content body={requestBody} label="Example request" />
            </section>
          )}
          <Responses responses={responses} />
        </div>
        <TryIt operation={operation} />
      </div>
    </>
  );
}
