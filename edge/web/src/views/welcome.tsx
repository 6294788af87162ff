// The views shown when no conversation is open. After a dev login, they link to a second window in
// another region.

import { account, http, me } from "../connection/session.ts";
import { isEmbedded } from "../embed/host.ts";
import { isDevLogin } from "../identity/account.ts";
import { config } from "../identity/config.ts";
import { toastOnError } from "../model/notices.ts";
import { activeCount, hasDirectory, nameOf } from "../model/people.ts";
import { may, mayCreate } from "../model/rights.ts";
import { isAdmin } from "../model/roles.ts";
import { paths } from "../route.ts";
import { isolate, t } from "../text/language.ts";
import { useFetch } from "./controls/answer.tsx";
import { show } from "./controls/dialog.tsx";
import { Form } from "./controls/form.tsx";
import { Icon } from "./controls/icon.tsx";
import { NewConversation } from "./dialogs/lazy.tsx";
import { openDirect, openGroup } from "./dialogs/open.ts";
import { Fireplace } from "./fireplace.tsx";

export function Welcome() {
  return (
    <div class="empty">
      <Fireplace />
      <h2>{t.welcome(isolate(nameOf(me)))}</h2>
      <p class="lead">{isEmbedded ? t.embedded.choose : t.welcomeLead}</p>
      <FirstSteps />
    </div>
  );
}

export function FirstSteps() {
  // `hearth up` offers these two names.
  const partner = me === "bob" ? "ann" : "bob";
  return (
    <div class="first-steps">
      <div class="chips">
        {account.username && isAdmin.value && (
          <a class="button primary" href={paths.admin("people")}>
            {t.invitePeople}
          </a>
        )}
        {isDevLogin(account) && may("create_direct") && (
          <button
            type="button"
            class="button primary"
            onClick={() => toastOnError(openDirect(partner))}
          >
            {t.sayHelloTo(partner)}
          </button>
        )}
        {mayCreate() && (
          <button type="button" class="button" onClick={() => show(<NewConversation />)}>
            {t.startConversation}
          </button>
        )}
      </div>
      {hasDirectory.value && (
        <div class="chips wide-only">
          <a class="button" href={paths.list("groups")}>
            <Icon name="compass" />
            {t.findGroups}
          </a>
          <a class="button" href={paths.list("people")}>
            <Icon name="group" />
            {t.findColleagues}
          </a>
        </div>
      )}
      <OtherRegions user={partner} />
    </div>
  );
}

/** Links that sign `user` in at the other edges of a local mesh. */
export function OtherRegions({ user }: { user: string }) {
  const edges = config.value?.edges.filter(({ region }) => region !== config.value?.region) ?? [];
  if (!isDevLogin(account) || edges.length === 0) return null;
  return (
    <div class="other-regions">
      <p class="hint">{t.secondWindow(isolate(user))}</p>
      <div class="chips">
        {edges.map(({ region, url }) => (
          <a
            key={url}
            class="chip"
            href={`${url}/${paths.login(user)}`}
            target="_blank"
            rel="noopener"
          >
            {region}
            <Icon name="external" />
          </a>
        ))}
      </div>
    </div>
  );
}

/**
 * Opening an invite link does not join automatically, because the members would learn who opened
 * it.
 */
export function Invitation({ code }: { code: string }) {
  const { data, status } = useFetch(() => http.get("/v1/invites/{code}", { path: { code } }));
  const join = async () =>
    openGroup(await http.post("/v1/invites/{code}", { path: { code } }), { replace: true });
  return (
    <div class="empty">
      <Fireplace />
      <h2>{t.invited}</h2>
      {data ? (
        <>
          <p class="lead">{t.invitedBy(isolate(nameOf(data.invited_by)), isolate(data.name))}</p>
          <p class="hint">{t.memberCount(activeCount(data))}</p>
          <Form action={t.joinAs(isolate(nameOf(me)))} onSubmit={join} />
        </>
      ) : (
        <div>{status}</div>
      )}
      <a href={paths.home}>{t.back}</a>
    </div>
  );
}
