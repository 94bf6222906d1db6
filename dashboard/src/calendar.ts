/** Calculates the days of a calendar in local time, and the runs of a schedule on each day. */
import type { Due, Schedule } from "./types.ts";
import { request, withQuery } from "./api.ts";

export type View = "month" | "week";

/** The most run times that the broker returns per request. */
const TIMES_MAX = 1000;
/** The most runs that are counted per day, which is one per minute. */
export const OF_DAY_MAX = 1440;

/** The runs of a schedule on one day. */
export interface DayOfRuns {
  times: number[];
  /** Whether the day has more runs than were counted. */
  isMore: boolean;
}

/** Returns the start of each day of a view, beginning on a Monday, and the end of the last day. */
export function daysOf(view: View, of: Date): number[] {
  const [year, month] = [of.getFullYear(), of.getMonth()];
  const first = view === "week" ? of : new Date(year, month, 1);
  const end = view === "week" ? of : new Date(year, month + 1, 0);
  const monday = (date: Date) => date.getDate() - ((date.getDay() + 6) % 7);
  const [from, to] = [monday(first), new Date(end.getFullYear(), end.getMonth(), monday(end) + 7)];
  const days = [];
  // Build each day from its date, because daylight saving time changes the length of some days.
  for (let n = 0; days.at(-1) !== to.getTime(); n++) {
    days.push(new Date(first.getFullYear(), first.getMonth(), from + n).getTime());
  }
  return days;
}

/** Returns a day in the next or the previous month or week. */
export function turn(view: View, of: Date, by: 1 | -1): Date {
  const [year, month, day] = [of.getFullYear(), of.getMonth(), of.getDate()];
  return view === "week" ? new Date(year, month, day + 7 * by) : new Date(year, month + by, 1);
}

/** Fetches the first run times after `from`. */
type FetchTimes = (from: number) => Promise<number[]>;

/** Returns the runs of each day, with as few requests as possible. */
export async function runsOf(days: number[], fetchTimes: FetchTimes): Promise<DayOfRuns[]> {
  const runs: DayOfRuns[] = days.slice(1).map(() => ({ times: [], isMore: false }));
  const end = days.at(-1) ?? 0;
  let from = (days[0] ?? 0) - 1;
  let at = 0;
  while (from < end - 1) {
    const times = await fetchTimes(from);
    for (const time of times) {
      while (time >= (days[at + 1] ?? Infinity)) at += 1;
      runs[at]?.times.push(time);
    }
    if (times.length < TIMES_MAX) break;
    from = times.at(-1) ?? end;
    const last = runs[at];
    if (last && last.times.length > OF_DAY_MAX) {
      last.isMore = true;
      from = (days[at + 1] ?? end) - 1;
    }
  }
  return runs;
}

/** Returns the runs of a schedule on each of the given days. */
export function dueOn(
  days: number[],
  { cron, zone }: Schedule,
  signal: AbortSignal,
): Promise<DayOfRuns[]> {
  return runsOf(days, async (from) => {
    const path = withQuery("calendar", { cron, zone, from, count: TIMES_MAX });
    return (await request<Due>("GET", path, undefined, signal)).next;
  });
}
