import { distinguishingHandle, plainName, usernameOf } from "../../model/people.ts";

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

/** The username of a built-in account, unless it is already shown as the handle of its name. */
export function Username({ user }: { user: string }) {
  const username = usernameOf(user);
  if (!username || username === distinguishingHandle(user)) return null;
  return <bdi class="handle clip"> @{username}</bdi>;
}
