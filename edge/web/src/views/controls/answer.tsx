import { useEffect, useState } from "preact/hooks";
import { explain } from "../../model/notices.ts";
import { t } from "../../text/language.ts";

/**
 * Fetches data when the view mounts. `status` is a placeholder to render while loading or after an
 * error.
 */
export function useAnswer<T>(read: () => Promise<T>) {
  const [{ answer, error }, setState] = useState<{ answer?: T; error?: string }>({});
  const reload = () =>
    read().then(
      (answer) => setState({ answer }),
      (error) => setState({ error: explain(error) }),
    );
  useEffect(() => void reload(), []);
  const status = error ? (
    <p class="setting error" role="alert">
      {error}
      <button type="button" class="chip" onClick={reload}>
        {t.retry}
      </button>
    </p>
  ) : (
    !answer && <p class="hint">{t.loading}</p>
  );
  return { answer, status, reload };
}
