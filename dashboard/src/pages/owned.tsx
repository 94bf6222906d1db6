/** Lists what stops when a user is deleted or disabled. */
import type { JSX } from "preact";
import type { Page, User } from "../types.ts";
import { request, withQuery } from "../api.ts";
import { usePolled } from "../live.ts";

const SHOWN_MAX = 20;
const NOUNS = { schedules: "Schedule", pushes: "Push subscription" };

interface Item {
  name: string;
  owner?: string | null;
}

async function all(path: string, signal: AbortSignal, namespace?: string): Promise<Item[]> {
  const items: Item[] = [];
  let after: string | null = null;
  do {
    const page: Page<Item> =
      await request("GET", withQuery(path, { after }), undefined, signal, namespace);
    if (page.missing_shards?.length) throw new Error("A shard is not responding.");
    items.push(...page.items);
    after = page.next;
  } while (after !== null);
  return items;
}

async function find(user: User, signal: AbortSignal): Promise<string[]> {
  const found = (user.anonymous_on ?? []).map((it) => `Anonymous logins on the ${it} listener`);
  for (const { name } of await all("namespaces", signal)) {
    for (const [path, noun] of Object.entries(NOUNS)) {
      const owned = (await all(path, signal, name)).filter((it) => it.owner === user.name);
      found.push(...owned.map((it) => `${noun} ${it.name} in namespace ${name}`));
    }
  }
  return found;
}

export function Owned({ by }: { by: User }): JSX.Element {
  const { data } = usePolled("owned", (signal) => find(by, signal), 60_000);
  if (!data) return <p>Any schedules and push subscriptions that the user owns stop working.</p>;
  if (data.length === 0) return <p>The user owns no schedules or push subscriptions.</p>;
  return (
    <>
      <p><strong>These stop working without the user:</strong></p>
      <ul>
        {data.slice(0, SHOWN_MAX).map((it) => <li key={it}>{it}</li>)}
        {data.length > SHOWN_MAX && <li>{data.length - SHOWN_MAX} more</li>}
      </ul>
      <p>
        To transfer a schedule or a push subscription, run <code>courant schedule set</code>
        {" "}or <code>courant push set</code> with <code>--owner</code>.
      </p>
    </>
  );
}
