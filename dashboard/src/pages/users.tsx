/** Users and their roles. The broker never sends their credentials. */
import type { JSX } from "preact";
import type { Page as PageOf, User } from "../types.ts";
import { useLive } from "../live.ts";
import { Command, Empty, Page, Pending, Table } from "../components.tsx";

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
        <Empty action={<Command text="courant user hash" />}>
          There are no users, so local clients connect without credentials and have all permissions.
          Users are defined in the configuration file. This command hashes a password for it:
        </Empty>
      ) : (
        <Table label="Users" head={head}>
          {data.items.map((user) => (
            <tr key={user.name}>
              <th scope="row">{user.name}</th>
              <td>{user.roles.join(", ") || "No roles"}</td>
              <td class="number">{user.sessions}</td>
            </tr>
          ))}
        </Table>
      )}
    </Page>
  );
}
