/** Small components that the pages share. */
import type { ComponentChildren, JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { visible } from "./controls.ts";
import { count, exact, moment, nameOf, rate, span } from "./format.ts";
import { link, setQuery } from "./route.ts";
import type { Page as PageOf } from "./types.ts";
import { useMayAll } from "./user.ts";

interface Children { children?: ComponentChildren }

export function Page(props: { title: string; about?: ComponentChildren } & Children): JSX.Element {
  const heading = useRef<HTMLHeadingElement>(null);
  useEffect(() => {
    document.title = `${visible(props.title)} · Courant`;
  }, [props.title]);
  // Move screen readers to the new page, as a full page load would.
  useEffect(() => heading.current?.focus({ preventScroll: true }), []);
  return (
    <>
      <header class="title">
        <h1 tabIndex={-1} ref={heading}>{props.title}</h1>
        {props.about}
      </header>
      {props.children}
    </>
  );
}

export function Card(
  props: { title?: ComponentChildren; side?: ComponentChildren; class?: string } & Children,
): JSX.Element {
  return (
    <section class={`card ${props.class ?? ""}`}>
      {props.title && (
        <div class="card-title">
          <h2>{props.title}</h2>
          {props.side}
        </div>
      )}
      {props.children}
    </section>
  );
}

/** A prominent number with a label. */
export function Figure(
  props: { label: string; hint?: ComponentChildren; tone?: string } & Children,
): JSX.Element {
  return (
    <div class={`figure ${props.tone ?? ""}`}>
      <dt>{props.label}</dt>
      <dd>
        <strong>{props.children}</strong>
        {props.hint && <span class="hint">{props.hint}</span>}
      </dd>
    </div>
  );
}

export function Count({ of }: { of: number }): JSX.Element {
  const short = count(of);
  return <span class={of === 0 ? "zero" : ""} title={exact(of)}>{short}</span>;
}

/** A badge that follows a name. */
export function Tag({ isBad, children }: { isBad?: boolean } & Children): JSX.Element {
  return <>{" "}<span class={isBad ? "tag warn" : "tag"}>{children}</span></>;
}

/** A rate per second. */
export function Rate({ of }: { of: number | undefined }): JSX.Element {
  if (of === undefined) return <>–</>;
  return <span class={of === 0 ? "zero" : ""}>{rate(of)}<span class="unit">/s</span></span>;
}

/** The time that has passed since `since`. The tooltip has the exact time. */
export function Ago({ since, ago }: { since: number; ago?: boolean }): JSX.Element {
  return (
    <time dateTime={new Date(since).toISOString()} title={moment(since)}>
      {span(Math.max(0, Date.now() - since))}{ago && " ago"}
    </time>
  );
}

/** A usage bar. It changes color as it fills, unless it shows a share of a total. */
export function Meter(props: { part: number; label: string; isShare?: boolean }): JSX.Element {
  // The fraction is NaN if the file system does not report its size.
  const part = Math.min(1, Math.max(0, props.part || 0));
  const tone = props.isShare ? "" : part > 0.9 ? "bad" : part > 0.75 ? "warn" : "";
  return (
    <div
      class={`meter ${tone}`}
      role="meter"
      aria-label={props.label}
      aria-valuenow={Math.round(part * 100)}
      aria-valuemin={0}
      aria-valuemax={100}
    >
      <div style={{ width: `${part * 100}%` }} />
    </div>
  );
}

/** A shell command with a button that copies it. Screen readers read `name` instead of a secret. */
export function Command({ text, name = text }: { text: string; name?: string }): JSX.Element {
  const code = useRef<HTMLElement>(null);
  const [isCopied, setCopied] = useState(false);
  const copy = async () => {
    if (code.current) getSelection()?.selectAllChildren(code.current);
    // The clipboard needs HTTPS or localhost. Elsewhere, the text is only selected.
    const hasClipboard = isSecureContext;
    if (hasClipboard) await navigator.clipboard.writeText(text).catch(() => undefined);
    setCopied(hasClipboard);
    setTimeout(() => {
      setCopied(false);
    }, 2000);
  };
  return (
    <span class="command">
      <code ref={code}>{text}</code>
      <button
        type="button"
        class="quiet small"
        aria-label={isCopied ? "Copied" : `Copy ${name}`}
        onClick={copy}
      >
        {isCopied ? "Copied" : "Copy"}
      </button>
    </span>
  );
}

/** Explains why there is nothing to show. `action` offers a next step. */
export function Empty(props: { action?: ComponentChildren } & Children): JSX.Element {
  return (
    <div class="empty">
      <p>{props.children}</p>
      {props.action}
    </div>
  );
}

/** The text of an empty list. It does not claim that there are none if some may be hidden. */
export function NoneVisible({ what, children }: { what: string } & Children): JSX.Element {
  if (useMayAll("inspect")) return <>{children}</>;
  return <>There are no {what} that you have permission to inspect.</>;
}

/** A search field whose text is the `search` parameter of the page's URL. */
export function Search({ label, value }: { label: string; value: string }): JSX.Element {
  return (
    <input
      type="search"
      placeholder={label}
      aria-label={label}
      value={value}
      onInput={(event) => { setQuery({ search: event.currentTarget.value }); }}
    />
  );
}

/** A link to the page of a `queue:NAME`, `topic:NAME` or `exchange:NAME`. */
export function ResourceLink({ to }: { to: string }): JSX.Element {
  const page = to.startsWith("queue:") ? "queues" : "exchanges";
  return <a href={link([page, nameOf(to)])}>{nameOf(to)}</a>;
}

/** Notes that a list was too long to load completely. */
export function Truncated({ list }: { list: PageOf<unknown> }): JSX.Element | null {
  if (!list.next) return null;
  return <p class="hint">Only the first {exact(list.items.length)} were loaded.</p>;
}

/** Stands in for data that is loading or has failed to load. */
export function Pending({ problem }: { problem: string | undefined }): JSX.Element {
  return problem ? <Problem text={problem} /> : <p class="hint pending">Loading…</p>;
}

export function Problem({ text }: { text: string }): JSX.Element {
  return <p class="callout bad" role="alert">{text}</p>;
}

/** A table that scrolls horizontally in a narrow window. */
export function Table(props: { label: string; head: ComponentChildren } & Children): JSX.Element {
  return (
    <div class="table" role="region" aria-label={props.label} tabIndex={0}>
      <table>
        <thead><tr>{props.head}</tr></thead>
        <tbody>{props.children}</tbody>
      </table>
    </div>
  );
}

export function Check(
  props: { label: string; isOn: boolean; set: (isOn: boolean) => void },
): JSX.Element {
  return (
    <label class="check">
      <input type="checkbox" checked={props.isOn}
        onChange={(event) => { props.set(event.currentTarget.checked); }} />
      {props.label}
    </label>
  );
}

/** A form field with a label and an optional hint. */
export function Field(props: { label: string; hint?: string } & Children): JSX.Element {
  return (
    <label class="field">
      <span>{props.label}</span>
      {props.children}
      {props.hint && <small>{props.hint}</small>}
    </label>
  );
}
