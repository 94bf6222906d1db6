/** The login form, which appears if the broker has users or identity providers. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { request, reason } from "./api.ts";
import { Field, Problem } from "./components.tsx";
import { logIn, logOut } from "./credentials.ts";
import { sentence } from "./format.ts";
import type { Provider } from "./provider.ts";
import { issuerName, startLogin, takeFailure } from "./sso.ts";

interface LoginProps {
  /** The path below /v1 with which the credentials are checked. */
  check: string;
  then: () => Promise<void> | void;
}

export function Login({ check, then }: LoginProps): JSX.Element {
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const [problem, setProblem] = useState(takeFailure);
  const submit = async (event: Event) => {
    event.preventDefault();
    logIn(user, password);
    try {
      await request("GET", check);
      await then();
    } catch (problem) {
      logOut();
      setProblem(sentence(reason(problem)));
    }
  };
  return (
    <main class="alone">
      <form class="card login" onSubmit={submit}>
        <h1><img src="icon.svg" alt="" />Log in to Courant</h1>
        <Field label="Username">
          <input
            autocomplete="username"
            required
            autofocus
            value={user}
            onInput={(event) => { setUser(event.currentTarget.value); }}
          />
        </Field>
        <Field label="Password">
          <input
            type="password"
            autocomplete="current-password"
            required
            value={password}
            onInput={(event) => { setPassword(event.currentTarget.value); }}
          />
        </Field>
        {problem && <Problem text={problem} />}
        <button class="primary">Log in</button>
        <Providers report={setProblem} />
      </form>
    </main>
  );
}

/** A button for each identity provider. */
function Providers({ report }: { report: (problem: string) => void }): JSX.Element | null {
  const [providers, setProviders] = useState<Provider[]>([]);
  const [isBusy, setBusy] = useState(false);
  useEffect(() => {
    // If the broker is unreachable, the password form reports it.
    fetch("providers.json").then((response) => response.ok ? response.json() : [])
      .then(setProviders, () => undefined);
  }, []);
  const start = async (provider: Provider) => {
    report("");
    setBusy(true);
    await startLogin(provider).catch((problem: unknown) => { report(reason(problem)); });
    // The browser's Back button can restore the page in this state.
    setBusy(false);
  };
  if (providers.length === 0) return null;
  return (
    <>
      <p class="hint or">or</p>
      {providers.map((one) => (
        <button key={one.issuer} type="button" disabled={isBusy} onClick={() => start(one)}>
          Log in with {issuerName(one.issuer, providers)}
        </button>
      ))}
    </>
  );
}
