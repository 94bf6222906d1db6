/** The notice that the data on the page lacks shards of a cluster. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { link } from "./route.ts";

/** The missing shards of each result that is on the page. */
const reports = new Set<number[]>();
let onChange: () => void = () => undefined;

/** Adds the missing shards of a result to the notice, for as long as the result is shown. */
export function useMissingShards(result: unknown): void {
  const shards = (result as { missing_shards?: number[] } | null | undefined)?.missing_shards;
  useEffect(() => {
    if (!shards?.length) return;
    reports.add(shards);
    onChange();
    return () => {
      reports.delete(shards);
      onChange();
    };
  }, [shards]);
}

export function MissingShards(): JSX.Element | null {
  const [missing, setMissing] = useState<number[]>([]);
  useEffect(() => {
    onChange = () => {
      setMissing([...new Set([...reports].flat())].sort((left, right) => left - right));
    };
    onChange();
  }, []);
  if (missing.length === 0) return null;
  const subject = missing.length === 1 ? "shard" : "shards";
  return (
    <p class="callout bad" role="alert">
      This page is incomplete, because {subject} {missing.join(", ")} did not respond.{" "}
      <a href={link(["cluster"])}>Check the cluster</a>.
    </p>
  );
}
