// Shows one modal at a time in a native `<dialog>`, which traps the focus and restores it on close.

import { signal } from "@preact/signals";
import type { ComponentChildren, VNode } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { addOverlayEntry, onTraversal } from "../../route.ts";
import { t } from "../../text/language.ts";
import { Toasts } from "../toasts.tsx";
import { Form } from "./form.tsx";
import { Icon, IconButton, type IconName } from "./icon.tsx";

export const modal = signal<VNode | undefined>(undefined);

onTraversal(() => {
  const wasOpen = modal.value !== undefined;
  close();
  return wasOpen;
});

export function show(next: VNode): void {
  close();
  addOverlayEntry();
  modal.value = next;
}

export function close(): void {
  document.querySelector("dialog")?.close();
  modal.value = undefined;
}

interface Props {
  title: string;
  /** Shows the dialog as a popup beside this element, without a heading. */
  anchor?: Element;
  wide?: boolean;
  children: ComponentChildren;
}

export function Dialog({ title, anchor, wide, children }: Props) {
  const ref = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const dialog = ref.current;
    if (!dialog || dialog.open || !modal.peek()) return;
    const anchorRect = anchor?.getBoundingClientRect();
    dialog.showModal();
    if (anchorRect) positionPopup(dialog, anchorRect);
  });
  return (
    <dialog
      key={anchor ? "popup" : "sheet"}
      ref={ref}
      class={anchor ? "popup" : "sheet"}
      aria-label={title}
      data-wide={wide}
      onCancel={close}
      onPointerDown={({ target }) => target === ref.current && close()}
    >
      <div class="dialog-body">
        {!anchor && (
          <header>
            <h2>{title}</h2>
            <IconButton icon="close" label={t.close} onClick={close} />
          </header>
        )}
        {children}
      </div>
      <Toasts />
    </dialog>
  );
}

function positionPopup({ style, offsetWidth, offsetHeight }: HTMLElement, anchor: DOMRect): void {
  const gap = 6;
  const fitsBelow = anchor.bottom + offsetHeight + 2 * gap < innerHeight;
  style.top = `${Math.max(gap, fitsBelow ? anchor.bottom + gap : anchor.top - offsetHeight - gap)}px`;
  style.left = `${Math.max(gap, Math.min(anchor.left, innerWidth - offsetWidth - gap))}px`;
}

export interface Action {
  icon: IconName;
  label: string;
  /** The action's keyboard shortcut. */
  key?: string;
  run(anchor: Element): void;
}

export function showMenu(title: string, anchor: Element, actions: Action[]): void {
  const choose = (action: Action) => {
    close();
    action.run(anchor);
  };
  show(
    <Dialog title={title} anchor={anchor}>
      <div role="menu" aria-label={title} onKeyDown={moveFocus}>
        {actions.map((action) => (
          <button
            key={action.label}
            type="button"
            role="menuitem"
            class="item"
            onClick={() => choose(action)}
          >
            <Icon name={action.icon} />
            {action.label}
          </button>
        ))}
      </div>
    </Dialog>,
  );
}

/** Moves the focus between the buttons of a list or a grid with the arrow keys. */
export function moveFocus(event: KeyboardEvent, columns = 1): void {
  const right = document.dir === "rtl" ? -1 : 1;
  const step = { ArrowDown: columns, ArrowUp: -columns, ArrowRight: right, ArrowLeft: -right }[
    event.key
  ];
  if (!step) return;
  event.preventDefault();
  const buttons = [...(event.currentTarget as Element).querySelectorAll("button")];
  buttons.at((buttons.indexOf(event.target as HTMLButtonElement) + step) % buttons.length)?.focus();
}

/** Shows a confirmation dialog before an action that cannot be undone. */
export function confirm(action: string, warning: string, run: () => Promise<unknown>): void {
  show(
    <Dialog title={action}>
      <Form action={action} onSubmit={() => run().then(close)}>
        <p>{warning}</p>
      </Form>
    </Dialog>,
  );
}
