/** The list of exchanges, and the dialog that creates one. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { at, change } from "../api.ts";
import {
  Count, Empty, Field, NoneVisible, Page, Pending, ResourceLink, Search, Table, Tag, Truncated,
} from "../components.tsx";
import { Dialog, notify } from "../dialog.tsx";
import { contains, plural } from "../format.ts";
import { useList } from "../live.ts";
import { checkIsNew, isPadded, nameWarning } from "../names.ts";
import { link, type Route } from "../route.ts";
import type { Exchange } from "../types.ts";
import { useMay } from "../user.ts";

/** The most rows that are rendered. The search finds the others. */
const ROWS_MAX = 500;

/** The exchange types, and how each one routes. */
export const TYPES: Record<string, string> = {
  direct: "Routes to the bindings whose key equals the routing key.",
  fanout: "Routes every message to all bindings.",
  topic: "Routes to the bindings whose pattern matches the routing key.",
  headers: "Routes to the bindings whose headers match the message.",
  hash: "Routes each routing key to one binding, always the same one.",
};

export function ExchangesPage({ route }: { route: Route }): JSX.Element {
  const search = route.query.get("search") ?? "";
  const { data, problem } = useList<Exchange>("exchanges");
  const found = data?.items.filter(({ name }) => contains(search, name)) ?? [];
  const head = (
    <>
      <th>Name</th>
      <th>Type</th>
      <th class="wide">Alternate exchange</th>
      <th class="wide">Policy</th>
      <th class="number">Bindings</th>
    </>
  );
  return (
    <Page title="Exchanges">
      <div class="tools">
        <Search label="Search exchanges" value={search} />
        <span class="hint" role="status">{data && plural(found.length, "exchange")}</span>
        <NewExchangeButton />
      </div>
      {(problem ?? !data) && <Pending problem={problem} />}
      {data && found.length === 0 && (
        <Empty>
          {search
            ? `No exchange matches “${search}”.`
            : <NoneVisible what="exchanges">There are no exchanges yet.</NoneVisible>}
        </Empty>
      )}
      {found.length > 0 && (
        <Table label="Exchanges" head={head}>
          {found.slice(0, ROWS_MAX).map((one) => <Row key={one.name} exchange={one} />)}
        </Table>
      )}
      {found.length > ROWS_MAX && (
        <p class="hint">Only the first {ROWS_MAX} are shown. Search to find the others.</p>
      )}
      {data && <Truncated list={data} />}
    </Page>
  );
}

function Row({ exchange }: { exchange: Exchange }): JSX.Element {
  const { name, kind, policy, bindings } = exchange;
  const alternate = exchange.alternate ?? exchange.policy_alternate;
  return (
    <tr>
      <th scope="row">
        <a href={link(["exchanges", name])}>{name}</a>
        <ExchangeTags exchange={exchange} />
      </th>
      <td>{kind}</td>
      <td class="wide breakable">
        {alternate ? <ResourceLink to={`exchange:${alternate}`} /> : "–"}
      </td>
      <td class="wide breakable">{policy ? <a href={link(["policies"])}>{policy}</a> : "–"}</td>
      <td class="number"><Count of={bindings} /></td>
    </tr>
  );
}

export function ExchangeTags({ exchange }: { exchange: Exchange }): JSX.Element {
  return (
    <>
      {isPadded(exchange.name) && <Tag isBad>leading or trailing space</Tag>}
      {exchange.internal && <Tag>internal</Tag>}
      {exchange.auto_delete && <Tag>auto-delete</Tag>}
    </>
  );
}

export function NewExchangeButton(): JSX.Element | null {
  const [isOpen, setOpen] = useState(false);
  if (!useMay()("configure")) return null;
  return (
    <>
      <button class="primary end" onClick={() => { setOpen(true); }}>New exchange</button>
      {isOpen && <NewExchange close={() => { setOpen(false); }} />}
    </>
  );
}

function NewExchange({ close }: { close: () => void }): JSX.Element {
  const [typed, setTyped] = useState({
    name: "", kind: "direct", internal: "no", auto_delete: "no", alternate: "",
  });
  const field = (name: keyof typeof typed) => ({
    value: typed[name],
    onInput: (event: { currentTarget: { value: string } }) => {
      setTyped({ ...typed, [name]: event.currentTarget.value });
    },
  });
  const act = async () => {
    const { name, kind, internal, auto_delete, alternate } = typed;
    await checkIsNew("exchange", name);
    await change("PUT", at`exchanges/${name}`, {
      kind, internal: internal === "yes", auto_delete: auto_delete === "yes",
      ...(alternate && { alternate }),
    });
    notify(`Created exchange "${name}".`);
    location.hash = link(["exchanges", name]);
  };
  return (
    <Dialog title="New exchange" verb="Create the exchange" isWide act={act} close={close}>
      <div class="pair">
        <Field label="Name" hint={nameWarning(typed.name)}>
          <input required spellcheck={false} {...field("name")} />
        </Field>
        <Field label="Type" hint={TYPES[typed.kind] ?? ""}>
          <select {...field("kind")}>
            {Object.keys(TYPES).map((type) => <option key={type}>{type}</option>)}
          </select>
        </Field>
      </div>
      <div class="pair">
        <Field label="Auto-delete" hint="It is deleted when its last binding is removed.">
          <select {...field("auto_delete")}><option>no</option><option>yes</option></select>
        </Field>
        <Field label="Internal" hint="Only other exchanges can route messages to it.">
          <select {...field("internal")}><option>no</option><option>yes</option></select>
        </Field>
      </div>
      <Field label="Alternate exchange" hint="It receives the messages that match no binding.">
        <input placeholder="not set" spellcheck={false} {...field("alternate")} />
      </Field>
    </Dialog>
  );
}
