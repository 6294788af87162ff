/** Loads a module that is built from sdk/wasm, and copies data in and out of its memory. */

import { HearthError } from "../index.ts";
import { type Bytes, fromUtf8 } from "./bytes.ts";
import { LoadError, PermanentError } from "./errors.ts";

type Source = URL | WebAssembly.Module;

/** The locations of `@hearth/client/mls/NAME.wasm`, or those files after compilation. */
export interface WasmSources {
  core?: Source;
  metadata?: Source;
}

/** Only the `metadata` module has `strip`, and only the `core` module has the other functions. */
export interface Exports {
  memory: WebAssembly.Memory;
  start(task: number): void;
  resume(task: number, hasFailed: boolean): void;
  strip(): void;
}

export type Output = { kind: string; data: Bytes };
export type Matcher = (text: string) => boolean;

const modules = new Map<string, Promise<WebAssembly.Module>>();

/** Compiles the file once. After a failure, the next call tries again. */
async function compile(url: Source): Promise<WebAssembly.Module> {
  if (!(url instanceof URL)) return url;
  const compiled = modules.get(url.href) ?? read(url).then((it) => WebAssembly.compile(it));
  modules.set(url.href, compiled);
  return compiled.catch((error) => {
    modules.delete(url.href);
    const message = `the encryption module could not be loaded: ${error}`;
    if (error instanceof WebAssembly.CompileError || error?.code === "ENOENT")
      throw new PermanentError({ code: "internal", message });
    throw new LoadError({ code: "unreachable", message });
  });
}

async function read(url: URL): Promise<BufferSource> {
  if (url.protocol === "file:") {
    // Bundlers for browsers must not resolve this.
    const name = ["node", "fs/promises"].join(":");
    return (await import(/* @vite-ignore */ /* webpackIgnore: true */ name)).readFile(url);
  }
  const response = await fetch(url);
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response.arrayBuffer();
}

export class Instance {
  #exports!: Exports;
  #input: Uint8Array = new Uint8Array();
  #outputs: Output[] = [];
  #matcher: Matcher | undefined;
  #hasTrapped = false;

  static async create(source: Source): Promise<Instance> {
    const [instance, compiled] = [new Instance(), await compile(source)];
    const imports: WebAssembly.Imports = { hearth: instance.#imports() };
    // mls-rs imports its clock under a name that `wasm-bindgen` generates.
    for (const { module, name } of WebAssembly.Module.imports(compiled))
      if (name.startsWith("__wbg_date_now_")) imports[module] = { [name]: () => Date.now() };
    const { exports } = await WebAssembly.instantiate(compiled, imports);
    instance.#exports = exports as unknown as Exports;
    return instance;
  }

  /** A trap leaves the memory in an unknown state, so the instance never runs again. */
  get hasTrapped(): boolean {
    return this.#hasTrapped;
  }

  /** Calls an exported function with an input, and returns its outputs. */
  enter(input: Uint8Array, call: (exports: Exports) => void, matcher?: Matcher): Output[] {
    if (this.#hasTrapped)
      throw new HearthError({ code: "internal", message: "the encryption module has restarted" });
    this.#input = input;
    this.#matcher = matcher;
    try {
      call(this.#exports);
      return this.#outputs;
    } catch (error) {
      this.#hasTrapped = true;
      const message = `the encryption module failed: ${error}`;
      throw new PermanentError({ code: "internal", message });
    } finally {
      this.#input = new Uint8Array();
      this.#outputs = [];
    }
  }

  #imports(): Record<string, (...values: number[]) => unknown> {
    // WebAssembly passes addresses as signed integers.
    const view = (start: number, length: number) =>
      new Uint8Array(this.#exports.memory.buffer, start >>> 0, length >>> 0);
    return {
      now: () => Date.now(),
      input_length: () => this.#input.length,
      input: (start, length) => view(start, length).set(this.#input),
      random: (start, length) => crypto.getRandomValues(view(start, length)),
      matches: (start, length) => this.#matcher?.(fromUtf8(view(start, length))),
      output: (kind, kindLength, start, length) => {
        const data = view(start, length).slice();
        this.#outputs.push({ kind: fromUtf8(view(kind, kindLength)), data });
      },
    };
  }
}
