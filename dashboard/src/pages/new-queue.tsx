/** The button and the dialog that create a queue. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { at, change } from "../api.ts";
import { Field } from "../components.tsx";
import { Dialog, notify } from "../dialog.tsx";
import { checkIsNew, nameWarning } from "../names.ts";
import { link } from "../route.ts";
import { useMay } from "../user.ts";
import { SettingList, settingsOf, type Texts } from "./settings.tsx";

export function NewQueueButton(): JSX.Element | null {
  const [isOpen, setOpen] = useState(false);
  if (!useMay()("configure")) return null;
  return (
    <>
      <button class="primary end" onClick={() => { setOpen(true); }}>New queue</button>
      {isOpen && <NewQueue close={() => { setOpen(false); }} />}
    </>
  );
}

function NewQueue({ close }: { close: () => void }): JSX.Element {
  const [name, setName] = useState("");
  const [isDurable, setDurable] = useState(true);
  const [texts, setTexts] = useState<Texts>({});
  const act = async () => {
    await checkIsNew("queue", name);
    await change("PUT", at`queues/${name}`, { ...settingsOf(texts, {}), durable: isDurable });
    notify(`Created queue "${name}".`);
    location.hash = link(["queues", name]);
  };
  return (
    <Dialog title="New queue" verb="Create the queue" isWide act={act} close={close}>
      <div class="pair">
        <Field label="Name" hint={nameWarning(name)}>
          <input required spellcheck={false} value={name}
            onInput={(event) => { setName(event.currentTarget.value); }} />
        </Field>
        <Field label="Durability">
          <select value={String(isDurable)}
            onChange={(event) => { setDurable(event.currentTarget.value === "true"); }}>
            <option value="true">Durable: survives a restart</option>
            <option value="false">Transient: kept in memory only</option>
          </select>
        </Field>
      </div>
      <SettingList texts={texts} change={setTexts} offers={({ name }) => name !== "durable"} />
    </Dialog>
  );
}
