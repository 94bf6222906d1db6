/** The page of one exchange: its options and its bindings. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { at, request } from "../api.ts";
import { Card, Page, Pending, ResourceLink } from "../components.tsx";
import { Dialog, notify } from "../dialog.tsx";
import { plural } from "../format.ts";
import { useLive } from "../live.ts";
import { link, type Route } from "../route.ts";
import type { Exchange } from "../types.ts";
import { useMay } from "../user.ts";
import { Bindings, BUILT_IN, useBindings } from "./bindings.tsx";
import { ExchangeTags, TYPES } from "./exchanges.tsx";
import { Publish } from "./publish.tsx";

export function ExchangePage({ route }: { route: Route }): JSX.Element {
  const [, name = ""] = route.path;
  const { data: exchange, problem } = useLive<Exchange>(at`exchanges/${name}`);
  if (!exchange) return <Page title={name}><Pending problem={problem} /></Page>;
  return (
    <Page title={name} about={<span><ExchangeTags exchange={exchange} /></span>}>
      {problem && <Pending problem={problem} />}
      <Loaded exchange={exchange} />
    </Page>
  );
}

function Loaded({ exchange }: { exchange: Exchange }): JSX.Element {
  const { name } = exchange;
  const self = `exchange:${name}`;
  const [dialog, setDialog] = useState<"" | "publish" | "delete">("");
  const bindings = useBindings(self);
  const [may, mayAny] = [useMay(exchange), useMay()];
  // A binding needs configure on its destination, and configure or consume on its source.
  const mayBindFrom = (may("configure") || may("consume")) && mayAny("configure");
  const incoming = bindings.data?.items.filter((one) => one.to === self && one.from !== name);
  const close = () => { setDialog(""); };
  return (
    <>
      <div class="tools">
        {may("publish") && !exchange.internal && (
          <button onClick={() => { setDialog("publish"); }}>Publish</button>
        )}
        <a class="button" href={link(["routing"], { from: name })}>Test routing</a>
        {may("configure") && !Object.hasOwn(BUILT_IN, name) && (
          <button onClick={() => { setDialog("delete"); }}>Delete</button>
        )}
      </div>
      <Options exchange={exchange} />
      <Bindings title="Outgoing bindings" list={bindings} from={name} mayChange={mayBindFrom}>
        Nothing is bound to this exchange.
      </Bindings>
      <Bindings title="Incoming bindings" list={bindings} to={self} mayChange={may("configure")}>
        No other exchange routes messages to this one.
      </Bindings>
      {dialog === "publish" && <Publish to={self} close={close} />}
      {dialog === "delete" && (
        <Delete name={name} bindings={exchange.bindings + (incoming?.length ?? 0)} close={close} />
      )}
    </>
  );
}

function Options({ exchange }: { exchange: Exchange }): JSX.Element {
  const { kind, policy } = exchange;
  const alternate = exchange.alternate ?? exchange.policy_alternate;
  return (
    <Card title="Details">
      <dl class="pairs">
        <div><dt>Type</dt><dd>{kind} <span class="hint under">{TYPES[kind]}</span></dd></div>
        <div>
          <dt>Alternate exchange</dt>
          <dd>{alternate ? <ResourceLink to={`exchange:${alternate}`} /> : "None"}</dd>
        </div>
        <div>
          <dt>Policy</dt>
          <dd>{policy ? <a href={link(["policies"])}>{policy}</a> : "None"}</dd>
        </div>
      </dl>
    </Card>
  );
}

interface DeleteProps {
  name: string;
  bindings: number;
  close: () => void;
}

function Delete({ name, bindings, close }: DeleteProps): JSX.Element {
  const act = async () => {
    // A refresh would only find the exchange missing.
    await request("DELETE", at`exchanges/${name}`);
    notify(`Deleted exchange ${name}.`);
    location.hash = link(["exchanges"]);
  };
  return (
    <Dialog title={`Delete exchange ${name}?`} verb="Delete the exchange" isDangerous act={act}
      close={close}>
      <ul class="bullets">
        {bindings > 0 && <li>{plural(bindings, "binding")} will be removed.</li>}
        <li>Messages that are published to this name will no longer reach its queues.</li>
        <li>The queues and the messages in them are kept.</li>
      </ul>
      <p>This cannot be undone.</p>
    </Dialog>
  );
}
