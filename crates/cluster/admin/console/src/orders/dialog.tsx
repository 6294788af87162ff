// The dialog for an admin command. Its steps are: enter the admin token, review a dry run, confirm
// with the target's name and a reason, and view the outcome.

import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { commands } from "../mesh/live.ts";
import type { Command, Draft, Plan } from "../mesh/types.ts";
import { Badge } from "../parts/basics.tsx";
import { KINDS, title } from "./kinds.ts";
import { DryRun } from "./plan.tsx";
import { adminToken, dryRun, formValues, setDraft, submitCommand, unlock } from "./session.ts";

const focus = (element: HTMLElement | null) => queueMicrotask(() => element?.focus());

export function CommandDialog({ draft }: { draft: Draft }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const { plan, command, error, confirm } = useCommand(draft);
  useEffect(() => dialog.current?.showModal(), []);
  useEffect(() => {
    if (command?.state === "done") dialog.current?.close();
  }, [command?.state]);

  function step() {
    if (command) return <Outcome command={command} />;
    if (!adminToken.value) return <Unlock />;
    if (plan) return <Confirm draft={draft} plan={plan} confirm={confirm} />;
    return <Buttons>{!error && <span class="soft">Dry run…</span>}</Buttons>;
  }
  return (
    <dialog class="dialog" ref={dialog} aria-labelledby="order" onClose={() => setDraft()}>
      <h2 id="order">{title(draft)}</h2>
      <p class="soft">{KINDS[draft.kind].effect}</p>
      {error && (
        <p class="notice" role="alert">
          {error}
        </p>
      )}
      {step()}
    </dialog>
  );
}

/**
 * Requests the dry run as soon as the admin token is available, and tracks the command once it is
 * submitted.
 */
function useCommand(draft: Draft) {
  const [plan, setPlan] = useState<Plan>();
  const [submitted, setSubmitted] = useState<Command>();
  const [error, setError] = useState<Error>();
  const isUnlocked = adminToken.value !== "";
  useEffect(() => {
    setPlan(undefined);
    if (!isUnlocked) return;
    setError(undefined);
    dryRun(draft).then(setPlan, setError);
  }, [draft, isUnlocked]);
  const command = commands.value.find(({ id }) => id === submitted?.id) ?? submitted;
  const confirm = (reason: string, acceptLoss: boolean) => {
    setError(undefined);
    return submitCommand(draft, reason, acceptLoss).then(setSubmitted, setError);
  };
  return { plan, command, confirm, error: command?.result?.message ?? error?.message };
}

function Unlock() {
  return (
    <form onSubmit={(event) => unlock(formValues(event).token ?? "")}>
      <label>
        Admin token <input ref={focus} name="token" type="password" autocomplete="off" required />
      </label>
      <p class="soft">
        <code>hearth console</code> prints the token. This page clears it 15 minutes after the last
        command.
      </p>
      <Buttons>
        <button type="submit" class="primary">
          Dry run
        </button>
      </Buttons>
    </form>
  );
}

interface ConfirmProps {
  draft: Draft;
  plan: Plan;
  confirm: (reason: string, acceptLoss: boolean) => Promise<void>;
}

function Confirm({ draft, plan, confirm }: ConfirmProps) {
  const [{ name, reason = "", loss }, setValues] = useState<Record<string, string>>({});
  const [isSending, setSending] = useState(false);
  const targetName = draft.region ?? draft.node ?? draft.to;
  const mayLoseData = plan.failover?.planned === false;
  const isComplete = name === targetName && reason !== "" && (!mayLoseData || Boolean(loss));
  const { verb, isDestructive } = KINDS[draft.kind];

  async function submit(event: Event) {
    event.preventDefault();
    setSending(true);
    await confirm(reason, Boolean(loss));
    setSending(false);
  }
  return (
    <form onInput={(event) => setValues(formValues(event))} onSubmit={submit}>
      <DryRun draft={draft} plan={plan} />
      <label>
        <span>
          Type <b>{targetName}</b> to confirm
        </span>
        <input ref={focus} name="name" autocomplete="off" autocapitalize="off" spellcheck={false} />
      </label>
      <label>
        Reason, for the audit log <input name="reason" maxLength={200} />
      </label>
      {mayLoseData && (
        <label class="row">
          <input type="checkbox" name="loss" /> I accept that acknowledged messages may be missing
        </label>
      )}
      <Buttons>
        <button
          type="submit"
          class={isDestructive ? "primary harsh" : "primary"}
          disabled={!isComplete || isSending}
        >
          {verb}
        </button>
      </Buttons>
    </form>
  );
}

function Outcome({ command }: { command: Command }) {
  return (
    <>
      <p ref={focus} tabIndex={-1}>
        <Badge state={command.state} />{" "}
        {command.state === "running" && "The command continues if you close this dialog."}
      </p>
      <Buttons closeLabel="Close" />
    </>
  );
}

function Buttons({
  closeLabel = "Cancel",
  children,
}: {
  closeLabel?: string;
  children?: ComponentChildren;
}) {
  return (
    <footer class="row">
      <button type="button" onClick={(event) => event.currentTarget.closest("dialog")?.close()}>
        {closeLabel}
      </button>
      {children}
    </footer>
  );
}
