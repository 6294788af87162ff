// The notes above the composer of an encrypted conversation.

import type { Member } from "@hearth/client/mls";
import { useEffect, useMemo, useState } from "preact/hooks";
import { me, online } from "../../connection/session.ts";
import { inbox } from "../../model/chat.ts";
import type { Conversation } from "../../model/conversation.ts";
import {
  bindDirect,
  devicesVersion,
  dismissNewcomers,
  isEncryptedDirect,
  isLocalFailure,
  loadEncryption,
  type Newcomers,
  newcomers,
  WrongPeerError,
} from "../../model/encryption.ts";
import { keys, needsSetUp } from "../../model/keys.ts";
import { toastOnError } from "../../model/notices.ts";
import { listNames, nameOf } from "../../model/people.ts";
import { te } from "../../text/encryption.ts";
import { isolate, t } from "../../text/language.ts";
import { show } from "../controls/dialog.tsx";
import { BackupReminder } from "./backup.tsx";
import { decide, hasChanged, Verify } from "./devices.tsx";
import { SetUpNotice } from "./settings.tsx";

/** Further changes of identity are shown once these have been dealt with. */
const CHANGES_MAX = 2;

type Preparation = "pending" | "done" | "joining" | "unavailable" | "wrongPeer";

interface Props {
  conversation: Conversation;
  /** A thread repeats the warnings, because it can cover its conversation. */
  inThread: boolean;
}

export function DeviceWarnings({ conversation, inThread }: Props) {
  const { id, recipients } = conversation;
  const preparation = usePreparation(conversation);
  const members = needsSetUp() ? [] : (recipients?.members.value ?? []);
  const hasJoined = members.some(({ user, devices }) => user === me && devices.length > 0);
  const absent = members
    .filter((it) => it.isMember && it.devices.length === 0)
    .map((it) => it.user);
  const blocks = ({ trust }: Member) => Number(trust === "needs_confirmation");
  const changed = members.filter(hasChanged).sort((a, b) => blocks(b) - blocks(a));
  return (
    <div class="device-warnings" aria-live={inThread ? "off" : "polite"}>
      <SetUpNotice />
      {preparation === "wrongPeer" && <p class="note alarm">{t.e2ee.wrongPeer}</p>}
      <NewcomersNote id={id} kind="intruders" />
      {changed.slice(0, CHANGES_MAX).map((member) => (
        <IdentityChange key={member.user} member={member} />
      ))}
      <NewcomersNote id={id} kind="added" />
      {preparation === "unavailable" && <p class="note">{te.unavailable}</p>}
      {preparation === "joining" && !hasJoined && !needsSetUp() && <p class="note">{te.joining}</p>}
      {preparation !== "pending" && hasJoined && absent.length > 0 && (
        <p class="note">{(isEncryptedDirect(id) ? te.absentPeer : te.absent)(listNames(absent))}</p>
      )}
      {!inThread && changed.length === 0 && <BackupReminder />}
    </div>
  );
}

/** Brings the conversation's keys up to date, so that the notes apply to the next message. */
function usePreparation({ id, recipients, group }: Conversation): Preparation {
  const [preparation, setPreparation] = useState<Preparation>("pending");
  const peer = inbox.row(id)?.counterpart;
  useEffect(() => {
    let isCurrent = true;
    const prepare = async (): Promise<Preparation> => {
      if (peer) await bindDirect(id, peer);
      await (await loadEncryption()).sync(id);
      await recipients?.read();
      return "done";
    };
    setPreparation("pending");
    void prepare()
      .catch(describeFailure)
      .then((outcome) => isCurrent && setPreparation(outcome));
    return () => {
      isCurrent = false;
    };
  }, [id, peer, online.value, keys.value?.status, group.value?.member_count]);
  return preparation;
}

function describeFailure(error: Error): Preparation {
  if (error instanceof WrongPeerError) return "wrongPeer";
  return isLocalFailure(error) ? "unavailable" : "joining";
}

function NewcomersNote({ id, kind }: { id: string; kind: Newcomers }) {
  const users = useMemo(() => newcomers(id, kind), [id, devicesVersion.value]);
  if (users.length === 0) return null;
  return (
    <p class={kind === "intruders" ? "note alarm" : "note"}>
      {te[kind](listNames(users))}
      <button type="button" class="chip" onClick={() => dismissNewcomers(id, kind, users)}>
        {te.dismiss}
      </button>
    </p>
  );
}

function IdentityChange({ member }: { member: Member }) {
  const wasVerified = member.trust === "needs_confirmation";
  return (
    <p class="note alarm">
      {(wasVerified ? te.verifiedChanged : te.changed)(isolate(nameOf(member.user)))}
      <span class="chips">
        <button type="button" class="chip accent" onClick={() => show(<Verify member={member} />)}>
          {te.review}
        </button>
        <button type="button" class="chip" onClick={() => toastOnError(decide("confirm", member))}>
          {wasVerified ? te.accept : te.dismiss}
        </button>
      </span>
    </p>
  );
}
