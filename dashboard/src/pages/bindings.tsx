/** A table of the bindings of a queue or an exchange, with dialogs to add and remove them. */
import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { change, withQuery } from "../api.ts";
import {
  Card, Empty, Field, NoneVisible, Pending, ResourceLink, Table,
} from "../components.tsx";
import { Dialog, notify } from "../dialog.tsx";
import { contains, exact, nameOf } from "../format.ts";
import { ruleText } from "../graph.ts";
import { readHeaders } from "../headers.ts";
import { useList, useLive, type Live } from "../live.ts";
import type { Binding, Exchange, Page, Queue, Rule } from "../types.ts";

/** The types of the built-in exchanges, which the broker creates when they are first used. */
export const BUILT_IN: Record<string, string> = {
  "amq.direct": "direct",
  "amq.fanout": "fanout",
  "amq.headers": "headers",
  "amq.match": "headers",
  "amq.topic": "topic",
};

/** The number of rows on a page. */
const COUNT = 50;

/** Polls the bindings that start or end at a `queue:NAME` or `exchange:NAME`. */
export function useBindings(of: string): Live<Page<Binding>> {
  return useList<Binding>(withQuery("bindings", { of }), 15_000);
}

/** The end that all bindings of a table share. Exactly one of the two is set. */
interface Ends {
  /** The name of the source exchange. */
  from?: string;
  /** The destination: `queue:NAME` or `exchange:NAME`. */
  to?: string;
}

interface BindingsProps extends Ends {
  title: string;
  list: Live<Page<Binding>>;
  mayChange: boolean;
  /** The text that is shown if there are no bindings. */
  children: ComponentChildren;
}

export function Bindings(props: BindingsProps): JSX.Element {
  const { title, list: { data, problem }, mayChange, children, ...ends } = props;
  const [dialog, setDialog] = useState<"add" | Binding | null>(null);
  const close = () => { setDialog(null); };
  const shown = data?.items.filter((one) => one.from === ends.from || one.to === ends.to) ?? [];
  const add = <button class="small" onClick={() => { setDialog("add"); }}>Add binding</button>;
  return (
    <Card title={title} side={mayChange && add}>
      {!data && <Pending problem={problem} />}
      {data && !data.next && shown.length === 0 && (
        <Empty><NoneVisible what="bindings here">{children}</NoneVisible></Empty>
      )}
      {shown.length > 0 && (
        <Rows title={title} all={shown} isIncoming={ends.to !== undefined}
          unbind={mayChange ? setDialog : null} />
      )}
      {data?.next && (
        <p class="hint">This list may be incomplete, because there are too many bindings.</p>
      )}
      {dialog === "add" && <AddBinding {...ends} close={close} />}
      {dialog && dialog !== "add" && <Unbind binding={dialog} close={close} />}
    </Card>
  );
}

interface RowsProps {
  title: string;
  all: Binding[];
  isIncoming: boolean;
  unbind: ((binding: Binding) => void) | null;
}

/** The table, with a search and pages if it is long. */
function Rows({ title, all, isIncoming, unbind }: RowsProps): JSX.Element {
  const [{ search, page: wanted }, setView] = useState({ search: "", page: 0 });
  const other = (one: Binding) => isIncoming ? `exchange:${one.from}` : one.to;
  const found = all.filter((one) => contains(search, nameOf(other(one)), ruleText(one.rule)));
  const last = Math.max(0, Math.ceil(found.length / COUNT) - 1);
  // The list can shrink while its last page is shown.
  const page = Math.min(wanted, last);
  const start = page * COUNT;
  const shown = found.slice(start, start + COUNT);
  const turnTo = (page: number) => { setView({ search, page }); };
  const label = `Search ${title.toLowerCase()}`;
  const head = (
    <>
      <th>{isIncoming ? "Source exchange" : "Destination"}</th>
      <th>Matches</th>
      <th><span class="unseen">Actions</span></th>
    </>
  );
  return (
    <>
      {(all.length > COUNT || search) && (
        <div class="tools">
          <input type="search" placeholder={label} aria-label={label} value={search}
            onInput={(event) => { setView({ search: event.currentTarget.value, page: 0 }); }} />
          <span class="hint breakable" role="status">
            {found.length === 0
              ? `No binding matches “${search}”.`
              : `${exact(start + 1)}–${exact(start + shown.length)} of ${exact(found.length)}`}
          </span>
          {last > 0 && (
            <div class="buttons end">
              <button disabled={page === 0} onClick={() => { turnTo(page - 1); }}>Previous</button>
              <button disabled={page === last} onClick={() => { turnTo(page + 1); }}>Next</button>
            </div>
          )}
        </div>
      )}
      {shown.length > 0 && (
        <Table label={title} head={head}>
          {shown.map((one) => (
            <Row key={JSON.stringify(one)} other={other(one)} rule={ruleText(one.rule)}
              showsType={!isIncoming} unbind={unbind && (() => { unbind(one); })} />
          ))}
        </Table>
      )}
    </>
  );
}

interface RowProps {
  /** The end of the binding that is not the page's own resource. */
  other: string;
  rule: string;
  showsType: boolean;
  unbind: (() => void) | null;
}

function Row({ other, rule, showsType, unbind }: RowProps): JSX.Element {
  const label = `Unbind ${nameOf(other)}${rule && ` (${rule})`}`;
  return (
    <tr>
      <th scope="row">
        <ResourceLink to={other} />
        {showsType && <span class="hint under">{other.split(":", 1)[0]}</span>}
      </th>
      <td class="breakable">{rule ? <code>{rule}</code> : "–"}</td>
      <td class="number">
        {unbind && <button class="quiet small" aria-label={label} onClick={unbind}>Unbind</button>}
      </td>
    </tr>
  );
}

function Unbind({ binding, close }: { binding: Binding; close: () => void }): JSX.Element {
  const { from, to, rule } = binding;
  const source = useList<Exchange>("exchanges", 0).data?.items.find(({ name }) => name === from);
  const act = async () => {
    await change("POST", "unbind", { from: `exchange:${from}`, to, rule });
    notify(`Removed the binding from ${from} to ${nameOf(to)}.`);
  };
  return (
    <Dialog title="Remove this binding?" verb="Unbind" isDangerous act={act} close={close}>
      <p class="plan breakable">
        {from} → {nameOf(to)}{ruleText(rule) && <>, matching <code>{ruleText(rule)}</code></>}
      </p>
      <ul class="bullets">
        <li>Messages that match only this binding will no longer reach {nameOf(to)}.</li>
        <li>Messages that are already queued are kept.</li>
        {source?.auto_delete && source.bindings === 1 && (
          <li>Exchange {from} will be deleted, because it is auto-delete and this is its last
            binding.</li>
        )}
      </ul>
    </Dialog>
  );
}

type Fields = Record<"from" | "type" | "to" | "key" | "headers" | "match" | "weight", string>;

interface Input {
  value: string;
  onInput: (event: { currentTarget: { value: string } }) => void;
}

function ruleOf(type: string | undefined, { key, headers, match, weight }: Fields): Rule {
  if (type === "fanout") return {};
  if (type === "headers") return { headers: readHeaders(headers), match };
  return type === "hash" ? { weight: Number(weight) } : { key };
}

function AddBinding({ from, to, close }: Ends & { close: () => void }): JSX.Element {
  const [typed, setTyped] = useState<Fields>({
    from: from ?? "", type: "queue", to: "", key: "", headers: "", match: "all", weight: "1",
  });
  const field = (name: keyof Fields): Input => ({
    value: typed[name],
    onInput: (event) => { setTyped({ ...typed, [name]: event.currentTarget.value }); },
  });
  const listed = useList<Exchange>("exchanges", 0).data?.items;
  const types = new Map(Object.entries(BUILT_IN));
  for (const { name, kind } of listed ?? []) types.set(name, kind);
  const exchanges = [...types.keys()].sort();
  const search = to ? null : withQuery("queues", { search: typed.to, count: 20 });
  const queues = useLive<Page<Queue>>(search, 0).data?.items.map(({ name }) => name) ?? [];
  const type = types.get(typed.from);
  const act = async () => {
    const destination = to ?? `${typed.type}:${typed.to}`;
    const rule = ruleOf(type, typed);
    await change("POST", "bind", { from: `exchange:${typed.from}`, to: destination, rule });
    notify(`Bound ${nameOf(destination)} to ${typed.from}.`);
  };
  const title = to ? `Add a binding to ${nameOf(to)}` : `Add a binding from ${typed.from}`;
  return (
    <Dialog title={title} verb="Bind" isReady={listed !== undefined} act={act} close={close}>
      {to
        ? <NameField label="Source exchange" names={exchanges} input={field("from")} />
        : (
          <>
            <Field label="Destination type">
              <select {...field("type")}>
                <option value="queue">Queue</option>
                <option value="exchange">Exchange</option>
              </select>
            </Field>
            <NameField
              label="Destination name"
              names={typed.type === "queue" ? queues : exchanges}
              input={field("to")}
            />
          </>
        )}
      <RuleFields type={type} field={field} />
    </Dialog>
  );
}

/** A text field that suggests names. It accepts others too, which the user may not see listed. */
function NameField(props: { label: string; names: string[]; input: Input }): JSX.Element {
  return (
    <Field label={props.label}>
      <input required list="names" autocomplete="off" spellcheck={false} {...props.input} />
      <datalist id="names">
        {props.names.map((name) => <option key={name} value={name} />)}
      </datalist>
    </Field>
  );
}

interface RuleFieldsProps {
  /** The type of the source exchange, if it is known. */
  type: string | undefined;
  field: (name: keyof Fields) => Input;
}

function RuleFields({ type, field }: RuleFieldsProps): JSX.Element {
  if (type === "fanout") {
    return <p class="hint">A fanout exchange routes every message to all of its bindings.</p>;
  }
  if (type === "hash") {
    return (
      <Field label="Weight" hint="The destination's share of routing keys, relative to the others">
        <input type="number" required min={1} {...field("weight")} />
      </Field>
    );
  }
  if (type === "headers") {
    return (
      <>
        <Field label="Headers" hint="One per line, such as type: video">
          <textarea rows={3} {...field("headers")} />
        </Field>
        <Field label="Match">
          <select {...field("match")}>
            <option value="all">All of these headers</option>
            <option value="any">Any of these headers</option>
          </select>
        </Field>
      </>
    );
  }
  const hint = type === "topic" ? "In a pattern, * matches one word and # matches any number." : "";
  return (
    <Field label="Routing key" hint={hint}><input spellcheck={false} {...field("key")} /></Field>
  );
}
