// Runs a real `hearth up` in a temporary directory.

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

export const ROOT = fileURLToPath(new URL("../../..", import.meta.url));
export const HEARTH = process.env.HEARTH_BIN ?? join(ROOT, "target/debug/hearth");

export interface Region {
  name: string;
  edge: string;
  admin: string;
}

export async function freePort(): Promise<number> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  return port;
}

export class Mesh {
  private constructor(
    private child: ChildProcess,
    private readonly directory: string,
    readonly regions: Region[],
    /** The link that creates the first admin, if a tenant has accounts. */
    readonly setupUrl: string,
  ) {}

  /** `world` is the content of a world file. By default the mesh has three regions. */
  static async up({ world, args = [] }: { world?: string; args?: string[] } = {}): Promise<Mesh> {
    const directory = await mkdtemp(join(tmpdir(), "hearth-"));
    const command = ["up", "--json", "--dev-login", "--no-backups"];
    command.push("--data", join(directory, "data"), ...args);
    if (world) {
      await writeFile(join(directory, "world.toml"), world);
      command.push("--world", join(directory, "world.toml"));
    }
    return Mesh.start(directory, command);
  }

  /** Starts a team's server, with a running backup. */
  static async team(url: string, args: string[] = []): Promise<Mesh> {
    const directory = await mkdtemp(join(tmpdir(), "hearth-"));
    const command = ["up", "--json", "--data", join(directory, "data"), ...args];
    command.push("--url", url, "--listen", `127.0.0.1:${new URL(url).port}`);
    command.push("--backup-to", `file://${directory}/backups`);
    return Mesh.start(directory, command);
  }

  private static async start(directory: string, command: string[]): Promise<Mesh> {
    const child = spawn(HEARTH, command, { stdio: ["ignore", "pipe", "pipe"] });
    process.once("exit", () => child.kill("SIGKILL"));
    let log = "";
    child.stderr.on("data", (text) => {
      log = (log + text).slice(-4_096);
    });
    for await (const line of createInterface(child.stdout)) {
      const status = JSON.parse(line);
      if (status.ready) return new Mesh(child, directory, status.regions, status.setup_url);
    }
    throw new Error(`hearth up ended before it was ready: ${log}`);
  }

  get backups(): string {
    return `file://${this.directory}/backups`;
  }

  region(name: string): Region {
    const region = this.regions.find((region) => region.name === name);
    if (!region) throw new Error(`the mesh has no region ${name}`);
    return region;
  }

  /** Runs a `hearth` command against this mesh, and returns its output. */
  async run(...args: string[]): Promise<string> {
    const env = { ...process.env, HEARTH_DATA: join(this.directory, "data") };
    return (await promisify(execFile)(HEARTH, args, { env })).stdout.trim();
  }

  async backUp(): Promise<void> {
    await this.run("backup", "create", "--to", this.backups);
  }

  /** Destroys the mesh, and starts it from the last backup at the same addresses. */
  async restore(): Promise<void> {
    if (this.child.kill("SIGKILL")) await once(this.child, "exit");
    await rm(join(this.directory, "data"), { recursive: true });
    await this.run("backup", "restore", "--from", this.backups);
    this.child = (await Mesh.start(this.directory, this.child.spawnargs.slice(1))).child;
  }

  async stop(): Promise<void> {
    if (this.child.kill("SIGKILL")) await once(this.child, "exit");
    await rm(this.directory, { recursive: true });
  }
}
