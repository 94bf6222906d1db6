/** The parts of the broker's memory, from the `memory_<part>_bytes` counters of /v1/stats. */
import { sentence } from "./format.ts";

export interface MemoryUse {
  label: string;
  size: number;
  /** The fraction of the sum of all rows. */
  share: number;
}

const COUNTER = /^memory_(.+)_bytes$/;

/** Labels for the parts whose names are not self-explanatory. */
const LABELS: Record<string, string> = {
  retained_topics: "Retained MQTT messages",
  write_ahead_log: "Write-ahead log buffers",
};

export function isMemoryPart(counter: string): boolean {
  return COUNTER.test(counter);
}

/**
 * Lists the nonzero parts, largest first. If `used` is given, a last row has the rest of it.
 * The list is empty if the broker reports no parts.
 */
export function memoryByUse(stats: Record<string, number>, used?: number): MemoryUse[] {
  const parts = Object.entries(stats).flatMap(([counter, size]) => {
    const part = COUNTER.exec(counter)?.[1];
    return part ? [{ label: LABELS[part] ?? sentence(part.replaceAll("_", " ")), size }] : [];
  });
  if (parts.length === 0) return [];
  const rows = parts.filter(({ size }) => size > 0).sort((a, b) => b.size - a.size);
  const sum = rows.reduce((all, { size }) => all + size, 0);
  // The parts are estimates, so their sum can exceed the measured usage.
  const total = Math.max(sum, used ?? 0);
  if (used !== undefined) rows.push({ label: "Connections, queues and other", size: total - sum });
  return rows.map((row) => ({ ...row, share: total > 0 ? row.size / total : 0 }));
}
