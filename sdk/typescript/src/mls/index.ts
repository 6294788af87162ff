/**
 * End-to-end encrypted conversations with MLS (RFC 9420). See docs/reference/encryption.md.
 *
 * `link` takes sends out of a session and passes them to `encryption`. There, `sender` encrypts
 * them after `membership` has brought the group's devices up to date. Incoming changes pass from
 * `link` to `replica`, which applies them to the MLS `group` and saves the result, the decrypted
 * `messages` and its position in one write to the `store`.
 */

export { EncryptedClient, type EncryptedOptions } from "./client.ts";
export type { EncryptedAttachment, Franking } from "./content.ts";
export { Encryption, type EncryptionOptions } from "./encryption.ts";
export { encryptFile } from "./files.ts";
export { isEncrypted } from "./link.ts";
export type { Found, Unreadable } from "./messages.ts";
export { IndexedDbKeyStore } from "./store/indexeddb.ts";
export { MemoryKeyStore } from "./store/memory.ts";
export type { KeyStore } from "./store.ts";
export type { Member } from "./trust.ts";
