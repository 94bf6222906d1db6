/** The dialog that creates or edits a user. */
import type { ComponentChildren, JSX } from "preact";
import { useContext, useState } from "preact/hooks";
import type { NewUser, User } from "../types.ts";
import { checkIsNew, justBefore, useAccounts } from "../accounts.ts";
import { at, change } from "../api.ts";
import { Check, Field, Pending } from "../components.tsx";
import { Dialog, notify } from "../dialog.tsx";
import { paddingWarning } from "../names.ts";
import { link } from "../route.ts";
import { CurrentUser } from "../user.ts";

/** The most roles that the dialog offers at a time. */
const ROLES_COUNT = 20;

interface UserDialogProps {
  /** Null for a new user. */
  user: User | null;
  close: () => void;
}

export function UserDialog({ user, close }: UserDialogProps): JSX.Element {
  const [name, setName] = useState(user?.name ?? "");
  const [password, setPassword] = useState("");
  const [removesPassword, setRemovesPassword] = useState(false);
  // Only the differences are sent, so that another administrator's changes are kept.
  const [before] = useState(user?.roles ?? []);
  const [roles, setRoles] = useState(before);
  const act = async () => {
    if (!user) await checkIsNew("user", name);
    await change("PUT", at`users/${name}`, {
      add_roles: roles.filter((role) => !before.includes(role)),
      remove_roles: before.filter((role) => !roles.includes(role)),
      // An empty password removes the password, and null keeps it.
      password: removesPassword ? "" : password || null,
    } satisfies NewUser);
    notify(`${user ? "Saved" : "Created"} user ${name}.`);
    if (!user) location.hash = link(["users", name]);
  };
  const hint = user?.has_password
    ? "Leave it empty to keep the password. A change closes the connections that use the old one."
    : "Optional. Workers and devices should use a token instead.";
  return (
    <Dialog title={user ? `Edit user ${name}` : "New user"} act={act} close={close}
      verb={user ? "Save" : "Create the user"}>
      {!user && (
        <Field label="Name" hint={paddingWarning(name)}>
          <input required autocomplete="off" autocapitalize="off" spellcheck={false} value={name}
            onInput={(event) => { setName(event.currentTarget.value); }} />
        </Field>
      )}
      <RoleChoice before={before} chosen={roles} choose={setRoles} />
      <Field label={user?.has_password ? "New password" : "Password"} hint={hint}>
        <input type="password" autocomplete="new-password" disabled={removesPassword}
          value={password} onInput={(event) => { setPassword(event.currentTarget.value); }} />
      </Field>
      {user?.has_password && (
        <Check label="Remove the password" isOn={removesPassword} set={setRemovesPassword} />
      )}
      {user && (
        <OwnUser name={name}>
          Changing its password logs you out. Without the role admin, you cannot change users.
        </OwnUser>
      )}
    </Dialog>
  );
}

interface RoleChoiceProps {
  before: string[];
  chosen: string[];
  choose: (roles: string[]) => void;
}

/** Offers the user's roles and one page of the others. */
function RoleChoice({ before, chosen, choose }: RoleChoiceProps): JSX.Element {
  const [search, setSearch] = useState<string | null>(null);
  const { data, problem } = useAccounts("role", justBefore(search ?? ""), ROLES_COUNT);
  const listed = (data?.items ?? []).map((role) => role.name)
    .filter((name) => name.startsWith(search ?? ""));
  const names = new Set([...before, ...chosen.filter((name) => !listed.includes(name)), ...listed]);
  return (
    <fieldset class="choices">
      <legend>Roles</legend>
      {(search !== null || data?.next) && (
        <input type="search" aria-label="Find a role" placeholder="Find a role" value={search ?? ""}
          onInput={(event) => { setSearch(event.currentTarget.value); }}
          onKeyDown={(event) => { if (event.key === "Enter") event.preventDefault(); }} />
      )}
      <div>
        {[...names].map((name) => (
          <Check key={name} label={name} isOn={chosen.includes(name)} set={(isOn) => {
            choose(isOn ? [...chosen, name] : chosen.filter((one) => one !== name));
          }} />
        ))}
      </div>
      {(problem ?? !data) && <Pending problem={problem} />}
      {data && listed.length === 0 && <small>No role starts with “{search}”.</small>}
      {data?.next && listed.length === ROLES_COUNT && (
        <small>There are more roles. Type the start of a name to find one.</small>
      )}
    </fieldset>
  );
}

/** Warns administrators who are about to change their own user. */
export function OwnUser(props: { name: string; children: ComponentChildren }): JSX.Element | null {
  if (useContext(CurrentUser).user !== props.name) return null;
  return <p class="callout">You are logged in as this user. {props.children}</p>;
}
