/** Checks the name of a queue or an exchange that is about to be created. */
import { ApiError, at, request } from "./api.ts";

/** Returns true if a name starts or ends with a space, which a page cannot show. */
export function isPadded(name: string): boolean {
  return name !== name.trim();
}

/** Returns a warning about such spaces, or an empty string. */
export function paddingWarning(name: string): string {
  return isPadded(name) ? "The spaces at the start or end will be part of the name." : "";
}

/** Returns a warning about a valid name that is probably a mistake, or an empty string. */
export function nameWarning(name: string): string {
  if (isPadded(name)) return paddingWarning(name);
  return name.startsWith("amq.") ? "AMQP reserves names that start with “amq.”." : "";
}

/** Throws if the name is taken. A declaration would succeed if the settings are the same. */
export async function checkIsNew(type: "queue" | "exchange", name: string): Promise<void> {
  const path = type === "queue" ? at`queues/${name}` : at`exchanges/${name}`;
  // The declaration reports any other error.
  if (await request("GET", path).then(() => true, () => false)) {
    throw new ApiError(0, `Cannot create ${type} "${name}": it already exists. ` +
      "Choose another name.");
  }
}
