// The dialog for an admin command. Its steps are: enter the secret, review a dry run, confirm with
// the target's name and a reason, and view the outcome.

import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { orders } from "../mesh/live.ts";
import type { Draft, Order, Plan } from "../mesh/types.ts";
import { Badge } from "../parts/basics.tsx";
import { KINDS, title } from "./kinds.ts";
import { DryRun } from "./plan.tsx";
import { dryRun, fields, give, propose, secret, unlock } from "./session.ts";

const focus = (element: HTMLElement | null) => queueMicrotask(() => element?.focus());

export function OrderDialog({ draft }: { draft: Draft }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const { plan, order, error, confirm } = useOrder(draft);
  useEffect(() => dialog.current?.showModal(), []);
  useEffect(() => {
    if (order?.state === "done") dialog.current?.close();
  }, [order?.state]);

  function step() {
    if (order) return <Outcome order={order} />;
    if (!secret.value) return <Unlock />;
    if (plan) return <Confirm draft={draft} plan={plan} confirm={confirm} />;
    return <Buttons>{!error && <span class="soft">Dry run…</span>}</Buttons>;
  }
  return (
    <dialog class="dialog" ref={dialog} aria-labelledby="order" onClose={() => propose()}>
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
 * Requests the dry run as soon as the secret is available, and tracks the command once it is
 * submitted.
 */
function useOrder(draft: Draft) {
  const [plan, setPlan] = useState<Plan>();
  const [given, setGiven] = useState<Order>();
  const [error, setError] = useState<Error>();
  const isUnlocked = secret.value !== "";
  useEffect(() => {
    setPlan(undefined);
    if (!isUnlocked) return;
    setError(undefined);
    dryRun(draft).then(setPlan, setError);
  }, [draft, isUnlocked]);
  const order = orders.value.find(({ id }) => id === given?.id) ?? given;
  const confirm = (reason: string, acceptLoss: boolean) => {
    setError(undefined);
    return give(draft, reason, acceptLoss).then(setGiven, setError);
  };
  return { plan, order, confirm, error: order?.result?.message ?? error?.message };
}

function Unlock() {
  return (
    <form onSubmit={(event) => unlock(fields(event).secret ?? "")}>
      <label>
        Secret <input ref={focus} name="secret" type="password" autocomplete="off" required />
      </label>
      <p class="soft">
        <code>hearth console</code> prints it. This page forgets it after 15 minutes without an
        order.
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
  const [{ name, reason = "", loss }, setTyped] = useState<Record<string, string>>({});
  const [isSending, setSending] = useState(false);
  const wanted = draft.region ?? draft.node ?? draft.to;
  const wouldLose = plan.failover?.planned === false;
  const isComplete = name === wanted && reason !== "" && (!wouldLose || Boolean(loss));
  const { verb, isHarsh } = KINDS[draft.kind];

  async function submit(event: Event) {
    event.preventDefault();
    setSending(true);
    await confirm(reason, Boolean(loss));
    setSending(false);
  }
  return (
    <form onInput={(event) => setTyped(fields(event))} onSubmit={submit}>
      <DryRun draft={draft} plan={plan} />
      <label>
        <span>
          Type <b>{wanted}</b> to confirm
        </span>
        <input ref={focus} name="name" autocomplete="off" autocapitalize="off" spellcheck={false} />
      </label>
      <label>
        Reason, for the audit line <input name="reason" maxLength={200} />
      </label>
      {wouldLose && (
        <label class="row">
          <input type="checkbox" name="loss" /> I accept that acknowledged messages may be missing
        </label>
      )}
      <Buttons>
        <button
          type="submit"
          class={isHarsh ? "primary harsh" : "primary"}
          disabled={!isComplete || isSending}
        >
          {verb}
        </button>
      </Buttons>
    </form>
  );
}

function Outcome({ order }: { order: Order }) {
  return (
    <>
      <p ref={focus} tabIndex={-1}>
        <Badge state={order.state} /> {order.state === "running" && "It goes on if you close this."}
      </p>
      <Buttons leave="Close" />
    </>
  );
}

function Buttons({ leave = "Cancel", children }: { leave?: string; children?: ComponentChildren }) {
  return (
    <footer class="row">
      <button type="button" onClick={(event) => event.currentTarget.closest("dialog")?.close()}>
        {leave}
      </button>
      {children}
    </footer>
  );
}
