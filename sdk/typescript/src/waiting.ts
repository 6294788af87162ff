/** Waits that an `AbortSignal` ends. None leaves a timer or a listener behind. */

export interface Deferred<Value> {
  promise: Promise<Value>;
  resolve(value: Value): void;
  reject(error: unknown): void;
}

/** A promise that nobody has to await: its rejection is never reported as unhandled. */
export function deferred<Value = void>(): Deferred<Value> {
  const result = {} as Deferred<Value>;
  result.promise = new Promise((resolve, reject) => Object.assign(result, { resolve, reject }));
  result.promise.catch(() => {});
  return result;
}

/** Resolves after `ms`, or as soon as the signal aborts. */
export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return within(ms, signal, () => deferred().promise).catch(() => {});
}

/** Runs `work`. After `ms`, or when `outer` aborts, it aborts the work's signal and rejects. */
export async function within<Value>(
  ms: number,
  outer: AbortSignal | undefined,
  work: (signal: AbortSignal) => Promise<Value>,
): Promise<Value> {
  if (outer?.aborted) throw outer.reason;
  const inner = new AbortController();
  const aborted = deferred<never>();
  const abort = () => {
    aborted.reject(outer?.reason ?? new Error(`no answer within ${Math.round(ms)} ms`));
    inner.abort();
  };
  const timer = setTimeout(abort, Math.max(ms, 0));
  outer?.addEventListener("abort", abort);
  try {
    return await Promise.race([aborted.promise, work(inner.signal)]);
  } finally {
    clearTimeout(timer);
    outer?.removeEventListener("abort", abort);
  }
}
