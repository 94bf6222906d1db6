/** The lists of users and roles. The broker never sends their credentials. */
import type { ComponentChildren, JSX } from "preact";
import { useContext, useState } from "preact/hooks";
import type { User } from "../types.ts";
import { justBefore, sourceName, useAccounts, type Accounts } from "../accounts.ts";
import { Command, Empty, Page, Pending, Search, Table } from "../components.tsx";
import { link, setQuery, type Route } from "../route.ts";
import { CurrentUser, useIsAdmin } from "../user.ts";
import { RoleDialog, RoleTable } from "./roles.tsx";
import { isExpired } from "./tokens.tsx";
import { UserDialog } from "./user-dialog.tsx";
import { RoleLinks, State } from "./user.tsx";

const COUNT = 50;

const TABS = [{ name: "Users", show: "" }, { name: "Roles", show: "roles" }];

export function UsersPage({ route }: { route: Route }): JSX.Element {
  const showsRoles = route.query.get("show") === "roles";
  const search = route.query.get("search") ?? "";
  const [isAdding, setAdding] = useState(false);
  const add = () => { setAdding(true); };
  const close = () => { setAdding(false); };
  return (
    <Page title="Users">
      <nav class="tabs" aria-label="Users and roles">
        {TABS.map(({ name, show }) => (
          <a key={name} href={link(["users"], { show })}
            aria-current={showsRoles === (show === "roles") ? "page" : undefined}>
            {name}
          </a>
        ))}
      </nav>
      {showsRoles ? (
        <List key="role" type="role" search={search} add={add}>
          {(roles) => <RoleTable roles={roles} />}
        </List>
      ) : (
        <List key="user" type="user" search={search} add={add}>
          {(users) => <UserTable users={users} />}
        </List>
      )}
      {isAdding && (showsRoles
        ? <RoleDialog role={null} close={close} created={(search) => { setQuery({ search }); }} />
        : <UserDialog user={null} close={close} />)}
    </Page>
  );
}

interface ListProps<T extends keyof Accounts> {
  type: T;
  /** The name at which the first page starts. */
  search: string;
  add: () => void;
  children: (items: Accounts[T][]) => ComponentChildren;
}

function List<T extends keyof Accounts>(props: ListProps<T>): JSX.Element {
  const { type, search } = props;
  const isAdmin = useIsAdmin();
  // Changing the name returns to the first page.
  const [turned, setTurned] = useState<{ search: string; pages: string[] }>({ search, pages: [] });
  const pages = turned.search === search ? turned.pages : [];
  const turnTo = (pages: string[]) => { setTurned({ search, pages }); };
  const after = pages.at(-1) ?? justBefore(search);
  const { data, problem } = useAccounts(type, after, COUNT);
  const next = data?.next;
  return (
    <>
      <div class="tools">
        <Search label={`Jump to a ${type}`} value={search} />
        <span class="hint" role="status">
          {search && `The list starts at “${search}”. Names are case-sensitive.`}
        </span>
        {isAdmin && <button class="primary end" onClick={props.add}>New {type}</button>}
      </div>
      {(problem ?? !data) && <Pending problem={problem} />}
      {data?.items.length === 0 &&
        (after === null ? <NoUsers /> : <Empty>There are no more {type}s.</Empty>)}
      {data && data.items.length > 0 && props.children(data.items)}
      {(pages.length > 0 || next) && (
        <div class="pages">
          <button disabled={pages.length === 0} onClick={() => { turnTo(pages.slice(0, -1)); }}>
            Previous
          </button>
          <button disabled={!next || next === after}
            onClick={() => { if (next) turnTo([...pages, next]); }}>
            Next
          </button>
        </div>
      )}
    </>
  );
}

function NoUsers(): JSX.Element {
  if (useContext(CurrentUser).login) {
    return <Empty>There are no local users. The users of identity providers are not listed.</Empty>;
  }
  return (
    <Empty action={<Command text="courant user hash" />}>
      There are no users, so local clients connect without credentials and have all permissions. To
      manage users here, restart the broker with <code>COURANT_ADMIN_USER</code> and{" "}
      <code>COURANT_ADMIN_PASSWORD</code> set, or add a user with the role admin to the
      configuration file. This command hashes a password for that file:
    </Empty>
  );
}

function UserTable({ users }: { users: User[] }): JSX.Element {
  const head = (
    <>
      <th>User</th>
      <th class="wide">Source</th>
      <th>State</th>
      <th>Roles</th>
      <th class="number wide">Tokens</th>
    </>
  );
  return (
    <Table label="Users" head={head}>
      {users.map((user) => {
        const expired = user.tokens.filter(isExpired).length;
        return (
          <tr key={user.name}>
            <th scope="row"><a href={link(["users", user.name])}>{user.name}</a></th>
            <td class="wide">{sourceName(user.source)}</td>
            <td><State of={user} /></td>
            <td class="breakable"><RoleLinks of={user} /></td>
            <td class="number wide">
              {user.tokens.length}
              {expired > 0 && <span class="hint under">{expired} expired</span>}
            </td>
          </tr>
        );
      })}
    </Table>
  );
}
