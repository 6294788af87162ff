// A list of suggested people below a text field, controlled with the keyboard from that field.

import type { ComponentChildren } from "preact";
import { useId, useState } from "preact/hooks";
import { t } from "../../text/language.ts";
import { isOpaque } from "../../text/names.ts";
import { Avatar } from "./avatar.tsx";
import { Name, Username } from "./name.tsx";

/** Describes a list whose entries are not all people. */
interface Custom {
  label: string;
  /** Returns `undefined` for a person. */
  row(entry: string): ComponentChildren;
}

export function useSuggestions(users: string[], onPick: (user: string) => void, custom?: Custom) {
  const id = useId();
  const [highlighted, setHighlighted] = useState("");
  const index = Math.max(0, users.indexOf(highlighted));
  const current = users[index];

  /** Returns whether the list handled the key. */
  const onKey = (event: KeyboardEvent, pickKeys = ["Enter"]): boolean => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!current || !(step || pickKeys.includes(event.key))) return false;
    event.preventDefault();
    if (step) setHighlighted(users.at((index + step) % users.length) ?? "");
    else onPick(current);
    return true;
  };

  const list = current && (
    <div class="suggestions" id={id} role="listbox" aria-label={custom?.label ?? t.people}>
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
          {custom?.row(user) ?? (
            <>
              <Avatar user={user} withPresence />
              <Name user={user} />
              <Username user={user} />
              {!isOpaque(user) && <bdi class="hint clip">@{user}</bdi>}
            </>
          )}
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
