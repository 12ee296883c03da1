// Asks for the token of an operator, or says how to get a new link.

import { useState } from "preact/hooks";
import type { Problem } from "../api/client";
import { Field } from "../parts/action";
import { Copyable, Failure, Heading } from "../parts/basics";

/** Without a problem, the user has signed out. */
export function SignIn({ problem, enter }: { problem?: Problem; enter(token: string): Promise<void> }) {
  const [token, setToken] = useState("");
  const [hasTried, setTried] = useState(false);
  // The controller itself only speaks HTTPS.
  const needsLink = location.protocol === "http:";
  async function submit(event: Event) {
    event.preventDefault();
    await enter(token);
    setTried(true);
  }
  return (
    <main class="card sign-in">
      <Heading title={problem ? "Sign in to Muster" : "You are signed out"} />
      {problem && problem.code !== "unauthorized" && <Failure error={problem} />}
      {problem?.code === "unauthorized" && hasTried && (
        <p class="notice bad" role="alert">
          This token is unknown, or was revoked.
        </p>
      )}
      {!needsLink && (
        <form onSubmit={submit}>
          <Field
            label="Token"
            help="An admin creates one with: muster operator add NAME --role ROLE"
            type="password"
            autocomplete="current-password"
            required
            value={token}
            set={setToken}
          />
          <button class="primary">Sign in</button>
        </form>
      )}
      <p class="quiet">{needsLink ? "To sign in again, run:" : "Or sign in from the command line:"}</p>
      <Copyable words={["open"]} />
    </main>
  );
}
