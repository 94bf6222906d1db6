/** Users and their roles. Secrets are nowhere in it. */
import type { JSX } from "preact";
import type { Page as PageOf, User } from "../answers.ts";
import { useLive } from "../live.ts";
import { Empty, Page, Pending, Table } from "../parts.tsx";

export function UsersPage(): JSX.Element {
  const { data, problem } = useLive<PageOf<User>>("users", 10_000);
  if (!data) return <Page title="Users"><Pending problem={problem} /></Page>;
  const head = (
    <>
      <th>User</th>
      <th>Roles</th>
      <th class="number">Connections</th>
    </>
  );
  return (
    <Page title="Users">
      {data.items.length === 0 ? (
        <Empty command="courant user hash" isOffline>
          There are no users: everybody on this machine may do everything, and nobody else may
          connect. Users are written in the configuration; this makes the hash of a password for it:
        </Empty>
      ) : (
        <Table label="Users" head={head}>
          {data.items.map((user) => (
            <tr key={user.name}>
              <th scope="row">{user.name}</th>
              <td>{user.roles.join(", ") || "none: may do nothing"}</td>
              <td class="number">{user.sessions}</td>
            </tr>
          ))}
        </Table>
      )}
    </Page>
  );
}
