/** The login form, which appears if the broker has users. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { request, logIn, logOut, reason } from "./api.ts";
import { Field, Problem } from "./components.tsx";
import { sentence } from "./format.ts";

interface LoginProps {
  /** The path below /v1 with which the credentials are checked. */
  check: string;
  then: () => Promise<void> | void;
}

export function Login({ check, then }: LoginProps): JSX.Element {
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const [problem, setProblem] = useState("");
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
      </form>
    </main>
  );
}
