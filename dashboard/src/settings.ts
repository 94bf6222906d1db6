/** The labels of queue settings, and conversions between their values and text. */
import { settings as TABLE } from "../../sdk/queue-settings.json";
import type { Queue, Settings, SettingValue } from "./types.ts";
import { ApiError } from "./api.ts";

type Form = "yes" | "count" | "bytes" | "time" | "text" | readonly string[];

export interface Setting {
  name: string;
  label: string;
  about: string;
  form: Form;
  /** Set if a policy cannot contain this setting. */
  isDeclaredOnly?: true;
}

/** How the settings are grouped and labeled. Their types come from the broker's table. */
const LAYOUT: { title: string; settings: Omit<Setting, "form">[] }[] = [
  {
    title: "Deliveries",
    settings: [
      { name: "visibility", label: "Visibility timeout",
        about: "A message that is unacked for this long is redelivered." },
      { name: "single_active", label: "Single active consumer",
        about: "The next consumer takes over when it leaves." },
      { name: "max_priority", label: "Maximum priority", isDeclaredOnly: true,
        about: "0 delivers messages in the order of arrival." },
      { name: "paused", label: "Paused",
        about: "The queue accepts messages but delivers none." },
    ],
  },
  {
    title: "Retries and dead letters",
    settings: [
      { name: "max_attempts", label: "Maximum attempts",
        about: "After the last one, the message is dead-lettered." },
      { name: "retry_delay", label: "Retry delay", about: "" },
      { name: "retry_backoff", label: "Retry backoff",
        about: "Exponential doubles the delay after each failure." },
      { name: "retry_delay_max", label: "Maximum retry delay", about: "" },
      { name: "retry_jitter", label: "Retry jitter", about: "" },
      { name: "dead_letter", label: "Dead-letter destination",
        about: "For example, queue:NAME. With maximum attempts, the default is NAME/dead." },
      { name: "dead_letter_key", label: "Dead-letter routing key", about: "" },
    ],
  },
  {
    title: "Limits",
    settings: [
      { name: "max_length", label: "Maximum length",
        about: "The number of messages." },
      { name: "max_bytes", label: "Maximum queue size",
        about: "For example, 64 MiB." },
      { name: "max_message_bytes", label: "Maximum message size", about: "" },
      { name: "overflow", label: "Overflow behavior",
        about: "Applies when the queue is full." },
      { name: "message_ttl", label: "Message TTL", about: "For example, 24 h." },
    ],
  },
  {
    title: "Retention and deduplication",
    settings: [
      { name: "retain", label: "Retention time",
        about: "Keeps acknowledged messages for replay, counted from their arrival." },
      { name: "retain_bytes", label: "Retention size",
        about: "For example, 1 GiB. The oldest messages are removed first." },
      { name: "dedup_window", label: "Deduplication window",
        about: "At most 7 d. 0 s turns deduplication off." },
    ],
  },
  {
    title: "Fair share",
    settings: [
      { name: "fair_share", label: "Share turns between keys",
        about: "A busy ordering key does not hold up the others." },
      { name: "key_concurrency", label: "Unacked messages per key", about: "" },
      { name: "key_rate", label: "Messages per second per key", about: "" },
      { name: "key_weights", label: "Key weights",
        about: "For example, gold=5,silver=2. Other keys have the weight 1." },
    ],
  },
  {
    title: "Lifetime",
    settings: [
      { name: "durable", label: "Durable", isDeclaredOnly: true,
        about: "The queue survives a restart." },
      { name: "auto_delete", label: "Auto-delete", isDeclaredOnly: true,
        about: "The queue is deleted when its last consumer leaves." },
      { name: "expires", label: "Queue expiry",
        about: "The queue is deleted when it is unused for this long." },
    ],
  },
  {
    title: "AMQP",
    settings: [
      { name: "queue_type", label: "Queue type",
        about: "Classic and quorum queues follow the rules of RabbitMQ.", isDeclaredOnly: true },
      { name: "amqp_overflow", label: "Overflow argument",
        about: "The x-overflow argument of the declaration." },
      { name: "consumer_timeout", label: "Consumer timeout",
        about: "The visibility timeout for AMQP consumers." },
    ],
  },
];

const FORMS: Record<string, Form> =
  { boolean: "yes", count: "count", bytes: "bytes", duration: "time" };

/** An exclusive queue belongs to a connection, so the dashboard cannot create one. */
const OFFERED = TABLE.filter(({ name }) => name !== "exclusive").map((row): Setting => {
  const form = row.values ?? FORMS[row.type] ?? "text";
  return { name: row.name, label: row.name, about: row.description, form };
});

const isLaidOut = ({ name }: Setting) =>
  LAYOUT.some((group) => group.settings.some((one) => one.name === name));

/** A setting that has no place in the layout appears in the last group, under its own name. */
export const GROUPS: { title: string; settings: Setting[] }[] = [
  ...LAYOUT.map(({ title, settings }) => ({
    title,
    settings: settings.flatMap((one) =>
      OFFERED.filter(({ name }) => name === one.name).map(({ form }) => ({ ...one, form }))),
  })),
  { title: "Other", settings: OFFERED.filter((one) => !isLaidOut(one)) },
].filter((group) => group.settings.length > 0);

export const SETTINGS = GROUPS.flatMap((group) => group.settings);

/** Returns the settings of a queue after its policies have been applied. */
export function inEffect(queue: Queue): Settings {
  return queue.applied?.settings ?? queue.policies;
}

/** Formats a value for display. */
export function display({ form }: Setting, value: SettingValue | undefined): string {
  if (form === "yes") return value === true ? "yes" : "no";
  return write(form, value);
}

const TIMES = { ms: 1, s: 1000, min: 60_000, h: 3_600_000, d: 86_400_000 };
const SIZES = { B: 1, KiB: 1024, MiB: 1024 ** 2, GiB: 1024 ** 3, TiB: 1024 ** 4 };

/** Formats a value for an input field, such as 5 min or 64 MiB, in the largest exact unit. */
export function write(form: Form, value: SettingValue | undefined): string {
  if (value === null || value === undefined) return "";
  if (typeof value !== "number" || (form !== "time" && form !== "bytes")) return String(value);
  const units = Object.entries(form === "time" ? TIMES : SIZES).reverse();
  // Only 0 has no unit that divides it, and only times can be 0.
  const [unit, size] = units.find(([, size]) => value >= size && value % size === 0) ?? ["s", 1];
  return `${value / size} ${unit}`;
}

/** Parses a typed value. Empty text gives null, the default. An error starts with the label. */
export function read(form: Form, text: string, label = ""): SettingValue {
  const typed = text.trim();
  if (typed === "") return null;
  if (form === "yes") return typed === "true";
  if (form !== "time" && form !== "bytes" && form !== "count") return typed;
  const units = Object.entries(form === "time" ? { ...TIMES, m: 60_000 } : form === "bytes"
    ? { ...SIZES, kB: 1e3, MB: 1e6, GB: 1e9 } : {});
  const [, number = "NaN", unit = ""] = /^([\d.]+)\s*([a-z]*)$/i.exec(typed) ?? [];
  const size = units.find(([name]) => name.toLowerCase() === unit.toLowerCase())?.[1];
  const value = Number(number) * (size ?? (unit === "" && form !== "time" ? 1 : NaN));
  if (Number.isInteger(value)) return value;
  const example = { time: "30 s or 5 min", bytes: "64 MiB", count: "1000" }[form];
  throw new ApiError(0, `${label}: “${typed}” is not valid. Enter a value such as ${example}.`);
}
