/** The page of one push subscription: its state, responses, settings and actions. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { at, change, request } from "../api.ts";
import {
  Ago, Card, Count, Empty, Figure, Page, Pending, ResourceLink, Table,
} from "../components.tsx";
import { attempt, Dialog, notify } from "../dialog.tsx";
import { exact, nameOf, sentence } from "../format.ts";
import { useLive } from "../live.ts";
import { link, type Route } from "../route.ts";
import { write } from "../settings.ts";
import type { Push, PushResponse } from "../types.ts";
import { useMay } from "../user.ts";
import { PushDialog, Secret } from "./push-dialog.tsx";
import { Outcome, outcomeText, PushState, togglePush } from "./pushes.tsx";

export function PushPage({ route }: { route: Route }): JSX.Element {
  const [, name = ""] = route.path;
  const { data: push, problem } = useLive<Push>(at`pushes/${name}`, 3000);
  if (!push) return <Page title={name}><Pending problem={problem} /></Page>;
  return (
    <Page title={name} about={<span><PushState of={push} /></span>}>
      {problem && <Pending problem={problem} />}
      <Actions push={push} />
      {push.problem && <p class="callout bad breakable">{push.problem}</p>}
      {push.from && <Figures push={push} />}
      <Responses push={push} />
      <Settings push={push} />
    </Page>
  );
}

function Actions({ push }: { push: Push }): JSX.Element | null {
  const [dialog, setDialog] = useState<"" | "edit" | "rotate" | "delete">("");
  const [rotated, setRotated] = useState<Push | null>(null);
  const [isTesting, setTesting] = useState(false);
  const may = useMay();
  if (!may("configure")) return null;
  const isWebhook = push.from !== undefined;
  const maySend = isWebhook && may("consume");
  const close = () => { setDialog(""); };
  const test = async () => {
    setTesting(true);
    await attempt(async () => {
      const response = await change<PushResponse>("POST", at`pushes/${push.name}/test`);
      const result = `Test result: ${outcomeText(response)} in ${exact(response.duration_ms)} ms.`;
      if (response.outcome === "delivered") return result;
      throw new Error(`${result} ${response.text}`);
    });
    setTesting(false);
  };
  return (
    <div class="tools">
      {(maySend || !isWebhook) && <button onClick={() => { setDialog("edit"); }}>Edit</button>}
      <button onClick={() => togglePush(push)}>{push.paused ? "Resume" : "Pause"}</button>
      {maySend && <button disabled={isTesting} onClick={test}>Send a test</button>}
      {maySend && <button onClick={() => { setDialog("rotate"); }}>Rotate secret</button>}
      <button onClick={() => { setDialog("delete"); }}>Delete</button>
      {dialog === "edit" && <PushDialog push={push} close={close} />}
      {dialog === "rotate" && <Rotate push={push} rotated={setRotated} close={close} />}
      {dialog === "delete" && <Delete push={push} close={close} />}
      {dialog === "" && rotated && <Secret of={rotated} close={() => { setRotated(null); }} />}
    </div>
  );
}

interface DialogProps {
  push: Push;
  close: () => void;
}

function Rotate(props: DialogProps & { rotated: (push: Push) => void }): JSX.Element {
  const { name } = props.push;
  const act = async () => {
    props.rotated(await change<Push>("POST", at`pushes/${name}/rotate`));
  };
  return (
    <Dialog title={`Rotate the secret of ${name}?`} verb="Create a new secret" act={act}
      close={props.close}>
      <p>
        For the next 24 hours, requests are signed with both the current and the new secret. Update
        the endpoint within that time.
      </p>
    </Dialog>
  );
}

function Delete({ push: { name, from }, close }: DialogProps): JSX.Element {
  const act = async () => {
    // A refresh would only find the subscription missing.
    await request("DELETE", at`pushes/${name}`);
    notify(`Deleted push subscription ${name}.`);
    location.hash = link(["pushes"]);
  };
  return (
    <Dialog title={`Delete push subscription ${name}?`} verb="Delete the subscription" isDangerous
      act={act} close={close}>
      <p>
        {from
          ? `Its secret and headers will be lost. Messages stay in the queue ${nameOf(from)}.`
          : "The broker will close the consumer's connection and requeue its unacked messages."}
      </p>
    </Dialog>
  );
}

function Figures({ push }: { push: Push }): JSX.Element {
  const outcomes = ["delivered", "failed", "rejected", "throttled", "unreachable"] as const;
  return (
    <dl class="figures">
      <Figure label="In flight" hint={`Current limit: ${exact(push.current_concurrency)}`}>
        <Count of={push.in_flight} />
      </Figure>
      {outcomes.map((outcome) => (
        <Figure key={outcome} label={sentence(outcome)}>
          <Count of={push.counts[outcome] ?? 0} />
        </Figure>
      ))}
    </dl>
  );
}

function Responses({ push: { responses, last_failure, from } }: { push: Push }): JSX.Element {
  // Successes can have displaced the last failure from the list.
  const isDisplaced = last_failure && responses.every((one) => one.outcome === "delivered");
  const rows = isDisplaced ? [...responses, last_failure] : responses;
  const title = from ? "Latest responses" : "Latest connection attempts";
  const head = <><th>Time</th><th>Result</th><th class="number wide">Duration</th><th>Text</th></>;
  return (
    <Card title={title}>
      {rows.length === 0 ? <Empty>None since the broker started. Tests are not listed.</Empty> : (
        <Table label={title} head={head}>
          {rows.map((one, index) => (
            <tr key={index}>
              <td class="short"><Ago since={one.at} ago /></td>
              <td><Outcome of={one} /></td>
              <td class="number wide">{exact(one.duration_ms)} ms</td>
              <td class="breakable">{one.text ? <code>{one.text}</code> : "–"}</td>
            </tr>
          ))}
        </Table>
      )}
    </Card>
  );
}

function Settings({ push }: { push: Push }): JSX.Element {
  const { from, rate, headers, owner, rotated } = push;
  return (
    <Card title="Settings">
      <dl class="pairs">
        <div><dt>URL</dt><dd>{push.url}</dd></div>
        <div><dt>Timeout</dt><dd>{write("time", push.timeout_ms)}</dd></div>
        {from && (
          <>
            <div><dt>Queue</dt><dd><ResourceLink to={from} /></dd></div>
            <div><dt>Concurrency</dt><dd>{exact(push.concurrency)}</dd></div>
            <div><dt>Rate limit</dt><dd>{rate ? `${exact(rate)} per second` : "none"}</dd></div>
            <div><dt>Headers</dt><dd>{headers.join(", ") || "none"}</dd></div>
          </>
        )}
        {owner && <div><dt>Owner</dt><dd>{owner}</dd></div>}
        {rotated && <div><dt>Secret rotated</dt><dd><Ago since={rotated} ago /></dd></div>}
      </dl>
    </Card>
  );
}
