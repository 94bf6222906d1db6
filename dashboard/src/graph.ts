/**
 * Lays out the routing diagram. Exchanges are arranged in columns, each to the right of its
 * sources, and all queues are in the last column. Within a column, nodes are sorted by the average
 * position of their neighbors, which keeps lines short and reduces crossings.
 */
import type { Binding, Exchange, Rule } from "./types.ts";
import { nameOf } from "./format.ts";
import { writeValue } from "./headers.ts";

export interface Edge {
  /** Both ends have the form `exchange:NAME` or `queue:NAME`. */
  from: string;
  to: string;
  rule: string;
  isAlternate: boolean;
}

export interface Box {
  id: string;
  column: number;
  x: number;
  y: number;
  height: number;
}

/** An edge with the boxes that it goes through, both ends included. */
interface Way {
  edge: Edge;
  through: string[];
}

export interface Line extends Edge {
  path: string;
  /** The position of the label. */
  label: { x: number; y: number };
}

export interface Picture {
  boxes: Box[];
  lines: Line[];
  width: number;
  height: number;
}

export const WIDTH = 180;
/** The preferred total width, and the limits of the distance between columns. */
const TOTAL_WIDTH = 1000;
const STEP = { min: 270, max: 450 };
const GAP = 12;
/** The heights of an incoming line and of a passing line, and the width of a label. */
const ARRIVAL = 17;
const LANE = 8;
const LABEL = 55;

/** Describes the routing key, weight or headers of a binding. */
export function ruleText(rule: Rule): string {
  if (rule.key !== undefined) return rule.key || "empty key";
  if (rule.weight !== undefined) return `weight ${rule.weight}`;
  const headers = Object.entries(rule.headers ?? {});
  if (headers.length === 0) return "";
  const isAny = rule.match?.startsWith("any");
  const terms = headers.map(([name, value]) =>
    `${name}=${value === null ? "…" : writeValue(value)}`);
  // A single term has no conjunction that would show the mode.
  return terms.join(isAny ? " or " : " and ") + (isAny && terms.length === 1 ? " (any)" : "");
}

/** Returns an edge for each binding and for each alternate exchange. */
export function edges(bindings: Binding[], exchanges: Exchange[]): Edge[] {
  const bound = bindings.map(({ from, to, rule }) => ({
    from: `exchange:${nameOf(from)}`, to, rule: ruleText(rule), isAlternate: false,
  }));
  const alternates = exchanges.filter(({ alternate }) => alternate).map(({ name, alternate }) => ({
    from: `exchange:${name}`,
    to: `exchange:${alternate ?? ""}`,
    rule: "alternate",
    isAlternate: true,
  }));
  return [...bound, ...alternates];
}

/** Returns the edges that are reachable from a node. */
export function reachable(all: Edge[], from: string): Edge[] {
  const seen = new Set([from]);
  // The loop also visits the nodes that it adds.
  for (const place of seen) {
    for (const edge of all) if (edge.from === place) seen.add(edge.to);
  }
  return all.filter((edge) => seen.has(edge.from));
}

export function draw(all: Edge[]): Picture {
  const ids = [...new Set(all.flatMap((edge) => [edge.from, edge.to]))];
  const columns = columnsOf(ids, all);
  const last = Math.max(1, ...columns.values());
  const evenStep = Math.floor((TOTAL_WIDTH - WIDTH - 2) / last);
  const step = Math.min(STEP.max, Math.max(STEP.min, evenStep));
  const box = (id: string, column: number, height: number): Box =>
    ({ id, column, x: column * step + 1, y: 0, height });
  const arrivals = (id: string) => all.filter((edge) => edge.to === id).length;
  const boxes = ids.map((id) =>
    box(id, columns.get(id) ?? 0, Math.max(36, arrivals(id) * ARRIVAL + 6)));
  // A line that crosses a column gets its own lane there, so that no box hides it.
  const lanes: Box[] = [];
  const ways = all.map((edge, at): Way => {
    const [from = 0, to = 0] = [columns.get(edge.from), columns.get(edge.to)];
    const passed = Array.from({ length: Math.max(0, to - from - 1) }, (_, more) =>
      box(`lane:${at}:${more}`, from + 1 + more, LANE));
    lanes.push(...passed);
    return { edge, through: [edge.from, ...passed.map((lane) => lane.id), edge.to] };
  });
  const height = arrange([...boxes, ...lanes], ways);
  const at = new Map([...boxes, ...lanes].map((one) => [one.id, one]));
  const width = Math.max(0, ...boxes.map((one) => one.x)) + WIDTH + 1;
  return { boxes, lines: boxes.flatMap((one) => arriving(one, ways, at)), width, height };
}

/** Puts each exchange one column after its sources. The number of rounds limits cycles. */
function columnsOf(ids: string[], all: Edge[]): Map<string, number> {
  const columns = new Map(ids.map((id) => [id, 0]));
  const between = all.filter((edge) => edge.to.startsWith("exchange:") && edge.to !== edge.from);
  const most = Math.min(6, ids.filter((id) => id.startsWith("exchange:")).length - 1);
  for (let round = 0; round < most; round++) {
    for (const { from, to } of between) {
      const next = Math.min(most, (columns.get(from) ?? 0) + 1);
      if (next > (columns.get(to) ?? 0)) columns.set(to, next);
    }
  }
  const last = Math.max(...columns.values()) + 1;
  for (const id of ids) if (!id.startsWith("exchange:")) columns.set(id, last);
  return columns;
}

/** Sets the vertical positions of the boxes, and returns the total height. */
function arrange(boxes: Box[], ways: Way[]): number {
  const last = Math.max(0, ...boxes.map((box) => box.column));
  const columns = Array.from({ length: last + 1 }, (_, at) =>
    boxes.filter((box) => box.column === at));
  const middle = new Map<string, number>();
  const stack = (column: Box[]) => {
    let y = 1;
    for (const box of column) {
      box.y = y;
      y += box.height + GAP;
      middle.set(box.id, box.y + box.height / 2);
    }
    return y - GAP + 1;
  };
  columns.forEach(stack);
  const near = new Map<string, string[]>(boxes.map((box) => [box.id, []]));
  for (const { through } of ways) {
    through.forEach((id, at) => {
      const beside = [through[at - 1], through[at + 1]].filter((one) => one !== undefined);
      near.get(id)?.push(...beside);
    });
  }
  const wish = ({ id }: Box) => {
    const all = near.get(id) ?? [];
    return all.reduce((sum, one) => sum + (middle.get(one) ?? 0), 0) / Math.max(1, all.length);
  };
  for (const column of [...columns, ...columns.toReversed(), ...columns]) {
    const wishes = new Map(column.map((box) => [box, wish(box)]));
    column.sort((a, b) => (wishes.get(a) ?? 0) - (wishes.get(b) ?? 0));
    stack(column);
  }
  const heights = columns.map(stack);
  const height = Math.max(0, ...heights);
  // Center the shorter columns.
  columns.forEach((column, at) => {
    for (const box of column) box.y += (height - (heights[at] ?? 0)) / 2;
  });
  return height;
}

/** Returns the lines that end at a box, stacked in the order of their sources. */
function arriving(target: Box, ways: Way[], at: Map<string, Box>): Line[] {
  const middle = (id: string | undefined) => {
    const box = at.get(id ?? "");
    return box ? box.y + box.height / 2 : 0;
  };
  const here = ways.filter(({ edge }) => edge.to === target.id)
    .sort((a, b) => middle(a.through.at(-2)) - middle(b.through.at(-2)));
  const top = target.y + target.height / 2 - ((here.length - 1) * ARRIVAL) / 2;
  return here.map(({ edge, through }, index) => {
    const end = { x: target.x, y: top + index * ARRIVAL };
    const [source, ...lanes] = through.slice(0, -1).flatMap((id) => at.get(id) ?? []);
    let from = { x: (source?.x ?? 0) + WIDTH, y: middle(source?.id) };
    let path = `M${from.x} ${from.y}`;
    for (const lane of lanes) {
      const y = middle(lane.id);
      path += `${curve(from, { x: lane.x, y })}H${lane.x + WIDTH}`;
      from = { x: lane.x + WIDTH, y };
    }
    path += `${curve(from, { x: end.x - LABEL, y: end.y })}H${end.x}`;
    return { ...edge, path, label: { x: end.x - 8, y: end.y + 3.5 } };
  });
}

interface Point {
  x: number;
  y: number;
}

/** Returns a curve that is horizontal at both ends. */
function curve(from: Point, to: Point): string {
  const bend = Math.max(15, (to.x - from.x) / 2);
  return `C${from.x + bend} ${from.y} ${to.x - bend} ${to.y} ${to.x} ${to.y}`;
}
