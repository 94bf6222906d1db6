/** The API reference: its navigation, its index, and the page that each URL fragment selects. */
import { render, type JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { showControls } from "../controls.ts";
import { keepFresh } from "../sso.ts";
import "./docs.css";
import { OperationPage } from "./operation.tsx";
import { capitalized, Method, Prose } from "./parts.tsx";
import { filtered, loadApi, type Api, type Group } from "./spec.ts";

const TITLE = "Courant HTTP API";
const OTHER_ROUTES = "The broker also serves a WebSocket at `/v1/ws`, health checks at `/livez` " +
  "and `/readyz`, Prometheus metrics at `/metrics`, and the RabbitMQ management API at `/api`.";

function linkTo(group: Group): string {
  return `#tag/${encodeURIComponent(group.name)}`;
}

function Navigation({ groups, hash }: { groups: Group[]; hash: string }): JSX.Element {
  const [filter, setFilter] = useState("");
  const [isOpen, setOpen] = useState(false);
  const shown = filtered(groups, filter);
  const close = () => { setOpen(false); };
  const link = (href: string, content: JSX.Element | string) => (
    <a href={href} aria-current={href === hash ? "page" : undefined} onClick={close}>{content}</a>
  );
  const skip = () => document.querySelector("h1")?.focus();
  const search = (text: string) => {
    setFilter(text);
    setOpen(text !== "");
  };
  return (
    <header class={isOpen ? "side open" : "side"}>
      <button type="button" class="skip" onClick={skip}>Skip to content</button>
      <a class="logo" href="#" onClick={close}><img src="icon.svg" alt="" />{TITLE}</a>
      <button class="toggle" aria-expanded={isOpen} onClick={() => { setOpen(!isOpen); }}>
        Menu
      </button>
      <input
        type="search"
        aria-label="Filter operations"
        placeholder="Filter operations"
        value={filter}
        onInput={(event) => { search(event.currentTarget.value); }}
      />
      <nav aria-label="Operations">
        <p class="hint" aria-live="polite">{shown.length === 0 && "No operations match."}</p>
        {shown.map((group) => (
          <ul key={group.name}>
            <li class="group">{link(linkTo(group), capitalized(group.name))}</li>
            {group.operations.map(({ operationId, method, summary }) => (
              <li key={operationId}>
                {link(`#${operationId}`, <><Method method={method} /> <span>{summary}</span></>)}
              </li>
            ))}
          </ul>
        ))}
      </nav>
    </header>
  );
}

function Operations({ group }: { group: Group }): JSX.Element {
  return (
    <ul class="index">
      {group.operations.map(({ operationId, method, path, summary }) => (
        <li>
          <a href={`#${operationId}`}>
            <Method method={method} /> <code>{path}</code> <span>{summary}</span>
          </a>
        </li>
      ))}
    </ul>
  );
}

function Index({ api, hash }: { api: Api; hash: string }): JSX.Element {
  return (
    <>
      <header class="intro">
        <h1 tabIndex={-1}>{TITLE} <span class="hint">{api.version}</span></h1>
        {hash && <p class="callout bad">This link matches no operation. Choose one below.</p>}
        <Prose text={`${api.description}\n\n${OTHER_ROUTES}`} />
        <p>
          To generate a client, use <a href="openapi.json">openapi.json</a>. To watch the broker,
          open the <a href="./">dashboard</a>.
        </p>
      </header>
      {filtered(api.groups, "").map((group) => (
        <section class="card">
          <h2>{capitalized(group.name)}</h2>
          <Prose text={group.description} />
          <Operations group={group} />
        </section>
      ))}
    </>
  );
}

function Reference({ api }: { api: Api }): JSX.Element {
  const [hash, setHash] = useState(location.hash);
  const hasNavigated = useRef(false);
  const group = api.groups.find((group) => linkTo(group) === hash);
  const operations = api.groups.flatMap((group) => group.operations);
  const operation = operations.find(({ operationId }) => `#${operationId}` === hash);
  useEffect(() => {
    const follow = () => {
      hasNavigated.current = true;
      setHash(location.hash);
    };
    addEventListener("hashchange", follow);
    setHash(location.hash);
    return () => { removeEventListener("hashchange", follow); };
  }, []);
  useEffect(() => {
    const name = operation?.summary ?? (group && capitalized(group.name));
    document.title = name ? `${name} · ${TITLE}` : TITLE;
    document.querySelector("nav [aria-current]")?.scrollIntoView({ block: "nearest" });
    scrollTo(0, 0);
    if (hasNavigated.current) document.querySelector("h1")?.focus({ preventScroll: true });
  }, [hash]);
  return (
    <>
      <Navigation groups={api.groups} hash={hash} />
      <main class="docs" key={hash}>
        {operation && <OperationPage operation={operation} />}
        {group && (
          <>
            <header class="intro">
              <h1 tabIndex={-1}>{capitalized(group.name)}</h1>
              <Prose text={group.description} />
            </header>
            <div class="card"><Operations group={group} /></div>
          </>
        )}
        {!operation && !group && <Index api={api} hash={hash} />}
      </main>
    </>
  );
}

showControls();
keepFresh();
try {
  render(<Reference api={await loadApi()} />, document.body);
} catch (error) {
  const why = error instanceof Error ? error.message : String(error);
  render(
    <main class="docs">
      <h1>{TITLE}</h1>
      <p class="callout bad" role="alert">Cannot load openapi.json: {why}. Reload to try again.</p>
    </main>,
    document.body,
  );
}
