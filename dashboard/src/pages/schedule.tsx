/** Makes a schedule or changes one; what a line means is shown while it is typed. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { Due, Schedule } from "../answers.ts";
import { ask, at, change, reason, Refused } from "../api.ts";
import { Dialog, tell } from "../dialog.tsx";
import { Field } from "../parts.tsx";
import { read, write } from "../settings.ts";
import { clock, day } from "../words.ts";
import { DraftFields, propertiesOf, type Draft } from "./publish.tsx";

const HERE = Intl.DateTimeFormat().resolvedOptions().timeZone;
const ZONES = [...new Set(["UTC", HERE, ...Intl.supportedValuesOf("timeZone")])];

const MISSED = { once: "one for all of them", all: "each of them", skip: "none" };

interface ScheduleDialogProps {
  /** None for a new one. */
  schedule: Schedule | null;
  /** The names that a new one can't have. */
  taken: string[];
  close: () => void;
}

export function ScheduleDialog({ schedule, taken, close }: ScheduleDialogProps): JSX.Element {
  const [typed, setTyped] = useState({
    name: schedule?.name ?? "",
    cron: schedule?.cron ?? "0 6 * * mon-fri",
    zone: schedule?.zone ?? HERE,
    to: schedule?.to ?? "queue:",
    key: schedule?.key ?? "",
    ttl: write("time", schedule?.ttl_ms),
    missed: schedule?.missed ?? "once",
  });
  // The broker shows no message of a schedule: it stays, or another one is written.
  const [draft, setDraft] = useState<Draft | null>(schedule ? null : { body: "", headers: "" });
  const field = (name: keyof typeof typed): Typed => ({
    value: typed[name],
    onInput: (event: { currentTarget: { value: string } }) => {
      setTyped({ ...typed, [name]: event.currentTarget.value });
    },
  });
  const act = async () => {
    const { name, ttl, ...said } = typed;
    // The broker would change that one.
    if (!schedule && taken.includes(name)) throw new Refused(0, `There is a schedule ${name}.`);
    const ttl_ms = Number(read("time", ttl, "Each message expires after"));
    await change("PUT", at`schedules/${name}`, {
      ...said,
      key: said.to.startsWith("exchange:") ? said.key : "",
      // In seconds; 0 is never.
      ttl: ttl_ms / 1000,
      ...(draft && { payload: draft.body, ...propertiesOf(draft) }),
    });
    tell(`${name} is scheduled.`);
  };
  return (
    <Dialog
      title={schedule ? `Edit ${schedule.name}` : "New schedule"}
      verb={schedule ? "Save" : "Make the schedule"}
      isWide
      act={act}
      close={close}
    >
      <div class="pair">
        {!schedule && <Field label="Name"><input required {...field("name")} /></Field>}
        <Field label="Publish to" hint="queue:NAME, topic:NAME or exchange:NAME">
          <input required spellcheck={false} {...field("to")} />
        </Field>
        {typed.to.startsWith("exchange:") && (
          <Field label="With the key"><input {...field("key")} /></Field>
        )}
      </div>
      <div class="pair">
        <Field label="When" hint="Minute, hour, day of the month, month, weekday">
          <input required spellcheck={false} {...field("cron")} />
        </Field>
        <Zone {...field("zone")} />
      </div>
      <Preview cron={typed.cron} zone={typed.zone} />
      {draft
        ? <DraftFields draft={draft} change={setDraft} />
        : (
          <div class="buttons start">
            <button type="button" onClick={() => { setDraft({ body: "", headers: "" }); }}>
              Write another message
            </button>
          </div>
        )}
      <Rest ttl={field("ttl")} missed={field("missed")} />
    </Dialog>
  );
}

/** What a field shows, and what follows it. */
interface Typed {
  value: string;
  onInput: (event: { currentTarget: { value: string } }) => void;
}

function Rest({ ttl, missed }: { ttl: Typed; missed: Typed }): JSX.Element {
  return (
    <div class="pair">
      <Field label="Each message expires after" hint="As in 12 h">
        <input placeholder="not set" {...ttl} />
      </Field>
      <Field label="Runs missed while the broker was away" hint="What is made up for">
        <select {...missed}>
          {Object.entries(MISSED).map(([word, text]) => (
            <option key={word} value={word}>{text}</option>
          ))}
        </select>
      </Field>
    </div>
  );
}

/** A list that is searched by typing. */
function Zone(props: Typed): JSX.Element {
  return (
    <Field label="Time zone" hint="Type to search">
      <input
        required
        list="zones"
        spellcheck={false}
        onFocus={(event) => { event.currentTarget.select(); }}
        {...props}
      />
      <datalist id="zones">
        {ZONES.map((zone) => (
          <option key={zone} value={zone}>{zone.split("/").at(-1)?.replaceAll("_", " ")}</option>
        ))}
      </datalist>
    </Field>
  );
}

/** A line in words with its next times, or why there are none. */
function Preview({ cron, zone }: Pick<Schedule, "cron" | "zone">): JSX.Element {
  const [due, setDue] = useState<Due | null>(null);
  const [problem, setProblem] = useState("");
  useEffect(() => {
    const end = new AbortController();
    const path = `calendar?${new URLSearchParams({ cron, zone })}`;
    const look = async () => {
      try {
        setDue(await ask<Due>("GET", path, undefined, end.signal));
        setProblem("");
      } catch (problem) {
        if (!end.signal.aborted) setProblem(reason(problem));
      }
    };
    // Nobody is told that a word is wrong while still typing it.
    const timer = setTimeout(() => void look(), 300);
    return () => {
      clearTimeout(timer);
      end.abort();
    };
  }, [cron, zone]);
  if (problem) return <p class="callout bad" role="status">{problem}</p>;
  return (
    <div class="plan due" role="status">
      <p>{due ? `${due.about}. Next:` : "Looking when that is …"}</p>
      <ol>
        {due?.next.map((time, at) => (
          <li key={time}>
            <span>{day(time)}, {clock(time)}</span>
            <Elsewhere time={time} local={due.local[at] ?? ""} zone={zone} />
          </li>
        ))}
      </ol>
    </div>
  );
}

interface ElsewhereProps {
  time: number;
  local: string;
  zone: string;
}

/** What a clock in the zone of a schedule shows, where the reader's shows something else. */
function Elsewhere({ time, local, zone }: ElsewhereProps): JSX.Element | null {
  // Swedes write it as the broker does: 2026-12-21 06:00:00.
  if (local.startsWith(new Date(time).toLocaleString("sv"))) return null;
  return <span class="hint"> {local.slice(11, 16)} in {zone}</span>;
}
