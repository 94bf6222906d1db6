/** One user, with their roles and tokens. */
import { Fragment, type JSX } from "preact";
import { useState } from "preact/hooks";
import type { User } from "../types.ts";
import { sourceName } from "../accounts.ts";
import { at, change, request } from "../api.ts";
import { Card, Page, Pending, Tag } from "../components.tsx";
import { attempt, Dialog, notify } from "../dialog.tsx";
import { plural } from "../format.ts";
import { useLive } from "../live.ts";
import { link, type Route } from "../route.ts";
import { useIsAdmin } from "../user.ts";
import { Owned } from "./owned.tsx";
import { Tokens } from "./tokens.tsx";
import { OwnUser, UserDialog } from "./user-dialog.tsx";

export function UserPage({ route }: { route: Route }): JSX.Element {
  const name = route.path[1] ?? "";
  const { data: user, problem } = useLive<User>(at`users/${name}`, 10_000);
  const [question, setQuestion] = useState<"edit" | "disable" | "delete" | null>(null);
  const mayChange = useIsAdmin() && user?.source === "stored";
  const close = () => { setQuestion(null); };
  const enable = () => attempt(async () => {
    await change("PUT", at`users/${name}`, { disabled: false });
    return `Enabled user ${name}.`;
  });
  if (!user) return <Page title={name}><Pending problem={problem} /></Page>;
  return (
    <Page title={name} about={<span class="hint">User</span>}>
      {problem && <Pending problem={problem} />}
      {user.source !== "stored" && (
        <p class="callout">
          This user is read-only, because the configuration file or <code>COURANT_ADMIN_USER</code>
          {" "}defines it. Change it there.
        </p>
      )}
      {mayChange && (
        <div class="buttons start">
          <button onClick={() => { setQuestion("edit"); }}>Edit</button>
          {user.disabled
            ? <button onClick={enable}>Enable</button>
            : <button onClick={() => { setQuestion("disable"); }}>Disable</button>}
          <button onClick={() => { setQuestion("delete"); }}>Delete</button>
        </div>
      )}
      <Card title="Details"
        side={<a href={link(["connections"], { search: name })}>Show connections</a>}>
        <dl class="pairs">
          <div><dt>Source</dt><dd>{sourceName(user.source)}</dd></div>
          <div><dt>State</dt><dd><State of={user} /></dd></div>
          <div><dt>Roles</dt><dd><RoleLinks of={user} /></dd></div>
          <div><dt>Password</dt><dd>{user.has_password ? "Set" : "None"}</dd></div>
        </dl>
      </Card>
      <Tokens user={user} mayChange={mayChange} />
      {question === "edit" && <UserDialog user={user} close={close} />}
      {question === "disable" && <Disable user={user} close={close} />}
      {question === "delete" && <Delete user={user} close={close} />}
    </Page>
  );
}

export function State({ of }: { of: User }): JSX.Element {
  return of.disabled ? <Tag isBad>Disabled</Tag> : <>Enabled</>;
}

export function RoleLinks({ of }: { of: User }): JSX.Element {
  if (of.roles.length === 0) return <span class="zero">No roles</span>;
  return (
    <>
      {of.roles.map((role, index) => (
        <Fragment key={role}>
          {index > 0 && ", "}
          <a href={link(["users"], { show: "roles", search: role })}>{role}</a>
        </Fragment>
      ))}
    </>
  );
}

interface QuestionProps {
  user: User;
  close: () => void;
}

function Disable({ user, close }: QuestionProps): JSX.Element {
  const { name } = user;
  const act = async () => {
    await change("PUT", at`users/${name}`, { disabled: true });
    notify(`Disabled user ${name}.`);
  };
  return (
    <Dialog title={`Disable user ${name}?`} verb="Disable the user" isDangerous act={act}
      close={close}>
      <p>
        The user's connections are closed, and the user cannot log in. The password, tokens and
        roles are kept, so you can enable the user again.
      </p>
      <Owned by={user} />
      <OwnUser name={name}>Only another administrator can enable it again.</OwnUser>
    </Dialog>
  );
}

function Delete({ user, close }: QuestionProps): JSX.Element {
  const { name, tokens } = user;
  const act = async () => {
    // A refresh would request the user that no longer exists.
    await request("DELETE", at`users/${name}`);
    notify(`Deleted user ${name}.`);
    location.hash = link(["users"]);
  };
  return (
    <Dialog title={`Delete user ${name}?`} verb="Delete the user" isDangerous act={act}
      close={close}>
      <p>
        The user's connections are closed
        {tokens.length > 0 && `, and ${plural(tokens.length, "token")} will be lost`}.
        This cannot be undone.
      </p>
      <Owned by={user} />
      <OwnUser name={name}>You will be logged out.</OwnUser>
    </Dialog>
  );
}
