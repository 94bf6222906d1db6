/** Small pieces that all pages are made of. */
import type { ComponentChildren, JSX } from "preact";
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import type { Finding } from "./answers.ts";
import { visible } from "./controls.ts";
import { Reader } from "./me.ts";
import { count, exact, inNamespace, moment, rate, span } from "./words.ts";

interface Children { children?: ComponentChildren }

export function Page(props: { title: string; about?: ComponentChildren } & Children): JSX.Element {
  const heading = useRef<HTMLHeadingElement>(null);
  useEffect(() => {
    document.title = `${visible(props.title)} · Courant`;
  }, [props.title]);
  // Screen readers begin at the new page, as after a click on any link.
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

/** A figure that is read from afar. */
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

/** A word about a thing, behind its name. */
export function Tag({ isBad, children }: { isBad?: boolean } & Children): JSX.Element {
  return <>{" "}<span class={isBad ? "tag warn" : "tag"}>{children}</span></>;
}

/** So many a second. */
export function Speed({ of }: { of: number | undefined }): JSX.Element {
  if (of === undefined) return <>–</>;
  return <span class={of === 0 ? "zero" : ""}>{rate(of)}</span>;
}

/** How long something lasts, or how long `ago` it was; since when exactly is its title. */
export function Ago({ since, ago }: { since: number; ago?: boolean }): JSX.Element {
  return (
    <time dateTime={new Date(since).toISOString()} title={moment(since)}>
      {span(Math.max(0, Date.now() - since))}{ago && " ago"}
    </time>
  );
}

/** A bar that fills up; its colour says when that becomes a problem. */
export function Meter(props: { part: number; label: string }): JSX.Element {
  // A file system that does not tell its size makes no number.
  const part = Math.min(1, Math.max(0, props.part || 0));
  const tone = part > 0.9 ? "bad" : part > 0.75 ? "warn" : "";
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

/** A command for the terminal, with a button that copies it. */
export function Command({ text }: { text: string }): JSX.Element {
  const code = useRef<HTMLElement>(null);
  const [isCopied, setCopied] = useState(false);
  const copy = async () => {
    if (code.current) getSelection()?.selectAllChildren(code.current);
    // Browsers have the clipboard only behind TLS and on this machine; the text is selected then.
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
        aria-label={isCopied ? "Copied" : `Copy ${text}`}
        onClick={copy}
      >
        {isCopied ? "Copied" : "Copy"}
      </button>
    </span>
  );
}

export function Findings({ of }: { of: Finding[] }): JSX.Element {
  return (
    <ul class="findings">
      {of.map((finding) => (
        <li key={finding.sentence}>
          <p>{finding.sentence}</p>
          {finding.command && <Command text={finding.command} />}
        </li>
      ))}
    </ul>
  );
}

interface EmptyProps extends Children {
  /** A suggested command. It must be safe to paste: it may not consume or delete anything. */
  command?: string;
  /** Set for a command that does not connect to a broker, and so takes no namespace. */
  isOffline?: boolean;
}

/** Explains why there is nothing to show, and suggests a next step. */
export function Empty(props: EmptyProps): JSX.Element {
  const { namespace } = useContext(Reader);
  return (
    <div class="empty">
      <p>{props.children}</p>
      {props.command && (
        <Command text={props.isOffline ? props.command : inNamespace(props.command, namespace)} />
      )}
    </div>
  );
}

/** What is shown before the first answer, and when there is none. */
export function Pending({ problem }: { problem: string | undefined }): JSX.Element {
  return problem ? <Problem text={problem} /> : <p class="hint pending">Loading …</p>;
}

export function Problem({ text }: { text: string }): JSX.Element {
  return <p class="callout bad" role="alert">{text}</p>;
}

/** A table that scrolls by itself where the window is narrow. */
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

/** A field with its name, and what it is about. */
export function Field(props: { label: string; hint?: string } & Children): JSX.Element {
  return (
    <label class="field">
      <span>{props.label}</span>
      {props.children}
      {props.hint && <small>{props.hint}</small>}
    </label>
  );
}
