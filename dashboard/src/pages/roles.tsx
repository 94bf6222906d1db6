/** The table of roles, and the dialogs that create, edit and delete them. */
import type { JSX } from "preact";
import { useContext, useState } from "preact/hooks";
import type { Permission, Role } from "../types.ts";
import { checkIsNew, sourceName } from "../accounts.ts";
import { at, change } from "../api.ts";
import { Check, Field, Table } from "../components.tsx";
import { Dialog, notify } from "../dialog.tsx";
import { paddingWarning } from "../names.ts";
import { CurrentUser, useIsAdmin } from "../user.ts";

const PERMISSIONS: { name: Permission; label: string; hint: string }[] = [
  { name: "publish", label: "Publish", hint: "Send messages" },
  { name: "consume", label: "Consume", hint: "Receive, purge and rewind" },
  { name: "configure", label: "Configure", hint: "Declare, bind and delete" },
  { name: "inspect", label: "Inspect", hint: "View counts and settings" },
];

/** The most patterns of one permission that the table shows. */
const PATTERNS_MAX = 20;

type Question = { about: "edit" | "delete"; of: Role } | null;

export function RoleTable({ roles }: { roles: Role[] }): JSX.Element {
  const [question, setQuestion] = useState<Question>(null);
  const isAdmin = useIsAdmin();
  const close = () => { setQuestion(null); };
  const head = (
    <>
      <th>Role</th>
      <th>Namespace</th>
      <th>Permissions</th>
      {isAdmin && <th><span class="unseen">Actions</span></th>}
    </>
  );
  return (
    <div class="stacked roles">
      <Table label="Roles" head={head}>
        {roles.map((role) => (
          <tr key={role.name}>
            <th scope="row">
              {role.name}<span class="hint under">{sourceName(role.source)}</span>
            </th>
            <td class="breakable">
              {role.namespace === null ? "All namespaces" : <code>{role.namespace}</code>}
            </td>
            <td class="breakable"><Permissions of={role} /></td>
            {isAdmin && <td class="number"><Actions role={role} open={setQuestion} /></td>}
          </tr>
        ))}
      </Table>
      {question?.about === "edit" && <RoleDialog role={question.of} close={close} />}
      {question?.about === "delete" && <Delete name={question.of.name} close={close} />}
    </div>
  );
}

function Permissions({ of }: { of: Role }): JSX.Element {
  const granted = PERMISSIONS.filter(({ name }) => of[name].length > 0);
  if (granted.length === 0 && !of.impersonate) return <span class="zero">No permissions</span>;
  return (
    <ul>
      {granted.map(({ name, label }) => (
        <li key={name}>
          {label}: <code>{of[name].slice(0, PATTERNS_MAX).join(", ")}</code>
          {of[name].length > PATTERNS_MAX && ` and ${of[name].length - PATTERNS_MAX} more`}
        </li>
      ))}
      {of.impersonate && <li>Any AMQP <code>user_id</code></li>}
    </ul>
  );
}

function Actions({ role, open }: { role: Role; open: (question: Question) => void }): JSX.Element {
  if (role.source !== "stored") {
    const why = role.source === "config" ? "defined in the configuration file" : "built in";
    return <span class="hint">Read-only: {why}</span>;
  }
  return (
    <>
      <button class="quiet small" aria-label={`Edit ${role.name}`}
        onClick={() => { open({ about: "edit", of: role }); }}>
        Edit
      </button>
      <button class="quiet small" aria-label={`Delete ${role.name}`}
        onClick={() => { open({ about: "delete", of: role }); }}>
        Delete
      </button>
    </>
  );
}

/** Parses one pattern per line. Only an existing pattern keeps the spaces around it. */
function parsePatterns(text: string, before: string[] = []): string[] {
  return text.split("\n").map((line) => before.includes(line) ? line : line.trim()).filter(Boolean);
}

interface RoleDialogProps {
  /** Null for a new role. */
  role: Role | null;
  created?: (name: string) => void;
  close: () => void;
}

export function RoleDialog({ role, created, close }: RoleDialogProps): JSX.Element {
  const me = useContext(CurrentUser);
  const lines = (name: Permission) => role?.[name].join("\n") ?? "";
  const [typed, setTyped] = useState({
    name: role?.name ?? "",
    namespace: role ? role.namespace ?? "" : me.namespace,
    publish: lines("publish"),
    consume: lines("consume"),
    configure: lines("configure"),
    inspect: lines("inspect"),
  });
  const [impersonate, setImpersonate] = useState(role?.impersonate ?? false);
  const field = (name: keyof typeof typed) => ({
    value: typed[name],
    spellcheck: false,
    onInput: (event: { currentTarget: { value: string } }) => {
      setTyped({ ...typed, [name]: event.currentTarget.value });
    },
  });
  const act = async () => {
    if (!role) await checkIsNew("role", typed.name);
    const body: Partial<Role> = { namespace: typed.namespace || null, impersonate };
    for (const { name } of PERMISSIONS) body[name] = parsePatterns(typed[name], role?.[name]);
    // The expressions that the RabbitMQ API shows describe only the old patterns.
    const isSame = PERMISSIONS.every(({ name }) => typed[name] === lines(name));
    if (isSame && role?.rabbitmq) body.rabbitmq = role.rabbitmq;
    await change("PUT", at`roles/${typed.name}`, body);
    notify(`${role ? "Saved" : "Created"} role ${typed.name}.`);
    created?.(typed.name);
  };
  return (
    <Dialog title={role ? `Edit role ${role.name}` : "New role"} isWide act={act} close={close}
      verb={role ? "Save" : "Create the role"}>
      <div class="pair">
        {!role && (
          <Field label="Name" hint={paddingWarning(typed.name)}>
            <input required {...field("name")} />
          </Field>
        )}
        <Field label="Namespace" hint="Leave it empty for all namespaces.">
          <input placeholder="all namespaces" {...field("namespace")} />
        </Field>
      </div>
      <p class="hint">
        Enter one name or pattern per line, such as <code>orders.#</code>. <code>*</code> matches
        text without a dot, <code>#</code> matches any segments, and <code>%u</code> is the user's
        name.{role && " Changes apply to open connections."}
      </p>
      <div class="pair">
        {PERMISSIONS.map(({ name, label, hint }) => (
          <Field key={name} label={label} hint={hint}><textarea rows={3} {...field(name)} /></Field>
        ))}
      </div>
      <Check label="Allow any user_id in AMQP messages" isOn={impersonate} set={setImpersonate} />
    </Dialog>
  );
}

function Delete({ name, close }: { name: string; close: () => void }): JSX.Element {
  const act = async () => {
    await change("DELETE", at`roles/${name}`);
    notify(`Deleted role ${name}.`);
  };
  return (
    <Dialog title={`Delete role ${name}?`} verb="Delete the role" isDangerous act={act}
      close={close}>
      <p>
        A role cannot be deleted while a stored user has it. Users who get it from an identity
        provider lose its permissions.
      </p>
    </Dialog>
  );
}
