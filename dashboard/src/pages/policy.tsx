/** The dialog that creates or replaces a policy. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Page as PageOf, Policy, Settings } from "../answers.ts";
import { ask, at, change, withQuery } from "../api.ts";
import { Dialog, tell } from "../dialog.tsx";
import { Field } from "../parts.tsx";
import { GROUPS, read, SETTINGS, write, type Setting } from "../settings.ts";
import { SettingField } from "./settings.tsx";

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
/** The text in the field of each setting that the policy contains. */
type Texts = Record<string, string>;

export function nameOf({ name, operator }: Id): string {
  return `${operator ? "operator policy" : "policy"} ${name}`;
}

export function pathOf({ name, operator }: Id): string {
  return withQuery(at`policies/${name}`, { operator: operator ? "true" : null });
}

/** Throws if the policy exists, because a PUT would replace it. */
async function checkIsNew(id: Id): Promise<void> {
  const { items } = await ask<PageOf<Policy>>("GET", "policies");
  if (items.some((one) => one.name === id.name && one.operator === id.operator)) {
    throw new Error(`Cannot create ${nameOf(id)}: it exists. Edit it, or choose another name.`);
  }
}

function textsOf(settings: Settings): Texts {
  return Object.fromEntries(SETTINGS.filter(({ name }) => name in settings)
    .map(({ name, form }) => [name, write(form, settings[name])]));
}

/** Parses the fields. An unchanged field keeps its exact value, such as an empty routing key. */
function settingsOf(texts: Texts, old: Settings): Settings {
  const oldTexts = textsOf(old);
  return Object.fromEntries(SETTINGS.filter(({ name }) => name in texts).map((setting) => {
    const { name, form, label } = setting;
    const text = texts[name] ?? "";
    const value = text === oldTexts[name] ? old[name] : read(form, text, label);
    if (value == null) throw new Error(`${label}: enter a value, or remove the setting.`);
    return [name, value];
  }));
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
    tell(`Saved ${nameOf(id)}.`);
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
      <SettingList texts={texts} change={setTexts} />
      <Field label="Alternate exchange" hint="For matching exchanges that have none of their own">
        <input placeholder="not set" {...field("alternate")} />
      </Field>
      <p class="hint">This also applies to existing queues. A limit or TTL can remove messages.</p>
    </Dialog>
  );
}

function firstText({ form }: Setting): string {
  if (form === "yes") return "true";
  return typeof form === "object" ? form[0] ?? "" : "";
}

function SettingList(props: { texts: Texts; change: (texts: Texts) => void }): JSX.Element {
  const { texts, change } = props;
  const add = ({ currentTarget }: { currentTarget: HTMLSelectElement }) => {
    const setting = SETTINGS.find((one) => one.name === currentTarget.value);
    if (setting) change({ ...texts, [setting.name]: firstText(setting) });
    currentTarget.value = "";
  };
  const remove = (name: string) => {
    change(Object.fromEntries(Object.entries(texts).filter(([other]) => other !== name)));
  };
  return (
    <div>
      {SETTINGS.filter(({ name }) => name in texts).map((setting) => (
        <div key={setting.name} class="removable">
          <SettingField
            setting={setting}
            value={texts[setting.name] ?? ""}
            change={(text) => { change({ ...texts, [setting.name]: text }); }}
          />
          <button type="button" class="quiet small" aria-label={`Remove ${setting.name}`}
            onClick={() => { remove(setting.name); }}>
            Remove
          </button>
        </div>
      ))}
      <Field label="Add a queue setting">
        <select onChange={add}>
          <option value="">Select a setting</option>
          {GROUPS.map(({ title, settings }) => (
            <optgroup key={title} label={title}>
              {settings.filter((one) => !one.isDeclaredOnly && !(one.name in texts)).map((one) => (
                <option key={one.name} value={one.name}>{one.label}</option>
              ))}
            </optgroup>
          ))}
        </select>
      </Field>
    </div>
  );
}
