// Replaces the composer's controls while a voice message is recorded. A recording that is neither
// sent nor discarded is attached to the draft, also if the user leaves the conversation.

import { useEffect, useRef, useState } from "preact/hooks";
import type { Draft } from "../../model/draft.ts";
import { toastOnError } from "../../model/notices.ts";
import { record } from "../../model/recording.ts";
import { duration } from "../../text/files.ts";
import { t } from "../../text/language.ts";
import { IconButton } from "../controls/icon.tsx";
import "./media.css";

/** Stops a recording that the user has forgotten. */
const DURATION_MS_MAX = 30 * 60_000;

type Outcome = "send" | "attach" | "discard";

interface Props {
  draft: Draft;
  onSend(): void;
  onClose(): void;
}

export function Recorder({ draft, onSend, onClose }: Props) {
  const ref = useRef<HTMLDivElement>(null);
  const [elapsedMs, setElapsedMs] = useState<number>();
  const [{ promise: outcome, resolve: finish }] = useState(() => Promise.withResolvers<Outcome>());
  const run = async () => {
    const recording = await record();
    const started = performance.now();
    const timer = setInterval(() => {
      const elapsed = performance.now() - started;
      setElapsedMs(elapsed);
      if (elapsed >= DURATION_MS_MAX) finish("attach");
    }, 250);
    const chosen = await Promise.race([outcome, recording.file.then(() => "attach")]);
    clearInterval(timer);
    recording.stop();
    const file = await recording.file;
    if (chosen === "discard" || file.size === 0) return;
    await draft.attach([file]);
    if (chosen === "send") onSend();
  };
  useEffect(() => {
    const field = ref.current?.closest(".composer")?.querySelector("textarea");
    const warn = (event: Event) => event.preventDefault();
    addEventListener("beforeunload", warn);
    ref.current?.querySelector<HTMLElement>(".primary")?.focus();
    // The permission prompt may never be answered, so the controls close without waiting for it.
    void outcome.then(onClose);
    toastOnError(run().finally(() => finish("discard")));
    return () => {
      finish("attach");
      removeEventListener("beforeunload", warn);
      requestAnimationFrame(() => field?.focus());
    };
  }, []);
  return (
    <div ref={ref} class="recorder">
      <span role="timer" aria-label={t.voiceMessage} data-live={elapsedMs !== undefined}>
        {duration(elapsedMs ?? 0)}
      </span>
      <IconButton icon="trash" label={t.discard} onClick={() => finish("discard")} />
      <IconButton icon="stop" label={t.stopRecording} onClick={() => finish("attach")} />
      <IconButton icon="send" class="primary" label={t.send} onClick={() => finish("send")} />
    </div>
  );
}
