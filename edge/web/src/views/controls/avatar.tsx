// A picture, or an initial on a colour derived from the id, so that all users see the same colour.

import { me } from "../../connection/session.ts";
import { avatarUrl } from "../../model/avatars.ts";
import { chat } from "../../model/chat.ts";
import type { Row } from "../../model/inbox.ts";
import { APP, isBlocked, nameOf, ownPresence, profile } from "../../model/people.ts";
import { t } from "../../text/language.ts";
import { Icon } from "./icon.tsx";

const HUES = [25, 55, 85, 130, 165, 205, 255, 305, 350];

export function hueOf(id: string) {
  const hash = [...id].reduce((sum, letter) => (sum * 31 + letter.charCodeAt(0)) % 65_521, 0);
  return { "--hue": String(HUES[hash % HUES.length]) };
}

export function Avatar({
  user,
  name,
  withPresence,
}: {
  user: string;
  name?: string;
  withPresence?: boolean;
}) {
  const state =
    withPresence && (user === me ? ownPresence() : chat.people.presence(user).value?.state);
  return (
    <span class={user === APP ? "avatar official" : "avatar"} style={hueOf(user)}>
      {user === APP ? <Icon name="shield" /> : <Initial name={name ?? nameOf(user)} />}
      {!name && !isBlocked(user) && <Picture id={profile(user)?.avatar_media_id} />}
      {state && state !== "offline" && (
        <span class={`dot ${state}`} role="img" aria-label={t.presence[state]} />
      )}
    </span>
  );
}

export function ConversationAvatar({
  row,
}: {
  row: Pick<Row, "kind" | "name" | "counterpart" | "avatar_media_id">;
}) {
  if (row.counterpart) return <Avatar user={row.counterpart} withPresence />;
  return <GroupAvatar {...row} />;
}

export function GroupAvatar(row: Partial<Pick<Row, "kind" | "name" | "avatar_media_id">>) {
  return (
    <span class="avatar arch" style={hueOf(row.name ?? "")}>
      {row.kind === "channel" ? <Icon name="channel" /> : <Initial name={row.name ?? ""} />}
      <Picture id={row.avatar_media_id} />
    </span>
  );
}

function Picture({ id }: { id?: string | null }) {
  const url = id && avatarUrl(id);
  return url ? <img src={url} alt="" /> : null;
}

function Initial({ name }: { name: string }) {
  return (
    <span aria-hidden="true">
      {/[\p{L}\p{N}\p{Extended_Pictographic}]/u.exec(name)?.[0].toUpperCase()}
    </span>
  );
}
