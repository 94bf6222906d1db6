/** Explains an empty list of queues. The list comes from a sample, so it may lack new queues. */
import type { JSX } from "preact";
import { Empty, NoneVisible, Pending } from "../components.tsx";
import { useLive } from "../live.ts";
import type { Page as PageOf, Queue } from "../types.ts";

export function NoQueues(props: { search?: string; action?: JSX.Element }): JSX.Element {
  const { search, action } = props;
  // Without a search or an order, the broker returns the current queues.
  const { data, problem } = useLive<PageOf<Queue>>(search ? null : "queues?count=1");
  const lag = "A new queue takes up to ten seconds to appear here.";
  if (search) return <Empty>No queue matches “{search}”. {lag}</Empty>;
  if (!data) return <Pending problem={problem} />;
  if (data.items.length > 0) return <Empty>Waiting for the next sample. {lag}</Empty>;
  return (
    <Empty action={action}><NoneVisible what="queues">There are no queues yet.</NoneVisible></Empty>
  );
}