import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { t } from "../../text/language.ts";

/** A button that is replaced by the next page. */
export function More({ children }: { children: ComponentChildren }) {
  const [isShown, setShown] = useState(false);
  if (isShown) return children;
  return (
    <button type="button" class="button" onClick={() => setShown(true)}>
      {t.showMore}
    </button>
  );
}
