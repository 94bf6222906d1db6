/** The dialog that creates or replaces a policy. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Page as PageOf, Policy } from "../types.ts";
import { request, at, change, withQuery } from "../api.ts";
import { Dialog, notify } from "../dialog.tsx";
import { Field } from "../components.tsx";
import { SettingList, settingsOf, textsOf } from "./settings.tsx";

/** The labels for the values of `apply_to`. */
export const TARGETS: Record<string, string> = {
  all: "Queues and exchanges",
  queues: "Queues",
  classic_queues: "Classic and native queues",
  quorum_queues: "Quorum queues",
  exchanges: "Exchanges",
  streams: "Streams (no effect)",
};

/** A policy and an operator policy can have the same name. */
type Id = Pick<Policy, "name" | "operator">;

export function nameOf({ name, operator }: Id): string {
  return `${operator ? "operator policy" : "policy"} ${name}`;
}

export function pathOf({ name, operator }: Id): string {
  return withQuery(at`policies/${name}`, { operator: operator ? "true" : null });
}

/** Throws if the policy exists, because a PUT would replace it. */
async function checkIsNew(id: Id): Promise<void> {
  const { items } = await request<PageOf<Policy>>("GET", "policies");
  if (items.some((one) => one.name === id.name && one.operator === id.operator)) {
    throw new Error(`Cannot create ${nameOf(id)}: it exists. Edit it, or choose another name.`);
  }
}

interface PolicyDialogProps {
  /** Null for a new policy. */
  policy: Policy | null;
  close: () => void;
}

export function PolicyDialog({ policy, close }: PolicyDialogProps): JSX.Element {
  const [typed, setTyped] = useState({
    name: policy?.name ?? "",
    type: policy?.operator ? "operator" : "ordinary",
    pattern: policy?.pattern ?? "",
    apply_to: policy?.apply_to ?? "all",
    priority: String(policy?.priority ?? 0),
    alternate: policy?.alternate ?? "",
  });
  const [texts, setTexts] = useState(textsOf(policy?.settings ?? {}));
  const field = (name: keyof typeof typed) => ({
    value: typed[name],
    onInput: (event: { currentTarget: { value: string } }) => {
      setTyped({ ...typed, [name]: event.currentTarget.value });
    },
  });
  const act = async () => {
    const { name, type, pattern, apply_to, priority, alternate } = typed;
    const id = { name, operator: type === "operator" };
    const settings = settingsOf(texts, policy?.settings ?? {});
    if (!policy) await checkIsNew(id);
    await change("PUT", pathOf(id), {
      pattern, apply_to, priority: Number(priority), settings, ...(alternate && { alternate }),
    });
    notify(`Saved ${nameOf(id)}.`);
  };
  const title = policy ? `Edit ${nameOf(policy)}` : "New policy";
  return (
    <Dialog title={title} verb="Save the policy" isWide act={act} close={close}>
      {!policy && (
        <div class="pair">
          <Field label="Name"><input required {...field("name")} /></Field>
          <Field label="Type">
            <select {...field("type")}>
              <option value="ordinary">Policy</option>
              <option value="operator">Operator policy</option>
            </select>
          </Field>
        </div>
      )}
      <Field label="Pattern" hint="A regular expression, such as ^orders\. or .* for all names">
        <input required={policy?.pattern !== ""} spellcheck={false} {...field("pattern")} />
      </Field>
      <div class="pair">
        <Field label="Apply to">
          <select {...field("apply_to")}>
            {Object.entries(TARGETS)
              .filter(([word]) => word !== "streams" || word === policy?.apply_to)
              .map(([word, label]) => <option key={word} value={word}>{label}</option>)}
          </select>
        </Field>
        <Field label="Priority" hint="Among matching policies, the highest wins">
          <input type="number" required min={-(2 ** 31)} max={2 ** 31 - 1} {...field("priority")} />
        </Field>
      </div>
      <SettingList texts={texts} change={setTexts} offers={(one) => !one.isDeclaredOnly} />
      <Field label="Alternate exchange" hint="For matching exchanges that have none of their own">
        <input placeholder="not set" {...field("alternate")} />
      </Field>
      <p class="hint">This also applies to existing queues. A limit or TTL can remove messages.</p>
    </Dialog>
  );
}
