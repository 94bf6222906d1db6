import { u32At } from "./bytes.js";

export const ID_BYTES = 10;
export const HANDLE_BYTES = 18;

const DIGITS = "0123456789abcdefghjkmnpqrstvwxyz";
const HALF = 2 ** 40;

/**
 * Formats the 80-bit message ID at `offset`, increased by `plus`, in Crockford's base32. It is
 * split into two 40-bit halves, because numbers are much faster than `bigint`.
 */
export function formatId(bytes: Uint8Array, offset: number, plus = 0): string {
  let high = (bytes[offset] as number) * 2 ** 32 + u32At(bytes, offset + 1);
  let low = (bytes[offset + 5] as number) * 2 ** 32 + u32At(bytes, offset + 6);
  if (high === 0 && low === 0) return "";
  low += plus;
  if (low >= HALF) {
    low -= HALF;
    high += 1;
  }
  return high === 0 ? base32(low) : base32(high) + base32(low).padStart(8, "0");
}

function base32(value: number): string {
  let text = "";
  for (let rest = value; rest > 0; rest = Math.floor(rest / 32)) text = DIGITS[rest & 31] + text;
  return text;
}
