// A form for a request that needs the admin token but no dry run.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { adminToken, formValues, unlock } from "./session.ts";

interface Props {
  label: string;
  action: (values: Record<string, string>) => Promise<void>;
  children?: ComponentChildren;
}

export function AdminForm({ label, action, children }: Props) {
  const [error, setError] = useState<Error>();
  const [isBusy, setBusy] = useState(false);

  async function submit({ token, ...values }: Record<string, string>) {
    if (isBusy) return;
    if (token) unlock(token);
    setError(undefined);
    setBusy(true);
    await action(values).catch(setError);
    setBusy(false);
  }
  return (
    <>
      <form class="inline" onSubmit={(event) => submit(formValues(event))}>
        {children}
        {!adminToken.value && (
          <label>
            Admin token{" "}
            <input
              name="token"
              type="password"
              placeholder="printed by hearth console"
              size={24}
              autocomplete="off"
              required
            />
          </label>
        )}
        <button type="submit" class="primary" aria-disabled={isBusy}>
          {label}
        </button>
      </form>
      {error && (
        <p class="notice" role="alert">
          {error.message}
        </p>
      )}
    </>
  );
}
