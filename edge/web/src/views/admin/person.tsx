// The dialog in which an admin manages one person.

import type { AccountEntry, Suspension } from "@hearth/client";
import { useState } from "preact/hooks";
import { http, me } from "../../connection/session.ts";
import { hasFeature } from "../../identity/config.ts";
import { toastOnError } from "../../model/notices.ts";
import { TENANT_ROLES } from "../../model/roles.ts";
import { ta } from "../../text/admin.ts";
import { isolate, t } from "../../text/language.ts";
import { formatDate } from "../../text/time.ts";
import { useFetch } from "../controls/answer.tsx";
import { type Action, close, confirm, Dialog, show } from "../controls/dialog.tsx";
import { Form, Switch } from "../controls/form.tsx";
import { Icon } from "../controls/icon.tsx";
import { Erase, showArchive } from "./erasures.tsx";
import { SecretLink } from "./invitations.tsx";
import { readAccount } from "./names.ts";
import { SuspensionFields } from "./reports.tsx";

interface Props {
  user: string;
  name: string;
  /** Absent for a user of an identity provider. */
  account?: AccountEntry;
  suspension?: Suspension;
  onChange(): unknown;
}

export function Person(listed: Props) {
  const { user, name, suspension } = listed;
  // The list of people loads only the first accounts.
  const { data: account = listed.account } = useFetch(async () =>
    listed.account ? undefined : readAccount(user),
  );
  const props = { ...listed, account };
  return (
    <Dialog title={name}>
      {account && <p class="hint">{ta.signsInAs(isolate(account.username))}</p>}
      {suspension && (
        <p class="error">
          {ta.suspended}: <bdi>{suspension.reason}</bdi> ·{" "}
          {suspension.until_ms ? t.until(formatDate(suspension.until_ms)) : t.noLimit}
        </p>
      )}
      {account && <Roles {...props} />}
      <section class="admin-actions">
        {actionsOn(props).map(({ icon, label, run }) => (
          <button
            key={label}
            type="button"
            class={icon === "trash" ? "item error" : "item"}
            onClick={({ currentTarget }) => run(currentTarget)}
          >
            <Icon name={icon} />
            {label}
          </button>
        ))}
      </section>
    </Dialog>
  );
}

function Roles({ user, account, onChange }: Props) {
  const [chosen, setChosen] = useState(account?.roles ?? []);
  const save = async () => {
    const request = { path: { user }, body: { roles: chosen } };
    await http.patch("/v1/accounts/{user}", request);
    await onChange();
    close();
  };
  return (
    <Form action={ta.saveRoles} onSubmit={save}>
      {TENANT_ROLES.map((role) => (
        <div key={role} class="explained">
          <Switch
            label={ta.roles[role]}
            on={chosen.includes(role)}
            onChange={(on) =>
              setChosen(on ? [...chosen, role] : chosen.filter((it) => it !== role))
            }
          />
          <p class="hint">{ta.roleHints[role]}</p>
        </div>
      ))}
    </Form>
  );
}

function actionsOn(props: Props): Action[] {
  const { user, account, suspension, onChange } = props;
  const name = isolate(props.name);
  const path = { user };
  const reset = async () => {
    const link = await http.post("/v1/accounts/{user}/reset", { path: { user } });
    show(
      <SecretLink
        title={ta.resetPassword}
        hint={ta.resetHint(name, isolate(account?.username ?? ""))}
        {...link}
        url={`${link.url}&username=${encodeURIComponent(account?.username ?? "")}`}
      />,
    );
  };
  const signOut = () =>
    confirm(ta.signOutEverywhere, `${ta.signOutWarning(name)} ${ta.pausesIntegrations}`, () =>
      http.post("/v1/users/{user}/sign-out", { path }),
    );
  const reinstate = () =>
    http.delete("/v1/moderation/suspensions/{user}", { path }).then(onChange).then(close);
  const setDeactivated = (deactivated: boolean) =>
    http.patch("/v1/accounts/{user}", { path, body: { deactivated } }).then(onChange).then(close);
  const deactivate = () =>
    confirm(ta.deactivate, `${ta.deactivateWarning(name)} ${ta.pausesIntegrations}`, () =>
      setDeactivated(true),
    );
  const all: (Action | false | undefined)[] = [
    account &&
      !account.deactivated && {
        icon: "lock",
        label: ta.resetPassword,
        run: () => toastOnError(reset()),
      },
    { icon: "leave", label: ta.signOutEverywhere, run: signOut },
    hasFeature("compliance") && {
      icon: "download",
      label: ta.exportData,
      run: () => showArchive(props.name, { user_id: user }),
    },
    account?.deactivated
      ? { icon: "check", label: ta.reactivate, run: () => toastOnError(setDeactivated(false)) }
      : account && user !== me && { icon: "minus", label: ta.deactivate, run: deactivate },
    suspension && { icon: "check", label: ta.reinstate, run: () => toastOnError(reinstate()) },
    hasFeature("moderation") &&
      !suspension &&
      user !== me && { icon: "block", label: ta.suspend, run: () => show(<Suspend {...props} />) },
    hasFeature("compliance") &&
      user !== me && {
        icon: "trash",
        label: ta.erase,
        run: () => show(<Erase name={props.name} target={{ user_id: user }} />),
      },
  ];
  return all.flatMap((action) => action || []);
}

function Suspend({ user, name, onChange }: Props) {
  const suspend = async ({ reason = "", hours }: Record<string, string>) => {
    const body = { reason, duration_s: Number(hours) * 3_600 || undefined };
    await http.put("/v1/moderation/suspensions/{user}", { path: { user }, body });
    await onChange();
    close();
  };
  return (
    <Dialog title={ta.suspend}>
      <Form action={ta.suspend} onSubmit={suspend}>
        <p>{ta.suspendHint(isolate(name))}</p>
        <SuspensionFields />
      </Form>
    </Dialog>
  );
}
