// The list of those who can read an encrypted conversation, and their verification by safety number.

import type { Member } from "@hearth/client/mls";
import { useState } from "preact/hooks";
import { me, tabs } from "../../connection/session.ts";
import type { Conversation } from "../../model/conversation.ts";
import { isEncryptedDirect, loadEncryption } from "../../model/encryption.ts";
import { needsSetUp } from "../../model/keys.ts";
import { explain } from "../../model/notices.ts";
import { nameOf } from "../../model/people.ts";
import { te } from "../../text/encryption.ts";
import { isolate, t } from "../../text/language.ts";
import { deviceName } from "../account/devices.tsx";
import { Avatar } from "../controls/avatar.tsx";
import { close, confirm, Dialog, show } from "../controls/dialog.tsx";
import { Form } from "../controls/form.tsx";
import { Icon } from "../controls/icon.tsx";
import { Name } from "../controls/name.tsx";
import { Code } from "./code.tsx";
import { EncryptionSettings, SetUpNotice } from "./settings.tsx";

const SHOWN_MAX = 12;

export function hasChanged({ trust }: Member): boolean {
  return trust === "changed" || trust === "needs_confirmation";
}

export function DeviceList({ conversation }: { conversation: Conversation }) {
  const { id, recipients, canModerate } = conversation;
  const [limit, setLimit] = useState(SHOWN_MAX);
  if (needsSetUp()) return <SetUpNotice />;
  const urgency = (member: Member) => Number(hasChanged(member) || member.rejected.length > 0);
  const members = (recipients?.members.value ?? []).toSorted((a, b) => urgency(b) - urgency(a));
  const reset = async () =>
    (await loadEncryption()).reset(id).catch(explain({ rate_limited: te.tooOften }));
  return (
    <section>
      <h3>{t.e2ee.title}</h3>
      <p class="hint">{te.explanation}</p>
      <ul aria-label={te.devices}>
        {members.slice(0, limit).map((member) => (
          <Recipient key={member.user} member={member} />
        ))}
      </ul>
      {members.length > limit && (
        <button type="button" class="item" onClick={() => setLimit(2 * limit)}>
          {t.showMore}
        </button>
      )}
      {(canModerate.value || isEncryptedDirect(id)) && (
        <button
          type="button"
          class="setting"
          onClick={() => confirm(te.reset, te.resetWarning, reset)}
        >
          {te.reset}
          <Icon name="retry" />
        </button>
      )}
    </section>
  );
}

function Recipient({ member }: { member: Member }) {
  const { user, isMember, devices, rejected, trust } = member;
  const facts = [
    !isMember ? te.notAMember : devices.length > 0 ? te.deviceCount(devices.length) : te.noDevice,
    isMember && user !== me && te.trust[trust],
    rejected.length > 0 && te.rejected,
  ];
  const open = () => show(user === me ? <EncryptionSettings /> : <Verify member={member} />);
  return (
    <li>
      <button type="button" class="item" onClick={open}>
        <Avatar user={user} />
        <span class="lines">
          <Name user={user} />
          <span class="hint">{facts.filter(Boolean).join(" · ")}</span>
        </span>
        {user !== me && trust !== "unverified" && (
          <Icon name={trust === "verified" ? "check" : "info"} />
        )}
      </button>
    </li>
  );
}

/** Applies a decision to the number that was on display, and fails if that is no longer current. */
export async function decide(decision: "verify" | "confirm", member: Member): Promise<void> {
  const isCurrent = await (await loadEncryption())[decision](member.user, member.safetyNumber);
  tabs.post({ kind: "encryption" });
  if (!isCurrent) throw new Error(te.numberChanged);
}

export function Verify({ member }: { member: Member }) {
  const title = te.verify(isolate(nameOf(member.user)));
  if (!member.safetyNumber) return <Dialog title={title}>{te.noNumber}</Dialog>;
  return (
    <Dialog title={title}>
      <Form action={te.markVerified} onSubmit={() => decide("verify", member).then(close)}>
        {hasChanged(member) && <p class="note alarm">{te.changedHint}</p>}
        <p>{te.compare}</p>
        <Code code={member.safetyNumber} />
        <section>
          <h3>{te.devices}</h3>
          <ul>
            {member.devices.map((device) => (
              <li key={device} class="setting">
                <bdi class="clip" title={device}>
                  {deviceName(device)}
                </bdi>
              </li>
            ))}
          </ul>
        </section>
      </Form>
    </Dialog>
  );
}
