/** The entry point of the single file that edges serve at `/sdk/hearth.js`. */

export * from "./drafts/index.ts";
export * from "./index.ts";
export { IndexedDbStore } from "./store/indexeddb.ts";
