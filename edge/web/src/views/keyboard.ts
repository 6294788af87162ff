// Routes key presses before any view handles them: keys that belong to an input method reach no
// handler, and text that is typed outside of a field goes to the composer.

const FIELDS = "input:not([type=checkbox], [type=radio], [type=range]), textarea, select";

/** A message's single-letter commands apply only if the user went there with the keyboard. */
let isNavigating = false;
/** The focus falls back to the body when a clicked button disappears. */
let clickedPane: Element | null = null;

export function routeKeys(): void {
  addEventListener("pointerdown", onPointerDown, true);
  addEventListener("keydown", beforeViews, true);
  addEventListener("keydown", (event) => {
    if (!event.defaultPrevented && startsText(event)) focusComposer(event);
  });
}

/** Returns whether a key would enter text. The space bar is excluded, because it presses buttons. */
export function startsText(event: KeyboardEvent): boolean {
  const { key, ctrlKey, metaKey, altKey } = event;
  // Windows reports AltGr as Ctrl+Alt.
  if (metaKey || (ctrlKey && !altKey)) return key === "v";
  return /^(\S\p{M}*|\P{ASCII}+|Dead|Process)$/u.test(key);
}

function onPointerDown({ target }: PointerEvent): void {
  isNavigating = false;
  if (target instanceof Element && !target.closest("dialog")) clickedPane = target.closest(".pane");
}

function beforeViews(event: KeyboardEvent): void {
  const { key, isComposing } = event;
  // Safari ends a composition before the key that confirms it, which only `keyCode` identifies.
  if (isComposing || event.keyCode === 229) {
    event.stopImmediatePropagation();
    // Prevents the browser from submitting a form or closing a dialog.
    if (key === "Escape" || (key === "Enter" && !isComposing)) event.preventDefault();
    focusComposer(event);
  } else if (within(event, "dialog")) {
    // A dialog such as the search can leave the focus on a message.
    if (within(event, ".sheet") && startsText(event)) isNavigating = false;
  } else if (key === "Tab" || (/^Arrow(Up|Down)/.test(key) && within(event, "article"))) {
    isNavigating = true;
  } else if (within(event, FIELDS)) {
    isNavigating = false;
  } else if (!isNavigating && startsText(event)) {
    event.stopImmediatePropagation();
    focusComposer(event);
  }
}

/** Moves the focus during `keydown`, so that the browser enters the character in the composer. */
function focusComposer(event: KeyboardEvent): void {
  if (within(event, FIELDS) || document.querySelector("dialog[open]")) return;
  const pane = within(event, ".pane") ?? clickedPane;
  const all = [...document.querySelectorAll<HTMLElement>(".composer textarea")];
  const shown = all.filter((field) => field.checkVisibility({ visibilityProperty: true }));
  (shown.find((field) => pane?.contains(field)) ?? shown[0])?.focus();
}

function within({ target }: Event, selector: string): Element | null {
  return target instanceof Element ? target.closest(selector) : null;
}
