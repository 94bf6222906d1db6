/** The dialog that creates or edits a schedule, with a preview of its next runs. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { Due, Schedule } from "../types.ts";
import { request, at, change, reason, ApiError } from "../api.ts";
import { Dialog, notify } from "../dialog.tsx";
import { Field } from "../components.tsx";
import { read, write } from "../settings.ts";
import { clock, day } from "../format.ts";
import { DraftFields, propertiesOf, type Draft } from "./publish.tsx";

const HERE = Intl.DateTimeFormat().resolvedOptions().timeZone;
const ZONES = [...new Set(["UTC", HERE, ...Intl.supportedValuesOf("timeZone")])];

const MISSED = { once: "Run once", all: "Run all of them", skip: "Skip them" };

interface ScheduleDialogProps {
  /** Null for a new schedule. */
  schedule: Schedule | null;
  /** The names of the existing schedules. */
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
  // The broker does not return a schedule's message, so it can only be kept or replaced.
  const [draft, setDraft] = useState<Draft | null>(schedule ? null : { body: "", headers: "" });
  const field = (name: keyof typeof typed): Typed => ({
    value: typed[name],
    onInput: (event: { currentTarget: { value: string } }) => {
      setTyped({ ...typed, [name]: event.currentTarget.value });
    },
  });
  const act = async () => {
    const { name, ttl, ...fields } = typed;
    // A PUT would replace the existing schedule.
    if (!schedule && taken.includes(name)) {
      throw new ApiError(0, `Schedule ${name} already exists. Edit it, or choose another name.`);
    }
    const ttl_ms = Number(read("time", ttl, "Message TTL"));
    await change("PUT", at`schedules/${name}`, {
      ...fields,
      key: fields.to.startsWith("exchange:") ? fields.key : "",
      // The TTL is in seconds, and 0 means none.
      ttl: ttl_ms / 1000,
      ...(draft && { payload: draft.body, ...propertiesOf(draft) }),
    });
    notify(`Saved schedule ${name}.`);
  };
  return (
    <Dialog
      title={schedule ? `Edit ${schedule.name}` : "New schedule"}
      verb={schedule ? "Save" : "Create the schedule"}
      isWide
      act={act}
      close={close}
    >
      <div class="pair">
        {!schedule && <Field label="Name"><input required {...field("name")} /></Field>}
        <Field label="Destination" hint="queue:NAME, topic:NAME or exchange:NAME">
          <input required spellcheck={false} {...field("to")} />
        </Field>
        {typed.to.startsWith("exchange:") && (
          <Field label="Routing key"><input {...field("key")} /></Field>
        )}
      </div>
      <div class="pair">
        <Field label="Cron expression" hint="Minute, hour, day of month, month, day of week">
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
              Replace the message
            </button>
          </div>
        )}
      <Rest ttl={field("ttl")} missed={field("missed")} />
    </Dialog>
  );
}

/** The value and the input handler of a field. */
interface Typed {
  value: string;
  onInput: (event: { currentTarget: { value: string } }) => void;
}

function Rest({ ttl, missed }: { ttl: Typed; missed: Typed }): JSX.Element {
  return (
    <div class="pair">
      <Field label="Message TTL" hint="For example, 12 h">
        <input placeholder="not set" {...ttl} />
      </Field>
      <Field label="Missed runs" hint="Runs that were due while the broker was down">
        <select {...missed}>
          {Object.entries(MISSED).map(([word, text]) => (
            <option key={word} value={word}>{text}</option>
          ))}
        </select>
      </Field>
    </div>
  );
}

/** A time zone field with suggestions. */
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

/** Describes a cron expression and lists its next runs, or shows why it is invalid. */
function Preview({ cron, zone }: Pick<Schedule, "cron" | "zone">): JSX.Element {
  const [due, setDue] = useState<Due | null>(null);
  const [problem, setProblem] = useState("");
  useEffect(() => {
    const end = new AbortController();
    const path = `calendar?${new URLSearchParams({ cron, zone })}`;
    const look = async () => {
      try {
        setDue(await request<Due>("GET", path, undefined, end.signal));
        setProblem("");
      } catch (problem) {
        if (!end.signal.aborted) setProblem(reason(problem));
      }
    };
    // Wait for a pause in typing before reporting an error.
    const timer = setTimeout(() => void look(), 300);
    return () => {
      clearTimeout(timer);
      end.abort();
    };
  }, [cron, zone]);
  if (problem) return <p class="callout bad" role="status">{problem}</p>;
  return (
    <div class="plan due" role="status">
      <p>{due ? `${due.about}. Next runs:` : "Loading…"}</p>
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

/** The time in the schedule's zone, if it differs from local time. */
function Elsewhere({ time, local, zone }: ElsewhereProps): JSX.Element | null {
  // The Swedish locale has the same format as the broker: 2026-12-21 06:00:00.
  if (local.startsWith(new Date(time).toLocaleString("sv"))) return null;
  return <span class="hint"> {local.slice(11, 16)} in {zone}</span>;
}
