import type { MessagePayload as Message, ReactionEntry } from "@hearth/client";
import { useEffect, useState } from "preact/hooks";
import { http } from "../../connection/session.ts";
import type { Conversation } from "../../model/conversation.ts";
import { nameOf } from "../../model/people.ts";
import { inBackground } from "../../model/schedule.ts";
import { isolate } from "../../text/language.ts";
import { showReactors } from "../dialogs/lazy.tsx";
import { toggleReaction } from "./actions.tsx";

const NAMES_MAX = 10;
/** A pointer that only passes over a reaction causes no request. */
const HOVER_MS = 200;

interface Props extends ReactionEntry {
  conversation: Conversation;
  message: Message;
}

/** A button that toggles the user's reaction. Its tooltip lists who reacted. */
export function Reaction({ conversation, message, emoji, count, me }: Props) {
  const [hovered, setHovered] = useState(false);
  const [users, setUsers] = useState<string[]>([]);
  useEffect(() => {
    if (!hovered) return;
    const path = { id: conversation.id, seq: message.seq, emoji };
    const read = async () => {
      const route = "/v1/conversations/{id}/messages/{seq}/reactions/{emoji}";
      setUsers((await http.get(route, { path, query: { limit: NAMES_MAX } })).users);
    };
    const timer = setTimeout(() => inBackground(read()), HOVER_MS);
    return () => {
      clearTimeout(timer);
      setUsers([]);
    };
  }, [hovered, count]);
  const names = users.map((user) => isolate(nameOf(user))).join(", ");
  return (
    <button
      type="button"
      class="chip"
      aria-pressed={me}
      aria-disabled={conversation.frozen.value || undefined}
      title={names && (count > users.length ? `${names} +${count - users.length}` : names)}
      onMouseEnter={() => setHovered(true)}
      onMouseLeave={() => setHovered(false)}
      onClick={() => conversation.frozen.value || toggleReaction(conversation.id, message, emoji)}
      onContextMenu={(event) => {
        event.preventDefault();
        showReactors(conversation, message, emoji);
      }}
    >
      <bdi class="clip">{emoji}</bdi> {count}
    </button>
  );
}
