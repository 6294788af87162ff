import { useEffect, useState } from "preact/hooks";
import { errorText } from "../../model/notices.ts";
import { t } from "../../text/language.ts";

/**
 * Fetches data when the view mounts. `status` is a placeholder to render while loading or after an
 * error.
 */
export function useFetch<T>(read: () => Promise<T>) {
  const [{ data, error }, setState] = useState<{ data?: T; error?: string }>({});
  const reload = () =>
    read().then(
      (data) => setState({ data }),
      (error) => setState({ error: errorText(error) }),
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
    !data && <p class="hint">{t.loading}</p>
  );
  return { data, status, reload };
}
