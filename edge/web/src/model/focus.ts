// Whether the user can see the page and attends to it.

import { computed, signal } from "@preact/signals";
import { checkHost, host, isEmbedded } from "../embed/host.ts";

const isTabVisible = signal(!document.hidden);
const hasFocus = signal(document.hasFocus());

export const visible = computed(() => isTabVisible.value && (host.value?.isVisible ?? !isEmbedded));
/** Whether the window has the focus. A visible window without it may be covered or unattended. */
export const focused = computed(() => host.value?.isFocused ?? hasFocus.value);

document.addEventListener("visibilitychange", () => {
  isTabVisible.value = !document.hidden;
});
for (const type of ["focus", "blur"])
  addEventListener(type, () => {
    hasFocus.value = type === "focus";
  });

/** Runs `work` only if the user is looking at the page. */
export function ifAttended(work: () => void): void {
  const isAttended = () => visible.value && focused.value;
  if (!isAttended()) return;
  if (isEmbedded) void checkHost().then(() => isAttended() && work());
  else if (document.hasFocus()) work();
}

/** Focuses a view that has just appeared, unless that would take the focus from a host page. */
export function autoFocus(element?: HTMLElement | null): void {
  if (mayTakeFocus()) element?.focus({ preventScroll: isEmbedded });
}

export function mayTakeFocus(): boolean {
  return !isEmbedded || (document.hasFocus() && navigator.userActivation.isActive);
}
