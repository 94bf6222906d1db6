/** Small elements that all parts of the reference use. */
import type { ComponentChildren, JSX } from "preact";

/** Renders the Markdown that descriptions use: paragraphs and inline code. */
export function Prose({ text }: { text: string | undefined }): JSX.Element {
  const paragraphs = (text ?? "").split(/\n\s*\n/).filter(Boolean);
  const inline = (part: string, index: number) => (index % 2 ? <code>{part}</code> : part);
  return <>{paragraphs.map((paragraph) => <p>{paragraph.split("`").map(inline)}</p>)}</>;
}

export function Method({ method }: { method: string }): JSX.Element {
  return <span class={`method ${method.toLowerCase()}`}>{method}</span>;
}

/** A block of code. It is focusable so that it can be scrolled with the keyboard. */
export function Block({ label, text }: { label: string; text: string }): JSX.Element {
  return <pre class="block" tabIndex={0} role="group" aria-label={label}>{text}</pre>;
}

interface LabeledProps {
  label: string;
  hint?: string;
  children: ComponentChildren;
}

export function Labeled({ label, hint, children }: LabeledProps): JSX.Element {
  return (
    <label class="labeled">
      <span>{label} {hint && <span class="hint">{hint}</span>}</span>
      {children}
    </label>
  );
}

export function capitalized(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}
