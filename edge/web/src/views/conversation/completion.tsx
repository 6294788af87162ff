// Completes `@mentions` and `:shortcodes:` in the composer.

import type { RefObject } from "preact";
import { useEffect, useState } from "preact/hooks";
import { me } from "../../connection/session.ts";
import { addRecent, allEmoji, emojiNamed, emojiPreferences } from "../../model/emoji.ts";
import { isEncrypted } from "../../model/encryption.ts";
import { NAMED_USERS_MAX } from "../../model/mentions.ts";
import { ERASED, matches, profile, search } from "../../model/people.ts";
import { inBackground } from "../../model/schedule.ts";
import { searchEmoji, withTone } from "../../text/emoji.ts";
import { t } from "../../text/language.ts";
import { completionAt, EVERYONE } from "../../text/mentions.ts";
import { Icon } from "../controls/icon.tsx";
import { useSuggestions } from "../controls/suggestions.tsx";
import type { PaneState } from "./pane.tsx";

const SUGGESTIONS_MAX = 6;
/** The protocol's limit on the size of a group in which every member may use `@all`. */
const MENTION_ALL_MEMBERS = 200;
const SEARCH_DELAY_MS = 200;

export function useCompletion(pane: PaneState, field: RefObject<HTMLTextAreaElement | null>) {
  const [typed, setTyped] = useState("");
  const end = () => setTyped("");
  const insert = (text: string, replaced = 0) => {
    const area = field.current;
    if (!area) return;
    area.setRangeText(text, area.selectionStart - replaced, area.selectionEnd, "end");
    area.focus();
    pane.draft.type(area.value);
    end();
  };
  const insertEmoji = (shortcode: string, replaced: number, suffix = "") => {
    addRecent(toned(shortcode));
    insert(toned(shortcode) + suffix, replaced);
  };
  const onInput = (event: InputEvent) => {
    const { value, selectionStart } = event.currentTarget as HTMLTextAreaElement;
    const next = completionAt(value, selectionStart) ?? "";
    const isClosed = /^:.+:$/.test(next);
    pane.draft.type(value);
    setTyped(isClosed ? "" : next);
    if (isClosed && event.inputType === "insertText" && emojiNamed(next))
      insertEmoji(next, next.length);
  };

  const users = useMatchingUsers(pane, typed[0] === "@" ? typed.slice(1) : undefined);
  const isEmoji = typed[0] === ":";
  const suggestions = useSuggestions(
    (isEmoji ? matchingShortcodes(typed.slice(1)) : users).slice(0, SUGGESTIONS_MAX),
    (choice) =>
      isEmoji
        ? insertEmoji(choice, typed.length, " ")
        : insert(`@${pane.draft.nameFor(choice)} `, typed.length),
    isEmoji ? { label: t.emoji, row: emojiRow } : { label: t.people, row: everyoneRow },
  );
  return { ...suggestions, insert, onInput, end };
}

/**
 * Returns the users who can be mentioned, most recent senders first. A channel lists no members, so
 * only senders are available there.
 */
export function mentionable({ conversation, timeline }: PaneState): string[] {
  const group = conversation.group.value;
  const senders = timeline.window.peek()?.messages.map(({ sender }) => sender) ?? [];
  const members = group?.members.map(({ user_id }) => user_id) ?? [];
  const isSmall = group?.kind === "group" && group.member_count <= MENTION_ALL_MEMBERS;
  const everyone = isSmall || conversation.canModerate.value ? [EVERYONE] : [];
  return [...new Set([...senders.reverse(), ...members, ...everyone])].filter(
    (user) => user !== me && user !== ERASED && !user.startsWith("hook:"),
  );
}

function useMatchingUsers(pane: PaneState, query: string | undefined): string[] {
  const all = query === undefined ? [] : mentionable(pane);
  useEffect(() => {
    // The directory would learn part of an encrypted message.
    if (!query || all.length <= NAMED_USERS_MAX || isEncrypted(pane.conversation.id)) return;
    const timer = setTimeout(() => inBackground(search(query)), SEARCH_DELAY_MS);
    return () => clearTimeout(timer);
  }, [query]);
  if (query === undefined || pane.draft.extendsName(query)) return [];
  const people = all.filter((user) => user !== EVERYONE);
  for (const user of people.slice(0, NAMED_USERS_MAX)) profile(user);
  const found = people.filter((user) => matches(user, query));
  if (!all.includes(EVERYONE) || !"all".startsWith(query)) return found;
  // `@all` comes first only when it is spelled out, so that nobody picks it by accident.
  return query === "all" ? [EVERYONE, ...found] : [...found, EVERYONE];
}

function matchingShortcodes(query: string): string[] {
  return searchEmoji(allEmoji(), query).flatMap(([, , , codes]) => {
    const code = codes.find((it) => `_${it}`.includes(`_${query}`));
    return code ? `:${code}:` : [];
  });
}

function toned(shortcode: string): string {
  const emoji = emojiNamed(shortcode);
  return emoji ? withTone(emoji, emojiPreferences().tone.value) : shortcode;
}

function emojiRow(shortcode: string) {
  return (
    <>
      <span class="glyph">{toned(shortcode)}</span>
      <bdi class="clip">{shortcode}</bdi>
    </>
  );
}

function everyoneRow(user: string) {
  if (user !== EVERYONE) return undefined;
  return (
    <>
      <span class="glyph">
        <Icon name="group" />
      </span>
      <bdi>@all</bdi>
      <span class="hint clip">{t.notifyEveryone}</span>
    </>
  );
}
