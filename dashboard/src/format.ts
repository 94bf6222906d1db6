/** Formats numbers, sizes, times and keywords for display. */

const STEPS = [
  { from: 1e9, unit: "bn" },
  { from: 1e6, unit: "M" },
  { from: 1e3, unit: "k" },
];

/** Abbreviates a count: 999, 9,999, 12.3 k, 1.2 M. */
export function count(value: number): string {
  if (value < 10_000) return exact(Math.round(value));
  const { from, unit } = STEPS.find((step) => value >= step.from * 0.9995) ?? { from: 1, unit: "" };
  return `${digits(value / from)} ${unit}`;
}

export function exact(value: number): string {
  return value.toLocaleString("en");
}

/** Formats a rate: 0, 0.4, 12, 1,203. */
export function rate(value: number): string {
  return value > 0 && value < 9.95 ? String(Number(value.toFixed(1))) : count(value);
}

/** Formats a size: 512 B, 1.5 KiB, 23 GiB. */
export function bytes(value: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let power = 0;
  let size = value;
  while (size >= 1023.5 && power < units.length - 1) {
    size /= 1024;
    power += 1;
  }
  return `${power === 0 ? size : digits(size)} ${units[power] ?? ""}`;
}

/** Rounds to at most three digits. */
function digits(value: number): string {
  return String(value < 99.95 ? Number(value.toFixed(1)) : Math.round(value));
}

const UNITS: [string, number][] = [
  ["d", 86_400_000],
  ["h", 3_600_000],
  ["min", 60_000],
  ["s", 1000],
];

/** Formats a duration: 12 s, 3 min, 2 h 5 min, 4 d 2 h. */
export function span(ms: number): string {
  const first = UNITS.findIndex(([, size]) => ms >= size);
  const [unit, size] = UNITS[first] ?? ["s", 1000];
  if (first < 0) return ms > 0 ? "under 1 s" : "0 s";
  const whole = `${Math.floor(ms / size)} ${unit}`;
  const [smaller, smallerSize] = UNITS[first + 1] ?? ["", 0];
  const rest = smallerSize && first < 2 ? Math.floor((ms % size) / smallerSize) : 0;
  return rest > 0 ? `${whole} ${rest} ${smaller}` : whole;
}

/** Formats the running time of a handler: 12 ms, 1.25 s, 2 min 5 s, 2 h 5 min. */
export function duration(ms: number): string {
  if (ms < 1000) return `${ms} ms`;
  if (ms < 60_000) return `${Math.floor(ms / 10) / 100} s`;
  const seconds = ms < 3_600_000 ? Math.floor(ms / 1000) % 60 : 0;
  return seconds > 0 ? `${span(ms)} ${seconds} s` : span(ms);
}

/** Formats a local time, with the date unless it is today. */
export function moment(ms: number): string {
  const day = new Date(ms).toDateString() === new Date().toDateString();
  return new Date(ms).toLocaleString(undefined, {
    ...(day ? {} : { year: "numeric", month: "short", day: "numeric" }),
    hour: "numeric",
    minute: "2-digit",
    second: "2-digit",
  });
}

/** Formats a local time of day: 06:00, or 06:00:30. */
export function clock(ms: number): string {
  const time = { hour: "2-digit", minute: "2-digit" } as const;
  const seconds = ms % 60_000 === 0 ? {} : { second: "2-digit" } as const;
  return new Date(ms).toLocaleTimeString(undefined, { ...time, ...seconds });
}

/** Formats a date with its weekday: Mon 21 Dec. */
export function day(ms: number): string {
  const year = new Date(ms).getFullYear() === new Date().getFullYear() ? {} : { year: "numeric" };
  const parts = { weekday: "short", day: "numeric", month: "short", ...year } as const;
  return new Date(ms).toLocaleDateString(undefined, parts as Intl.DateTimeFormatOptions);
}

/** Capitalizes a message from the broker. Do not use it on text that can start with a name. */
export function sentence(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Formats a count with its noun: 1 message, 2 messages. */
export function plural(value: number, one: string, many = `${one}s`): string {
  return `${count(value)} ${value === 1 ? one : many}`;
}

const CAUSES: Record<string, string> = {
  "max-attempts": "maximum attempts reached",
  rejected: "rejected by a consumer",
  expired: "expired",
  overflow: "queue overflow",
};

/** Describes why a message was dead-lettered or dropped. */
export function cause(name: string): string {
  return CAUSES[name.replaceAll("_", "-")] ?? name.replaceAll(/[-_]/g, " ");
}

const PROTOCOLS: Record<string, string> = {
  text: "native text",
  binary: "native binary",
  amqp: "AMQP",
  mqtt: "MQTT",
  // Single HTTP requests are never listed.
  http: "WebSocket or SSE",
};

/** Returns the display name of a protocol. */
export function protocol(name: string): string {
  return PROTOCOLS[name] ?? name;
}

/** Returns the name in `queue:NAME` or `exchange:NAME`. */
export function nameOf(place: string): string {
  return place.slice(place.indexOf(":") + 1);
}

/** Returns true if any of the fields contains the search text, ignoring case. */
export function contains(search: string, ...fields: (string | null | undefined)[]): boolean {
  return fields.some((field) => field?.toLowerCase().includes(search.trim().toLowerCase()));
}