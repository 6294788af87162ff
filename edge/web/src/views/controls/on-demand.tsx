import type { ComponentType } from "preact";
import { useEffect, useState } from "preact/hooks";
import { toastOnError } from "../../model/notices.ts";
import { close } from "./dialog.tsx";

/** Wraps a component whose code is loaded on first use. Until then, it renders nothing. */
export function onDemand<Props extends object>(load: () => Promise<ComponentType<Props>>) {
  let Loaded: ComponentType<Props> | undefined;
  return (props: Props) => {
    const [, setReady] = useState(false);
    useEffect(() => {
      const loading = load().then((component) => {
        Loaded = component;
        setReady(true);
      });
      // A modal that never opened would hide the toasts and disable the shortcuts.
      loading.catch(() => document.querySelector("dialog") || close());
      toastOnError(loading);
    }, []);
    return Loaded ? <Loaded {...props} /> : null;
  };
}
