/** A month or week view of scheduled runs, in local time. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { Schedule } from "../types.ts";
import { reason } from "../api.ts";
import { daysOf, dueOn, OF_DAY_MAX, turn, type DayOfRuns, type View } from "../calendar.ts";
import { Problem } from "../components.tsx";
import { link, setQuery, type Route } from "../route.ts";
import { clock, exact } from "../format.ts";

/** The most schedules that a day shows in the month view. The week view shows all. */
const OF_DAY_SHOWN = 4;

interface CalendarProps {
  schedules: Schedule[];
  route: Route;
  /** Undefined if the user may not change schedules. */
  open: ((schedule: Schedule) => void) | undefined;
}

export function Calendar({ schedules, route, open }: CalendarProps): JSX.Element {
  const view: View = route.query.get("view") === "week" ? "week" : "month";
  const chosen = new Date(`${route.query.get("day") ?? ""}T00:00`);
  const of = Number.isNaN(chosen.getTime()) ? new Date() : chosen;
  const now = Date.now();
  const all = daysOf(view, of);
  // Omit past weeks.
  const days = all.slice(7 * all.filter((day, at) => at > 0 && at % 7 === 0 && day <= now).length);
  const { due, problem } = useDue(days, schedules);
  const go = (by: 1 | -1) => { setQuery({ day: date(turn(view, of, by)) }); };
  const title = view === "month"
    ? of.toLocaleDateString(undefined, { month: "long", year: "numeric" })
    : `${dayOfMonth(days[0])} to ${dayOfMonth(days[6])}`;
  return (
    <section class="calendar" aria-label="Calendar">
      <div class="tools">
        <h2 aria-live="polite">{title}</h2>
        {/* Past runs are unknown, because schedules may have changed since. */}
        <button disabled={(days[0] ?? 0) <= now} onClick={() => { go(-1); }}>Previous</button>
        <button onClick={() => { go(1); }}>Next</button>
        {(["month", "week"] as const).map((one) => (
          <button
            key={one}
            aria-pressed={one === view}
            onClick={() => { setQuery({ view: one === "month" ? "" : one }); }}
          >
            {one === "month" ? "Month" : "Week"}
          </button>
        ))}
      </div>
      {problem && <Problem text={problem} />}
      <ol class={view}>
        {days.slice(0, -1).map((start, at) => (
          <Day
            key={start}
            start={start}
            isOver={(days[at + 1] ?? 0) <= now}
            isToday={start <= now && now < (days[at + 1] ?? 0)}
            entries={entries(schedules, (one) => due.get(keyOf(days, one))?.[at], now)}
            shown={view === "month" ? OF_DAY_SHOWN : Infinity}
            open={open}
          />
        ))}
      </ol>
    </section>
  );
}

interface Entry {
  schedule: Schedule;
  runs: DayOfRuns;
}

/** Returns a day's remaining runs: single runs in order of time, then repeating schedules. */
function entries(
  schedules: Schedule[],
  runsOf: (schedule: Schedule) => DayOfRuns | undefined,
  now: number,
): Entry[] {
  const all = schedules.map((schedule) => {
    const { times = [], isMore = false } = runsOf(schedule) ?? {};
    return { schedule, runs: { times: times.filter((time) => isMore || time > now), isMore } };
  });
  const first = ({ runs: { times } }: Entry) => times.length > 1 ? Infinity : times[0] ?? 0;
  return all.filter(({ runs }) => runs.times.length > 0)
    .sort((a, b) => first(a) === first(b) ? 0 : first(a) - first(b));
}

interface DayProps {
  start: number;
  isOver: boolean;
  isToday: boolean;
  entries: Entry[];
  shown: number;
  open: CalendarProps["open"];
}

function Day({ start, isOver, isToday, entries, shown, open }: DayProps): JSX.Element {
  const of = new Date(start);
  const month = of.getDate() === 1 ? { month: "short" } as const : {};
  const more = entries.length - shown;
  const Run = open ? "button" : "span";
  return (
    <li class={isOver ? "over" : entries.length === 0 ? "free" : ""}>
      <time dateTime={date(of)} aria-current={isToday ? "date" : undefined}>
        {of.toLocaleDateString(undefined, { weekday: "short", day: "numeric", ...month })}
      </time>
      {!isOver && entries.slice(0, shown).map(({ schedule, runs }) => (
        <Run
          key={schedule.name}
          class={`run ${schedule.paused ? "paused" : schedule.problem ? "late" : ""}`}
          title={`${schedule.about}${schedule.paused ? ", paused" : ""}`}
          onClick={() => { open?.(schedule); }}
        >
          <b>{often(runs)}</b> {schedule.name}
        </Run>
      ))}
      {!isOver && more > 0 && (
        <a href={link(["schedules"], { view: "week", day: date(of) })}>{exact(more)} more</a>
      )}
    </li>
  );
}

/** Returns the time of a single run, or the number of runs. */
function often({ times: [first = 0, ...others], isMore }: DayOfRuns): string {
  if (others.length === 0) return clock(first);
  return isMore ? `${exact(OF_DAY_MAX)}+ ×` : `${exact(others.length + 1)} ×`;
}

/** Loads and caches the run times of all schedules. */
function useDue(days: number[], schedules: Schedule[]): {
  due: Map<string, DayOfRuns[]>;
  problem: string;
} {
  const [due, setDue] = useState(() => new Map<string, DayOfRuns[]>());
  const [problem, setProblem] = useState("");
  const lines = new Map(schedules.map((one) => [keyOf(days, one), one]));
  useEffect(() => {
    const end = new AbortController();
    for (const [key, schedule] of lines) {
      if (due.has(key)) continue;
      dueOn(days, schedule, end.signal).then((runs) => {
        setDue((old) => new Map(old).set(key, runs));
        setProblem("");
      }, (problem: unknown) => {
        if (!end.signal.aborted) setProblem(reason(problem));
      });
    }
    return () => { end.abort(); };
  }, [[...lines.keys()].join("\n")]);
  return { due, problem };
}

function keyOf(days: number[], { cron, zone }: Schedule): string {
  return JSON.stringify([days[0], days.length, cron, zone]);
}

/** Formats a date for a URL: 2026-12-21. */
function date(of: Date): string {
  const two = (value: number) => String(value).padStart(2, "0");
  return `${of.getFullYear()}-${two(of.getMonth() + 1)}-${two(of.getDate())}`;
}

function dayOfMonth(ms = 0): string {
  return new Date(ms).toLocaleDateString(undefined, { day: "numeric", month: "long" });
}
