/** A time series chart. The legend shows the values under the pointer. */
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { moment } from "./format.ts";
import type { History } from "./types.ts";

export interface Line {
  label: string;
  of: "published" | "delivered" | "settled" | "waiting" | "bytes";
  /** The number of its color in app.css. */
  color: number;
}

interface ChartProps {
  title: string;
  history: History;
  lines: Line[];
  format: (value: number) => string;
}

const HEIGHT = 170;
/** The possible tick intervals of the time axis, in seconds. */
const MINUTES = [1, 2, 5, 10, 15, 30, 60].map((minutes) => minutes * 60);
/** The possible tick intervals of the value axis: 1, 2, 5, 10 and so on, or powers of two. */
const NUMBERS = Array.from({ length: 13 }, (_, power) =>
  [1, 2, 5].map((digit) => digit * 10 ** power)).flat();
const SIZES = Array.from({ length: 50 }, (_, at) => 2 ** at);

export function Chart({ title, history, lines, format }: ChartProps): JSX.Element {
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const [index, setIndex] = useState<number | null>(null);
  const isDark = useDark();
  const data = columns(history, lines);
  useEffect(() => {
    const parent = box.current;
    if (!parent) return;
    const made = new uPlot(options(parent, lines, format, setIndex), data, parent);
    plot.current = made;
    const observer = new ResizeObserver(() => {
      if (parent.clientWidth > 0) made.setSize({ width: parent.clientWidth, height: HEIGHT });
    });
    observer.observe(parent);
    return () => {
      observer.disconnect();
      made.destroy();
    };
  }, [isDark]);
  useEffect(() => plot.current?.setData(data), [history]);
  const times = data[0];
  const shown = index === null || index >= times.length ? times.length - 1 : index;
  const value = (line: number) => data[line + 1]?.[shown];
  const summary = lines.map((line, at) => `${line.label} ${format(value(at) ?? 0)}`).join(", ");
  return (
    <figure class="chart">
      <figcaption>
        <h2>{title}</h2>
        <span class="hint">{index === null ? "now" : moment((times[shown] ?? 0) * 1000)}</span>
        <ul class="legend">
          {lines.map((line, at) => (
            <li key={line.of}>
              <i class={`line-${line.color}`} />
              {line.label} <b>{value(at) == null ? "–" : format(value(at) ?? 0)}</b>
            </li>
          ))}
        </ul>
      </figcaption>
      <div
        ref={box}
        class="canvas"
        role="img"
        aria-label={`${title}: ${summary}`}
        hidden={times.length === 0}
      />
      {times.length === 0 && <p class="empty">The first sample arrives within a minute.</p>}
    </figure>
  );
}

/** Converts a history to uPlot's format: times in seconds, then one column per line. */
function columns(history: History, lines: Line[]): [number[], ...(number | null)[][]] {
  const length = history.waiting.length;
  const found = history.waiting.findIndex((value) => value !== null);
  // Include a missing sample if necessary, because the axis needs two points.
  const first = found < 0 ? length : Math.max(0, Math.min(found, length - 2));
  const time = (at: number) => (history.end - (length - 1 - at) * history.step) / 1000;
  const times = Array.from({ length: length - first }, (_, at) => time(first + at));
  return [times, ...lines.map((line) => history[line.of].slice(first))];
}

function clock(seconds: number): string {
  const time = { hour: "numeric", minute: "2-digit" } as const;
  return new Date(seconds * 1000).toLocaleTimeString(undefined, time);
}

function options(
  parent: HTMLElement,
  lines: Line[],
  format: (value: number) => string,
  follow: (index: number | null) => void,
): uPlot.Options {
  const style = getComputedStyle(parent);
  const color = (name: string) => style.getPropertyValue(name);
  const axis = {
    stroke: color("--muted"),
    font: `11px ${style.fontFamily}`,
    ticks: { show: false },
    grid: { stroke: color("--line"), width: 1 },
  };
  return {
    width: parent.clientWidth || 300,
    height: HEIGHT,
    legend: { show: false },
    padding: [10, 18, 0, 0],
    cursor: { y: false, drag: { x: false, y: false }, points: { size: 6 } },
    scales: {
      // Show at least five minutes, so that the first samples are not stretched.
      x: { range: (_, min, max) => [Math.min(min, max - 300), max] },
      y: { range: (_, __, max) => [0, Math.max(4, max * 1.1)] },
    },
    axes: [
      {
        ...axis,
        grid: { show: false },
        size: 20,
        space: 70,
        incrs: MINUTES,
        values: (_, times) => times.map(clock),
      },
      {
        ...axis,
        size: 52,
        space: 34,
        incrs: lines[0]?.of === "bytes" ? SIZES : NUMBERS,
        values: (_, values) => values.map(format),
      },
    ],
    series: [
      {},
      ...lines.map((line, at) => ({
        label: line.label,
        stroke: color(`--line-${line.color}`),
        width: 1.5,
        ...(at === 0 ? { fill: color(`--fill-${line.color}`) } : {}),
        // A single sample is drawn as a point.
        points: { show: (self: uPlot, at: number) => isSingle(self.data[at]), size: 5 },
      })),
    ],
    hooks: {
      // uPlot reports -10 while the pointer is outside the chart.
      setCursor: [({ cursor }) => { follow(cursor.left === -10 ? null : (cursor.idx ?? null)); }],
    },
  };
}

function isSingle(samples: ArrayLike<unknown> | undefined): boolean {
  return Array.from(samples ?? []).filter((value) => value !== null).length === 1;
}

/** Tracks the color scheme, because a canvas must be redrawn when it changes. */
function useDark(): boolean {
  const [query] = useState(() => matchMedia("(prefers-color-scheme: dark)"));
  const [isDark, setDark] = useState(query.matches);
  useEffect(() => {
    const follow = () => {
      setDark(query.matches);
    };
    query.addEventListener("change", follow);
    return () => {
      query.removeEventListener("change", follow);
    };
  }, []);
  return isDark;
}
