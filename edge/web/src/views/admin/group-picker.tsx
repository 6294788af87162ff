// Searches for a group by name. A conversation that no list shows can be entered by its id or link.

import { useEffect, useState } from "preact/hooks";
import { inbox } from "../../model/chat.ts";
import { matchesTitle } from "../../model/inbox.ts";
import { toastOnError } from "../../model/notices.ts";
import { ifAllowed } from "../../model/roles.ts";
import { ta } from "../../text/admin.ts";
import { t } from "../../text/language.ts";
import { GroupAvatar } from "../controls/avatar.tsx";
import { useSuggestions } from "../controls/suggestions.tsx";
import { groupName, readGroups } from "./names.ts";

const SHOWN_MAX = 5;
const TYPING_PAUSE_MS = 150;

export function GroupPicker({
  except = [],
  onPick,
}: {
  except?: string[];
  onPick(id: string): void;
}) {
  const [text, setText] = useState("");
  const [found, setFound] = useState<string[]>();
  useEffect(() => {
    let isCurrent = true;
    const read = () => search(text.trim()).then((ids) => isCurrent && setFound(ids));
    setFound(undefined);
    setTimeout(() => isCurrent && text.trim() && toastOnError(read()), TYPING_PAUSE_MS);
    return () => {
      isCurrent = false;
    };
  }, [text]);
  const ids = found?.filter((id) => !except.includes(id)).slice(0, SHOWN_MAX) ?? [];
  const pick = (id: string) => {
    setText("");
    onPick(id);
  };
  const row = (id: string) => (
    <>
      <GroupAvatar name={groupName(id)} />
      <bdi class="clip">{groupName(id)}</bdi>
    </>
  );
  const { list, aria, onKey } = useSuggestions(ids, pick, { label: ta.sections.groups, row });
  return (
    <div>
      <label class="field">
        {t.findGroup}
        <input
          type="text"
          name="group"
          role="combobox"
          aria-expanded={ids.length > 0}
          autocomplete="off"
          value={text}
          onInput={({ currentTarget }) => setText(currentTarget.value)}
          onKeyDown={(event) => onKey(event) || (event.key === "Enter" && event.preventDefault())}
          {...aria}
        />
      </label>
      {list}
      {found && ids.length === 0 && <p class="hint suggestions">{t.noHits}</p>}
    </div>
  );
}

async function search(query: string): Promise<string[]> {
  const id = /\bcnv_\w+/.exec(query)?.[0];
  if (id) return [id];
  const listed = (await ifAllowed(readGroups(query)))?.items ?? [];
  const own = inbox.sorted.value.filter((row) => row.name && matchesTitle(row, query));
  return [...new Set([...listed, ...own].map(({ conversation_id }) => conversation_id))];
}
