import { signal } from "@preact/signals";

/** Whether the window has the focus. A visible window without it may be covered or unattended. */
export const focused = signal(document.hasFocus());

for (const type of ["focus", "blur"])
  addEventListener(type, () => {
    focused.value = type === "focus";
  });
