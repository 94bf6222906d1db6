/** The tokens of a user, and the dialogs that create and revoke them. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { NewToken, Token, User } from "../types.ts";
import { ApiError, at, change } from "../api.ts";
import { Card, Command, Empty, Field, Table, Tag } from "../components.tsx";
import { Dialog, notify } from "../dialog.tsx";
import { moment } from "../format.ts";
import { paddingWarning } from "../names.ts";
import { read } from "../settings.ts";

export function isExpired({ expires }: Token): boolean {
  return (expires ?? Infinity) <= Date.now();
}

export function Tokens({ user, mayChange }: { user: User; mayChange: boolean }): JSX.Element {
  const [isAdding, setAdding] = useState(false);
  const [created, setCreated] = useState<Token | null>(null);
  const [revoked, setRevoked] = useState<string | null>(null);
  const head = (
    <>
      <th>Name</th>
      <th>Expires</th>
      {mayChange && <th><span class="unseen">Actions</span></th>}
    </>
  );
  const add = <button class="primary" onClick={() => { setAdding(true); }}>New token</button>;
  return (
    <>
      <Card title="Tokens" side={mayChange && add}>
        <p class="hint">
          A token works as the user's password on every protocol.
          {mayChange && " To rotate one without downtime, create a new token, switch the clients " +
            "to it, and then revoke the old one."}
        </p>
        {user.tokens.length === 0 ? <Empty>This user has no tokens.</Empty> : (
          <Table label="List of tokens" head={head}>
            {user.tokens.map((token) => (
              <tr key={token.name}>
                <th scope="row">{token.name}</th>
                <td>
                  {token.expires ? moment(token.expires) : "Never"}
                  {isExpired(token) && <Tag isBad>Expired</Tag>}
                </td>
                {mayChange && (
                  <td class="number">
                    <button class="quiet small" aria-label={`Revoke ${token.name}`}
                      onClick={() => { setRevoked(token.name); }}>
                      Revoke
                    </button>
                  </td>
                )}
              </tr>
            ))}
          </Table>
        )}
      </Card>
      {isAdding && (
        <Create user={user.name} created={setCreated} close={() => { setAdding(false); }} />
      )}
      {created && !isAdding && (
        <Created user={user.name} token={created} close={() => { setCreated(null); }} />
      )}
      {revoked !== null && (
        <Revoke user={user.name} name={revoked} close={() => { setRevoked(null); }} />
      )}
    </>
  );
}

interface TokenProps {
  user: string;
  close: () => void;
}

function Create(props: TokenProps & { created: (token: Token) => void }): JSX.Element {
  const [name, setName] = useState("");
  const [lifetime, setLifetime] = useState("");
  const act = async () => {
    const ms = read("time", lifetime, "Expires after") as number | null;
    if (ms === 0) {
      throw new ApiError(0, "Expires after: the time must be more than 0. Leave it empty for a " +
        "token that never expires.");
    }
    const body: NewToken = { name, expires_in_ms: ms };
    props.created(await change<Token>("POST", at`users/${props.user}/tokens`, body));
  };
  return (
    <Dialog title={`New token for ${props.user}`} verb="Create the token" act={act}
      close={props.close}>
      <Field label="Name" hint={paddingWarning(name) || "A label such as main or laptop"}>
        <input required autocomplete="off" spellcheck={false} value={name}
          onInput={(event) => { setName(event.currentTarget.value); }} />
      </Field>
      <Field label="Expires after" hint="A time such as 90 d or 12 h">
        <input placeholder="never" autocomplete="off" value={lifetime}
          onInput={(event) => { setLifetime(event.currentTarget.value); }} />
      </Field>
    </Dialog>
  );
}

/** Shows a new token. The broker returns it only once, and the page does not keep it. */
function Created({ user, token, close }: TokenProps & { token: Token }): JSX.Element {
  return (
    <Dialog title={`Token ${token.name} of ${user}`} verb="Done" isWide isNotice
      act={() => Promise.resolve()} close={close}>
      <p>Copy this token now, because it is not shown again.</p>
      <p><Command text={token.token ?? ""} name="the token" /></p>
      <p>Clients send it as this user's password, or as a bearer token.</p>
    </Dialog>
  );
}

function Revoke({ user, name, close }: TokenProps & { name: string }): JSX.Element {
  const act = async () => {
    await change("DELETE", at`users/${user}/tokens/${name}`);
    notify(`Revoked token ${name}.`);
  };
  return (
    <Dialog title={`Revoke token ${name}?`} verb="Revoke the token" isDangerous act={act}
      close={close}>
      <p>
        The connections that use this token are closed, and it cannot be used again. The user's
        other connections stay open.
      </p>
    </Dialog>
  );
}
