import { dismiss, toasts } from "../model/notices.ts";
import { isOpen } from "../route.ts";
import { t } from "../text/language.ts";
import { IconButton } from "./controls/icon.tsx";

export function Toasts() {
  const shown = toasts.value.filter(({ from }) => !from || !isOpen(from.conversation, from.thread));
  return (
    <div class="toasts">
      {shown.map((toast) => (
        <div class="toast" key={toast}>
          {toast.from ? (
            <a class="lines" href={toast.from.path} onClick={() => dismiss(toast)}>
              <strong class="clip">{toast.from.title}</strong>
              <bdi class="clip">{toast.text}</bdi>
            </a>
          ) : (
            <p class="lines error" role="alert">
              {toast.text}
            </p>
          )}
          <IconButton icon="close" label={t.dismiss} onClick={() => dismiss(toast)} />
        </div>
      ))}
    </div>
  );
}
