// Searches the user's contacts and the directory for people. Any typed id can also be selected.

import { useEffect, useState } from "preact/hooks";
import { me } from "../../connection/session.ts";
import * as inbox from "../../model/inbox.ts";
import { ERASED, matches, nameOf, search } from "../../model/people.ts";
import { inBackground } from "../../model/schedule.ts";
import { t } from "../../text/language.ts";
import { Icon } from "./icon.tsx";
import { useSuggestions } from "./suggestions.tsx";

const SHOWN_MAX = 5;

interface Props {
  except?: string[];
  autoFocus?: boolean;
  onPick(user: string): void;
}

export function PeoplePicker({ except = [], onPick, ...rest }: Props) {
  const [text, setText] = useState("");
  const [searchResults, setSearchResults] = useState<string[]>([]);
  const query = typedId(text);
  useEffect(() => {
    const timer = setTimeout(
      () => query && inBackground(search(query).then(setSearchResults)),
      150,
    );
    return () => clearTimeout(timer);
  }, [query]);

  const allowed = (user: string) =>
    user && user !== me && user !== ERASED && !except.includes(user);
  const contacts = inbox.sorted.value.flatMap(({ counterpart }) => counterpart ?? []);
  const known = [...new Set([...contacts, ...searchResults])]
    .filter((user) => allowed(user) && matches(user, query))
    .sort((a, b) => Number(b === query) - Number(a === query));
  const isKnown = known.some((user) => user.toLowerCase() === query.toLowerCase());
  const users = [...known.slice(0, SHOWN_MAX), ...(isKnown ? [] : [query])].filter(allowed);
  const { list, aria, onKey } = useSuggestions(users, (user) => {
    setText("");
    onPick(user);
  });
  return (
    <div>
      <label class="field">
        {t.findPeople}
        <input
          type="text"
          name="person"
          role="combobox"
          aria-expanded={users.length > 0}
          autocomplete="off"
          autocapitalize="none"
          value={text}
          onInput={({ currentTarget }) => setText(currentTarget.value)}
          onKeyDown={onKey}
          {...aria}
          {...rest}
        />
      </label>
      {list}
    </div>
  );
}

/**
 * Selects several people inside a form. `all` includes an id that was typed but not yet selected.
 */
export function useChosenPeople(autoFocus = false) {
  const [users, setUsers] = useState<string[]>([]);
  const picker = (
    <>
      <PeoplePicker
        except={users}
        autoFocus={autoFocus}
        onPick={(user) => setUsers([...users, user])}
      />
      <div class="chips">
        {users.map((user) => (
          <button
            key={user}
            type="button"
            class="chip"
            onClick={() => setUsers(users.filter((other) => other !== user))}
          >
            <bdi>{nameOf(user)}</bdi>
            <Icon name="close" label={t.remove} />
          </button>
        ))}
      </div>
    </>
  );
  const all = (typed = "") =>
    [...new Set([...users, typedId(typed)])].filter((user) => user && user !== me);
  return { picker, all };
}

function typedId(text: string): string {
  return text.trim().replace(/^@/, "");
}
