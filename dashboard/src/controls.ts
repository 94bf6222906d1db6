/**
 * Makes control characters visible in all rendered text. Clients choose names, and a character such
 * as U+202E would otherwise reorder the text around it or make two names look the same.
 */
import { options, type VNode } from "preact";

/** Bidirectional controls, and all other control characters except tabs and line breaks. */
const CONTROLS = /(?![\t\n\r])[\p{Bidi_Control}\p{Cc}]/gu;
/** The properties that are displayed or read aloud. Links and field values must stay exact. */
const DISPLAYED = ["children", "title", "aria-label"];

/** Replaces each control character with its JSON escape, such as `\u202E`. */
export function visible(text: string): string {
  const hex = (control: string) => control.charCodeAt(0).toString(16).toUpperCase();
  return text.replaceAll(CONTROLS, (control) => `\\u${hex(control).padStart(4, "0")}`);
}

function visibleIn(value: unknown): unknown {
  if (typeof value === "string") return visible(value);
  return Array.isArray(value) ? value.map(visibleIn) : value;
}

/**
 * Applies `visible` to every element, so that no page can forget it. An `<option>` that shows a
 * name therefore needs the exact name as its `value`.
 */
export function showControls(): void {
  options.vnode = ({ props }: VNode) => {
    // The props of a text node are its text.
    if (typeof props !== "object") return;
    const all = props as Record<string, unknown>;
    for (const name of DISPLAYED) {
      if (name in all) all[name] = visibleIn(all[name]);
    }
  };
}
