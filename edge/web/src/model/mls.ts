// The MLS code. Import this module only with `import()`, so that it is not part of the first load.

export { Encryption, encryptFile, IndexedDbKeyStore } from "@hearth/client/mls";
