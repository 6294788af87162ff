// The devices that can read an encrypted conversation: the warnings above the composer, the list in
// the details, and the verification of one person's devices by safety number.

import type { Member } from "@hearth/client/mls";
import { useEffect, useState } from "preact/hooks";
import { deviceId, me, online } from "../../connection/session.ts";
import type { Conversation } from "../../model/conversation.ts";
import { devicesVersion, loadEncryption } from "../../model/encryption.ts";
import { toastOnError } from "../../model/notices.ts";
import { ERASED, nameOf } from "../../model/people.ts";
import { inBackground } from "../../model/schedule.ts";
import { isolate, t } from "../../text/language.ts";
import { Avatar } from "../controls/avatar.tsx";
import { close, Dialog, show } from "../controls/dialog.tsx";
import { Form } from "../controls/form.tsx";
import { Icon } from "../controls/icon.tsx";
import { Name } from "../controls/name.tsx";
import "./encryption.css";

const WARNINGS_MAX = 2;
const SHOWN_MAX = 12;

/** Returns no members until this device has joined the group. */
function useMembers(id: string): Member[] {
  const [members, setMembers] = useState<Member[]>([]);
  useEffect(() => {
    inBackground(loadEncryption().then(async (it) => setMembers(await it.members(id))));
  }, [id, devicesVersion.value]);
  return members;
}

export function DeviceWarnings({ conversation }: { conversation: Conversation }) {
  const { id } = conversation;
  const members = useMembers(id);
  const [problem, setProblem] = useState<"waiting" | "unavailable">();
  const [isSynced, setSynced] = useState(false);
  useEffect(() => {
    loadEncryption()
      .then((it) => it.sync(id))
      .then(
        () => setProblem(undefined),
        (error) => setProblem(error.name === "HearthError" ? "waiting" : "unavailable"),
      )
      .finally(() => {
        setSynced(true);
        devicesVersion.value++;
      });
  }, [id, online.value]);
  const absent = (conversation.group.value?.members ?? []).filter(
    ({ user_id }) => user_id !== ERASED && !members.some(({ user }) => user === user_id),
  );
  const [first] = isSynced && members.length > 0 ? absent : [];
  const changed = members.filter(({ trust }) => trust === "changed").slice(0, WARNINGS_MAX);
  const dismiss = async (user: string) => {
    await (await loadEncryption()).acknowledge(user);
    devicesVersion.value++;
  };
  return (
    <div class="device-warnings" aria-live="polite">
      {problem === "unavailable" && <p class="note">{t.e2ee.unavailable}</p>}
      {problem === "waiting" && members.length === 0 && <p class="note">{t.e2ee.joining}</p>}
      {first && (
        <p class="note">
          {absent.length > 1 ? t.e2ee.someAbsent : t.e2ee.absent(isolate(nameOf(first.user_id)))}
        </p>
      )}
      {changed.map(({ user }) => (
        <p key={user} class="note changed">
          {user === me ? t.e2ee.ownChanged : t.e2ee.changed(isolate(nameOf(user)))}
          <button type="button" class="chip accent" onClick={() => showVerify(id, user)}>
            {t.e2ee.review}
          </button>
          <button type="button" class="chip" onClick={() => toastOnError(dismiss(user))}>
            {t.e2ee.dismiss}
          </button>
        </p>
      ))}
    </div>
  );
}

export function DeviceList({ id }: { id: string }) {
  const [limit, setLimit] = useState(SHOWN_MAX);
  const isChanged = ({ trust }: Member) => Number(trust === "changed");
  const members = useMembers(id).toSorted((a, b) => isChanged(b) - isChanged(a));
  return (
    <section>
      <h3>{t.e2ee.title}</h3>
      <p class="hint">{t.e2ee.explanation}</p>
      <ul aria-label={t.e2ee.devices}>
        {members.slice(0, limit).map(({ user, devices, trust }) => (
          <li key={user}>
            <button type="button" class="item" onClick={() => showVerify(id, user)}>
              <Avatar user={user} />
              <span class="lines">
                <Name user={user} />
                <span class="hint">
                  {t.e2ee.deviceCount(devices.length)}
                  {(user !== me || trust !== "unverified") && ` · ${t.e2ee.trust[trust]}`}
                </span>
              </span>
              {trust !== "unverified" && <Icon name={trust === "verified" ? "check" : "info"} />}
            </button>
          </li>
        ))}
      </ul>
      {members.length > limit && (
        <button type="button" class="item" onClick={() => setLimit(2 * limit)}>
          {t.showMore}
        </button>
      )}
    </section>
  );
}

function showVerify(id: string, user: string): void {
  show(<Verify id={id} user={user} />);
}

function Verify({ id, user }: { id: string; user: string }) {
  const current = useMembers(id).find((it) => it.user === user);
  // The number on display never changes, so that the user confirms the one that they compared.
  const [member, setMember] = useState(current);
  if (current && !member) setMember(current);
  const confirm = async () => {
    const isVerified = await (await loadEncryption()).verify(id, user, member?.safetyNumber ?? "");
    devicesVersion.value++;
    if (!isVerified) throw new Error(t.e2ee.numberChanged);
    close();
  };
  return (
    <Dialog title={user === me ? t.e2ee.ownDevices : t.e2ee.verify(isolate(nameOf(user)))}>
      {member ? (
        <Form action={t.e2ee.markVerified} onSubmit={confirm}>
          <p>{user === me ? t.e2ee.compareOwn : t.e2ee.compare}</p>
          <p class="safety-number" dir="ltr">
            {member.safetyNumber.split(" ").map((group, index) => (
              <span key={index}>{group} </span>
            ))}
          </p>
          <section>
            <h3>{t.e2ee.devices}</h3>
            <ul>
              {member.devices.map(({ device, isNew }) => (
                <li key={device} class="setting">
                  <bdi class="clip">{device}</bdi>
                  {user === me && device === deviceId() && <span class="hint">{t.thisDevice}</span>}
                  {isNew && <span class="tag">{t.e2ee.newDevice}</span>}
                </li>
              ))}
            </ul>
          </section>
        </Form>
      ) : (
        <p class="hint">{t.loading}</p>
      )}
    </Dialog>
  );
}
