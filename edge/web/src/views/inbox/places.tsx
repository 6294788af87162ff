// The sidebar's links to the lists of threads, mentions, groups and people.

import { inbox, threads } from "../../model/chat.ts";
import { hasDirectory } from "../../model/people.ts";
import { type ListName, paths, route } from "../../route.ts";
import { t } from "../../text/language.ts";
import { Badge } from "../controls/badge.tsx";
import { Icon, type IconName } from "../controls/icon.tsx";

export function Places() {
  const mentions = inbox.sorted.value.reduce((sum, row) => sum + row.mentions, 0);
  return (
    <div class="places">
      <Place name="threads" icon="thread" unread={threads.unread.value.length} />
      <Place name="mentions" icon="at" unread={mentions} />
      {hasDirectory.value && <Place name="groups" icon="compass" />}
      {hasDirectory.value && <Place name="people" icon="group" />}
    </div>
  );
}

function Place({ name, icon, unread = 0 }: { name: ListName; icon: IconName; unread?: number }) {
  const isCurrent = route.value.view === "list" && route.value.name === name;
  return (
    <a href={paths.list(name)} aria-current={isCurrent && "page"}>
      <Icon name={icon} />
      <span class="clip">{t.lists[name]}</span>
      <Badge count={unread} label={t.unreadCount(unread)} />
    </a>
  );
}
