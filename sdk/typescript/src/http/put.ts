/** Bytes to a signed URL, tried once. The URL may be a bucket's, so it never gets the token. */

/** A line that takes no byte for so long is dead. */
const STALL_MS = 60_000;

export interface Put {
  method: string;
  url: string;
  headers: Record<string, string>;
  body: Blob;
  onSent(bytes: number): void;
  signal?: AbortSignal;
}

export async function put(request: Put): Promise<void> {
  request.signal?.throwIfAborted();
  // `fetch` tells no progress.
  const { status } = await ("XMLHttpRequest" in globalThis
    ? withProgress(request)
    : fetch(request.url, request));
  if (status < 200 || status > 299) throw new Error(`the upload ended with status ${status}`);
}

/** Every failure of the line gives status 0. */
function withProgress({
  method,
  url,
  headers,
  body,
  onSent,
  signal,
}: Put): Promise<XMLHttpRequest> {
  const request = new XMLHttpRequest();
  request.open(method, url);
  for (const [name, value] of Object.entries(headers)) {
    // The browser sets this one itself.
    if (name.toLowerCase() !== "content-length") request.setRequestHeader(name, value);
  }
  const abort = () => request.abort();
  let watchdog = setTimeout(abort, STALL_MS);
  signal?.addEventListener("abort", abort);
  request.upload.onprogress = ({ loaded }) => {
    clearTimeout(watchdog);
    watchdog = setTimeout(abort, STALL_MS);
    onSent(loaded);
  };
  request.send(body);
  return new Promise((resolve) => {
    request.onloadend = () => {
      clearTimeout(watchdog);
      signal?.removeEventListener("abort", abort);
      resolve(request);
    };
  });
}
