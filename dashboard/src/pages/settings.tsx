/** The settings tab of a queue, and the setting fields that dialogs also use. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Queue, Settings } from "../types.ts";
import { at, change } from "../api.ts";
import { attempt } from "../dialog.tsx";
import { useMay } from "../user.ts";
import { Card, Field, Table } from "../components.tsx";
import { link } from "../route.ts";
import { display, GROUPS, inEffect, read, SETTINGS, write, type Setting } from "../settings.ts";

export function QueueSettings({ queue }: { queue: Queue }): JSX.Element {
  return (
    <>
      <InEffect queue={queue} />
      <OwnSettings queue={queue} />
    </>
  );
}

/** Returns "policy NAME" or "operator policy NAME", or null for one of the queue's own settings. */
function sourceOf({ applied, policies }: Queue, setting: string): string | null {
  if (!applied) return null;
  const { sources, settings } = applied;
  // A limit from a policy makes a classic or quorum queue drop its oldest messages.
  const isImplied = setting === "overflow" && settings.overflow !== policies.overflow;
  const source = sources[setting] ?? (isImplied ? sources.max_length ?? sources.max_bytes : null);
  return source ? `${source.replace("_", " ")} ${applied[source] ?? ""}` : null;
}

function InEffect({ queue }: { queue: Queue }): JSX.Element {
  const values = inEffect(queue);
  const isOn = ({ name }: Setting) => ![undefined, null, false, "unset"].some((off) =>
    off === values[name]);
  const shown = SETTINGS.filter((one) => isOn(one) || sourceOf(queue, one.name));
  const head = <><th>Setting</th><th>Value</th><th>Source</th></>;
  return (
    <Card title="Settings in effect">
      <Table label="Settings in effect" head={head}>
        {shown.map((setting) => {
          const source = sourceOf(queue, setting.name);
          return (
            <tr key={setting.name}>
              <th scope="row">{setting.label} <code class="hint wide">{setting.name}</code></th>
              <td class="breakable">{display(setting, values[setting.name])}</td>
              <td class="breakable">
                {source ? <a href={link(["policies"])}>{source}</a> : "declared"}
              </td>
            </tr>
          );
        })}
      </Table>
    </Card>
  );
}

function OwnSettings({ queue }: { queue: Queue }): JSX.Element {
  const [typed, setTyped] = useState<Record<string, string>>({});
  const isFixed = !useMay(queue)("configure");
  const now = (setting: Setting) => write(setting.form, queue.policies[setting.name]);
  const changed = SETTINGS.filter((one) => (typed[one.name] ?? now(one)) !== now(one));
  const save = (event: Event) => {
    event.preventDefault();
    return attempt(async () => {
      const values = changed.map((one) => [
        one.name, read(one.form, typed[one.name] ?? "", one.label),
      ]);
      await change("PATCH", at`queues/${queue.name}`, Object.fromEntries(values));
      setTyped({});
      return "Saved the settings.";
    });
  };
  return (
    <form class="own-settings" onSubmit={save}>
      <h2>Declared settings</h2>
      <p class="hint">These are the queue's own settings and defaults, before policies apply.</p>
      <div class="columns">
        {GROUPS.map((group) => (
          <Card key={group.title} title={group.title}>
            {group.settings.map((setting) => (
              <SettingField
                key={setting.name}
                setting={setting}
                value={typed[setting.name] ?? now(setting)}
                isFixed={isFixed}
                change={(text) => { setTyped((old) => ({ ...old, [setting.name]: text })); }}
              />
            ))}
          </Card>
        ))}
      </div>
      {changed.length > 0 && (
        <div class="buttons save">
          <button type="button" onClick={() => { setTyped({}); }}>Discard</button>
          <button class="primary">
            {changed.length === 1 ? "Save the change" : `Save ${changed.length} changes`}
          </button>
        </div>
      )}
    </form>
  );
}

interface SettingFieldProps {
  setting: Setting;
  value: string;
  isFixed?: boolean;
  change: (text: string) => void;
}

export function SettingField(props: SettingFieldProps): JSX.Element {
  const { setting: { name, form, label, about }, value, isFixed = false, change } = props;
  const follow = (event: { currentTarget: { value: string } }) => {
    change(event.currentTarget.value);
  };
  const id = `setting-${name}`;
  const control = form === "yes" || typeof form === "object"
    ? (
      <select id={id} value={value} disabled={isFixed} onChange={follow}>
        {form === "yes"
          ? [<option value="false">no</option>, <option value="true">yes</option>]
          : form.map((word) => <option key={word}>{word}</option>)}
      </select>
    )
    : <input id={id} value={value} disabled={isFixed} placeholder="not set" onInput={follow} />;
  return (
    <div class="setting">
      <label for={id}>{label}{about && <small>{about}</small>}</label>
      {control}
    </div>
  );
}

/** The text in the field of each setting that a `SettingList` contains. */
export type Texts = Record<string, string>;

export function textsOf(settings: Settings): Texts {
  return Object.fromEntries(SETTINGS.filter(({ name }) => name in settings)
    .map(({ name, form }) => [name, write(form, settings[name])]));
}

/** Parses the fields. An unchanged field keeps its exact value, such as an empty routing key. */
export function settingsOf(texts: Texts, old: Settings): Settings {
  const oldTexts = textsOf(old);
  return Object.fromEntries(SETTINGS.filter(({ name }) => name in texts).map((setting) => {
    const { name, form, label } = setting;
    const text = texts[name] ?? "";
    const value = text === oldTexts[name] ? old[name] : read(form, text, label);
    if (value == null) throw new Error(`${label}: enter a value, or remove the setting.`);
    return [name, value];
  }));
}

function firstText({ form }: Setting): string {
  if (form === "yes") return "true";
  return typeof form === "object" ? form[0] ?? "" : "";
}

interface SettingListProps {
  texts: Texts;
  change: (texts: Texts) => void;
  /** Selects the settings that can be added. */
  offers: (setting: Setting) => boolean;
}

/** An editable list of settings, for a dialog. */
export function SettingList({ texts, change, offers }: SettingListProps): JSX.Element {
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
              {settings.filter((one) => offers(one) && !(one.name in texts)).map((one) => (
                <option key={one.name} value={one.name}>{one.label}</option>
              ))}
            </optgroup>
          ))}
        </select>
      </Field>
    </div>
  );
}
