/** The overview's stuck queues, grouped by cause. The browser remembers which ones are muted. */
import type { JSX } from "preact";
import { useContext, useState } from "preact/hooks";
import { at, reason } from "../api.ts";
import { byCause, causeOf } from "../causes.ts";
import { Card } from "../components.tsx";
import { notify } from "../dialog.tsx";
import { plural } from "../format.ts";
import { useLive } from "../live.ts";
import { link } from "../route.ts";
import { storageKey } from "../sso.ts";
import type { Queue, Stuck } from "../types.ts";
import { CurrentUser } from "../user.ts";
import { Remedy } from "./findings.tsx";

/** The most stuck queues that the broker lists. It does not count the others. */
const STUCK_MAX = 10;
/** The most mutes that are stored. The oldest ones are dropped. */
const MUTED_MAX = 1000;

function storedMutes(): string[] {
  try {
    return localStorage.getItem(storageKey("muted"))?.split("\n") ?? [];
  } catch {
    // The browser's settings can forbid storage.
    return [];
  }
}

export function StuckQueues({ all }: { all: Stuck[] }): JSX.Element {
  const { namespace } = useContext(CurrentUser);
  const [, setChanges] = useState(0);
  // A mute covers one cause of one queue, so that it never hides a different problem.
  const keyOf = (one: Stuck) => JSON.stringify([namespace, one.queue, causeOf(one)]);
  const mutes = new Set(storedMutes());
  const muted = all.filter((one) => mutes.has(keyOf(one)));
  const active = all.filter((one) => !muted.includes(one));
  const setMuted = (isMuted: boolean) => (some: Stuck[]) => {
    const keys = some.map(keyOf);
    const next = [...storedMutes().filter((key) => !keys.includes(key)), ...isMuted ? keys : []];
    try {
      localStorage.setItem(storageKey("muted"), next.slice(-MUTED_MAX).join("\n"));
    } catch (problem) {
      notify(`Cannot save the muted queues in this browser: ${reason(problem)}`, true);
    }
    setChanges((old) => old + 1);
  };
  const isCut = all.length >= STUCK_MAX;
  const title = plural(active.length, "queue is stuck", "queues are stuck");
  const cut = isCut && (
    <p class="hint">
      Only the {STUCK_MAX} most urgent stuck queues are listed
      {muted.length > 0 && ", including muted ones, so others may be stuck too"}.{" "}
      <a href={link(["queues"], { sort: "ready", descending: "true" })}>All queues by length</a>
    </p>
  );
  return (
    <>
      {active.length > 0 && (
        <Card class="alarm" title={isCut ? `At least ${title}` : title}>
          {cut}
          <Groups of={active} verb="Mute" act={setMuted(true)} />
        </Card>
      )}
      {muted.length > 0 && (
        <Card>
          <div class="stuck-group">
            <details>
              <summary>
                {plural(muted.length, "stuck queue is", "stuck queues are")} muted in this browser.
              </summary>
              <Rows of={muted} verb="Unmute" act={setMuted(false)} />
            </details>
            <button class="quiet small" onClick={() => { setMuted(false)(muted); }}>
              Unmute all
            </button>
          </div>
          {active.length === 0 && cut}
        </Card>
      )}
    </>
  );
}

interface ListProps {
  of: Stuck[];
  verb: "Mute" | "Unmute";
  act: (some: Stuck[]) => void;
}

function Groups({ of, verb, act }: ListProps): JSX.Element {
  return (
    <div class="stuck">
      {byCause(of).map(([cause, queues]) => {
        const rows = <Rows key={cause} of={queues} verb={verb} act={act} />;
        if (queues.length === 1) return rows;
        const [first, other] = new Set(queues.map((one) => one.sentence));
        return (
          <div key={cause} class="stuck-group">
            <details>
              <summary>
                <b>{queues.length} queues:</b> {other ? cause : first}
                <small>{queues.map((one) => one.queue).join(", ")}</small>
              </summary>
              {rows}
            </details>
            <button class="quiet small" onClick={() => { act(queues); }}>
              {verb} {queues.length} queues
            </button>
          </div>
        );
      })}
    </div>
  );
}

function Rows({ of, ...action }: ListProps): JSX.Element {
  return <ul class="stuck">{of.map((one) => <Row key={one.queue} one={one} {...action} />)}</ul>;
}

function Row({ one, verb, act }: Omit<ListProps, "of"> & { one: Stuck }): JSX.Element {
  const name = one.queue;
  // The queue carries the permissions that decide which remedy is offered.
  const { data: queue } = useLive<Queue>(verb === "Mute" ? at`queues/${name}` : null, 15_000);
  return (
    <li>
      <a href={link(["queues", name])}>{name}</a>
      <span>{one.sentence}</span>
      <div class="buttons start">
        {queue && <Remedy finding={one} queue={queue} />}
        <button class="quiet small" aria-label={`${verb} ${name}`} onClick={() => { act([one]); }}>
          {verb}
        </button>
      </div>
    </li>
  );
}
