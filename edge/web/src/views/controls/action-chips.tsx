import type { Action } from "./dialog.tsx";
import { Icon } from "./icon.tsx";

export function ActionChips({ actions }: { actions: Action[] }) {
  return actions.map(({ icon, label, run }) => (
    <button
      key={label}
      type="button"
      class="chip"
      onClick={({ currentTarget }) => run(currentTarget)}
    >
      <Icon name={icon} />
      {label}
    </button>
  ));
}
