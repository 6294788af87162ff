// A list of suggested people below a text field, controlled with the keyboard from that field.

import { useId, useState } from "preact/hooks";
import { nameOf } from "../../model/people.ts";
import { t } from "../../text/language.ts";
import { Avatar } from "./avatar.tsx";

export function useSuggestions(users: string[], onPick: (user: string) => void) {
  const id = useId();
  const [highlighted, setHighlighted] = useState("");
  const index = Math.max(0, users.indexOf(highlighted));
  const current = users[index];

  /** Returns whether the list handled the key. */
  const onKey = (event: KeyboardEvent, pickKeys = ["Enter"]): boolean => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!current || event.isComposing || !(step || pickKeys.includes(event.key))) return false;
    event.preventDefault();
    if (step) setHighlighted(users.at((index + step) % users.length) ?? "");
    else onPick(current);
    return true;
  };

  const list = current && (
    <div class="suggestions" id={id} role="listbox" aria-label={t.people}>
      {users.map((user, position) => (
        <button
          key={user}
          id={`${id}-${position}`}
          type="button"
          class="item"
          role="option"
          tabIndex={-1}
          aria-selected={user === current}
          onMouseDown={(event) => event.preventDefault()}
          onClick={() => onPick(user)}
        >
          <Avatar user={user} withPresence />
          <bdi class="clip">{nameOf(user)}</bdi>
          <bdi class="hint clip">@{user}</bdi>
        </button>
      ))}
    </div>
  );

  const aria = {
    "aria-autocomplete": "list" as const,
    "aria-controls": current && id,
    "aria-activedescendant": current && `${id}-${index}`,
  };
  return { list, aria, onKey };
}
