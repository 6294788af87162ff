/** The entry point of the single file that edges serve at `/sdk/hearth.js`. */

export * from "./index.ts";
export { IndexedDbStore } from "./store/indexeddb.ts";
