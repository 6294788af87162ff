import { distinguishingHandle, plainName } from "../../model/people.ts";

/** A name in a row. The handle that distinguishes it stays visible however long the name is. */
export function Name({ user }: { user: string }) {
  const handle = distinguishingHandle(user);
  return (
    <>
      <bdi class="clip">{plainName(user)}</bdi>
      {handle && <bdi class="handle clip"> ({handle})</bdi>}
    </>
  );
}
