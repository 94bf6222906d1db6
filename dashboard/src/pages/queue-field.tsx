/** A field for a queue's name. The broker picks the suggestions, because there may be thousands. */
import type { JSX } from "preact";
import { useId, useState } from "preact/hooks";
import { withQuery } from "../api.ts";
import { Field } from "../components.tsx";
import { useLive } from "../live.ts";
import type { Page, Queue } from "../types.ts";

interface QueueFieldProps {
  label: string;
  placeholder?: string;
  value: string;
  set: (name: string) => void;
}

export function QueueField({ label, placeholder, value, set }: QueueFieldProps): JSX.Element {
  const id = useId();
  const [isUsed, setUsed] = useState(false);
  const path = withQuery("queues", { search: value, count: 20 });
  const { data } = useLive<Page<Queue>>(isUsed ? path : null, 0);
  return (
    <Field label={label}>
      <input list={id} placeholder={placeholder} autocapitalize="none" value={value}
        onFocus={() => { setUsed(true); }}
        onInput={(event) => { set(event.currentTarget.value); }} />
      <datalist id={id}>
        {data?.items.map(({ name }) => <option key={name} value={name} />)}
      </datalist>
    </Field>
  );
}
