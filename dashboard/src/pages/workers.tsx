/** The progress of background tasks, such as redrives and purges. */
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import type { Page as PageOf, Worker } from "../types.ts";
import { refresh } from "../api.ts";
import { useLive } from "../live.ts";
import { Card } from "../components.tsx";
import { exact, sentence } from "../format.ts";

export function Workers(): JSX.Element | null {
  const { data } = useLive<PageOf<Worker>>("workers", 2000);
  const isBusy = (data?.items.length ?? 0) > 0;
  // Refresh the rest of the page when the last task ends.
  useEffect(() => (isBusy ? refresh : undefined), [isBusy]);
  if (!data || !isBusy) return null;
  return (
    <Card title="Background tasks">
      <ul class="workers">
        {data.items.map(({ worker, kind, queue, done, ready }) => (
          <li key={worker}>
            <span>{sentence(kind)} of <b>{queue}</b></span>
            <progress
              max={Math.max(1, done + ready)}
              value={done}
              aria-label={`${kind} ${queue}`}
            />
            <span class="hint">{exact(done)} of {exact(done + ready)}</span>
          </li>
        ))}
      </ul>
    </Card>
  );
}
