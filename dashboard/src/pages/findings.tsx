/** The findings of `explain`, each with a link or button in place of its suggested command. */
import type { JSX } from "preact";
import { useContext } from "preact/hooks";
import { at, change } from "../api.ts";
import { attempt } from "../dialog.tsx";
import { link } from "../route.ts";
import { inEffect } from "../settings.ts";
import type { Finding, Queue } from "../types.ts";
import { CurrentUser, useMay } from "../user.ts";

export function Findings({ of, queue }: { of: Finding[]; queue?: Queue }): JSX.Element {
  return (
    <ul class="findings">
      {of.map((finding) => (
        <li key={finding.sentence}>
          <p>{finding.sentence}</p>
          {queue && <Remedy finding={finding} queue={queue} />}
        </li>
      ))}
    </ul>
  );
}

/** The dashboard's equivalent of a finding's command, if the user may use it. */
export function Remedy({ finding, queue }: { finding: Finding; queue: Queue }): JSX.Element | null {
  const may = useMay(queue);
  const { sees_all } = useContext(CurrentUser);
  const { name } = queue;
  const to = (label: string, href: string) => <a class="button small" href={href}>{label}</a>;
  switch (/^courant (ls \w+|\w+)/.exec(finding.command)?.[1]) {
    case "resume":
      if (!may("configure")) return null;
      return <button class="small" onClick={() => togglePause(queue)}>Resume delivery</button>;
    case "peek":
    case "ls messages":
      return may("consume") ? to("View messages", link(["queues", name, "messages"])) : null;
    case "ls consumers":
    case "ls subscriptions":
      return to("View consumers", link(["connections"], { show: "consumers", search: name }));
    case "push":
      return to("View push subscriptions", link(["pushes"]));
    case "dlq":
      return to("View dead letters", link(["dead-letters"]));
    case "set":
    case "show":
      return to("View settings", link(["queues", name, "settings"]));
    case "stats":
    case "top":
      return sees_all ? to("View storage", link(["storage"])) : null;
    default:
      return null;
  }
}

/** Pauses a queue, or resumes it if it is paused. */
export function togglePause(queue: Queue): Promise<void> {
  const { name, applied } = queue;
  const isPaused = inEffect(queue).paused === true;
  return attempt(async () => {
    const source = applied?.sources.paused;
    if (source === "operator_policy" || (source && isPaused)) {
      const policy = `${source.replace("_", " ")} "${applied?.[source] ?? ""}"`;
      throw new Error(`Cannot ${isPaused ? "resume" : "pause"} queue "${name}": ` +
        `${policy} controls this setting. Change it on the Policies page.`);
    }
    await change("PATCH", at`queues/${name}`, { paused: !isPaused });
    return isPaused ? `Resumed queue ${name}.` : `Paused queue ${name}. It still accepts messages.`;
  });
}
