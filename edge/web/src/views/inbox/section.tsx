import { isUnread } from "@hearth/client/state";
import { useState } from "preact/hooks";
import { inbox } from "../../model/chat.ts";
import type { Row } from "../../model/inbox.ts";
import { openId } from "../../route.ts";
import { storedSignal } from "../../storage/local.ts";
import { t } from "../../text/language.ts";
import { Icon } from "../controls/icon.tsx";
import { InboxRow } from "./row.tsx";

/** Few enough that a long list of groups leaves the direct conversations within reach. */
const FIRST_PAGE = 25;
const PAGE = 100;

const collapsed = storedSignal<Record<string, boolean>>("collapsed", {});

/** A part of the inbox. While collapsed, it shows only the open and the unread conversations. */
export function Section({ name, rows }: { name: keyof typeof t.sections; rows: Row[] }) {
  if (rows.length === 0) return null;
  const isCollapsed = collapsed.value[name];
  const toggle = () => {
    collapsed.value = { ...collapsed.value, [name]: !isCollapsed };
  };
  return (
    <section aria-label={t.sections[name]}>
      <h2>
        <button type="button" aria-expanded={!isCollapsed} onClick={toggle}>
          <Icon name="expand" />
          {t.sections[name]}
        </button>
      </h2>
      <Rows rows={isCollapsed ? rows.filter(stays) : rows} />
    </section>
  );
}

function stays(row: Row): boolean {
  return row.conversation_id === openId() || (isUnread(row) && !inbox.isMuted(row));
}

/** Shows a page of rows, and up to another page of the later ones that have news. */
export function Rows({ rows }: { rows: Row[] }) {
  const [limit, setLimit] = useState(FIRST_PAGE);
  const shown = [...rows.slice(0, limit), ...rows.slice(limit).filter(stays).slice(0, FIRST_PAGE)];
  return (
    <>
      <ul>
        {shown.map((row) => (
          <InboxRow key={row.conversation_id} row={row} />
        ))}
      </ul>
      {rows.length > shown.length && (
        <button type="button" class="item hint" onClick={() => setLimit(limit + PAGE)}>
          {t.showMore}
        </button>
      )}
    </>
  );
}
