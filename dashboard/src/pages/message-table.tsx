/** A table of messages, with actions on the selected ones. */
import { Fragment, type JSX } from "preact";
import { useState } from "preact/hooks";
import { Count, ResourceLink, Table, Tag } from "../components.tsx";
import { bytes, exact, moment } from "../format.ts";
import { attemptsOf, failureOf, keyOf, preview, sizeOf, stateName } from "../message.ts";
import { link } from "../route.ts";
import type { Listed } from "../types.ts";
import { MessageActions, type Changed } from "./message-actions.tsx";
import { Details } from "./message-details.tsx";

/** Outside of a queue, each row names its queue. A search result opens the timeline. */
type Mode = "queue" | "search" | "copies";

export function MessageTable({ of, mode }: { of: Listed[]; mode: Mode }): JSX.Element {
  const [open, setOpen] = useState("");
  const [keys, setKeys] = useState(new Set<string>());
  // A search is too expensive to repeat after an action, so its rows show what was done to them.
  const [outcomes] = useState(new WeakMap<Listed, string>());
  const selectable = of.filter((one) => !outcomes.has(one));
  const selected = selectable.filter((one) => keys.has(keyOf(one)));
  const select = (some: Listed[], isOn: boolean) => {
    setKeys((old) => {
      const next = new Set(old);
      for (const one of some) next[isOn ? "add" : "delete"](keyOf(one));
      return next;
    });
  };
  const changed: Changed = (some, label) => {
    for (const one of some) outcomes.set(one, label);
    select(some, false);
  };
  const box = (label: string, some: Listed[]) => (
    <label class="check">
      <input type="checkbox" disabled={some.length === 0}
        checked={some.length > 0 && some.every((one) => keys.has(keyOf(one)))}
        onChange={(event) => { select(some, event.currentTarget.checked); }} />
      <span class="unseen">{label}</span>
    </label>
  );
  const head = <><th class="select">{box("Select all", selectable)}</th>{headings(mode)}</>;
  return (
    <div>
      <div class="tools selection" role="group" aria-label="Selection">
        <MessageActions of={selected} then={changed} />
        <span class="hint">{exact(selected.length)} selected</span>
      </div>
      <Table label="Messages" head={head}>
        {of.map((one) => {
          const [key, outcome] = [keyOf(one), outcomes.get(one)];
          const isOpen = open === key && !outcome;
          const toggle = () => { setOpen(isOpen ? "" : key); };
          return (
            <Fragment key={key}>
              <tr>
                <td class="select">
                  {box(`Select ${one.id} in ${one.queue}`, outcome ? [] : [one])}
                </td>
                <Cells {...{ one, outcome, mode, isOpen, toggle }} />
              </tr>
              {isOpen && (
                <tr class="expanded">
                  <td colSpan={7}>
                    <Details one={one} then={changed} isOnTimeline={mode === "copies"} />
                  </td>
                </tr>
              )}
            </Fragment>
          );
        })}
      </Table>
    </div>
  );
}

function headings(mode: Mode): JSX.Element {
  return (
    <>
      <th class="wide">Time</th>
      <th class="wide">ID</th>
      {mode !== "queue" ? <th class="wide">Queue</th> : <th class="number wide">Size</th>}
      <th class="number wide">Attempts</th>
      <th class="wide">State</th>
      <th>Body</th>
    </>
  );
}

interface CellsProps {
  one: Listed;
  outcome: string | undefined;
  mode: Mode;
  isOpen: boolean;
  toggle: () => void;
}

function Cells({ one, outcome, mode, isOpen, toggle }: CellsProps): JSX.Element {
  const size = one.bytes ?? sizeOf(one.message);
  const timeline = link(["messages", one.first_id ?? one.id]);
  const time = one.enqueued ? moment(one.enqueued) : "–";
  const body = <code>{preview(one.message, size)}</code>;
  const state = outcome ? <Tag>{outcome}</Tag> : (
    <>{stateName(one.state)}{one.failed > 0 && <Tag isBad>{exact(one.failed)} failed</Tag>}</>
  );
  return (
    <>
      <td class="short wide">{time}</td>
      <td class="short wide"><a href={timeline}><code>{one.id}</code></a></td>
      {mode !== "queue"
        ? <td class="wide"><div class="name"><ResourceLink to={`queue:${one.queue}`} /></div></td>
        : <td class="number wide" title={`${exact(size)} B`}>{bytes(size)}</td>}
      <td class="number wide"><Count of={attemptsOf(one)} /></td>
      <td class="short wide">{state}</td>
      <td class="preview">
        {mode === "search" || outcome ? <a href={timeline}>{body}</a> : (
          <button class="quiet small disclosure" aria-expanded={isOpen} onClick={toggle}>
            {body}
          </button>
        )}
        <small class="narrow">{state} · {mode !== "queue" ? one.queue : time}</small>
        {mode !== "queue" && <small>{failureOf(one)}</small>}
      </td>
    </>
  );
}
