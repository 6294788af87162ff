import type { Conversation } from "../../model/conversation.ts";
import { excerpt } from "../../model/mentions.ts";
import { isBlocked, nameOf } from "../../model/people.ts";
import { summaryOf } from "../../text/files.ts";
import { t } from "../../text/language.ts";
import { hueOf } from "../controls/avatar.tsx";

/**
 * A quoted message. It always has two lines, so that the layout does not shift when the message
 * loads.
 */
export function Quote({
  conversation,
  seq,
  onClick,
}: {
  conversation: Conversation;
  seq: number;
  onClick(): void;
}) {
  const message = conversation.message(seq);
  const text =
    message &&
    (isBlocked(message) ? t.folded : excerpt(summaryOf(message), message.mentions ?? []));
  return (
    <button type="button" class="quote" style={hueOf(message?.sender ?? "")} onClick={onClick}>
      <bdi class="sender clip">{message ? nameOf(message.sender) : "…"}</bdi>
      <bdi class="clip">{message ? text || t.deleted : t.loading}</bdi>
    </button>
  );
}
