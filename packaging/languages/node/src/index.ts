/// <reference lib="esnext.disposable" preserve="true" />

import { spawn } from "node:child_process";
import { once } from "node:events";
import type { Socket } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

/** kbo removes the branch when this command ends, which it does with its input, and so with this process. */
const HOLD = ': "${KBO_STATE_DIR:?TMPDIR is not writable}"; printf "%s\\n" "$KBO_BRANCH"; read -r _ || true';

/** The line that it prints. */
interface Told {
  endpoints: { service: string; address: string }[];
  state_dir: string;
  no_registry?: string;
}

/** A running Kafka that nobody else uses. */
export interface Branch extends AsyncDisposable {
  readonly bootstrapServers: string;
  /** The address of the branch's own Schema Registry. If it has none, this throws a `KboError` that says why. */
  readonly schemaRegistryUrl: string;
  /** An empty folder for the state of a stream processor. It goes with the branch. */
  readonly stateDir: string;
  /** Removes the branch, as the end of an `await using` does. */
  readonly close: () => Promise<void>;
}

export interface BranchSettings {
  /** Options of `kbo branch`. */
  options?: readonly string[];
  /** Where kbo looks for the file, a kbo.toml or a Compose project. */
  cwd?: string | URL;
}

/** kbo has failed. The text is its message and its hint. */
export class KboError extends Error {
  override readonly name = "KboError";

  constructor(
    message: string,
    readonly exitCode: number | null = null,
  ) {
    super(message);
  }
}

/** Starts a Kafka that serves a seed file or a named backup, or without a seed an empty one. */
export async function branch(seed?: string | URL, { options = [], cwd }: BranchSettings = {}): Promise<Branch> {
  if (process.platform === "win32") {
    throw new KboError("kbo does not run on Windows itself; run the tests in WSL");
  }
  const source = typeof seed === "object" ? fileURLToPath(seed) : (seed ?? "--empty");
  const command = ["branch", source, "--quiet", ...options, "--", "/bin/sh", "-c", HOLD];
  // In a session of its own, kbo can still clear up when the test run is killed with its whole group.
  const child = spawn(join(__dirname, "../bin/kbo.bin"), command, { cwd, detached: true });
  const handles = [child, child.stdout as Socket, child.stderr as Socket];
  const messages: string[] = [];
  const newMessages = (): string => messages.splice(0).join("");
  child.stderr.setEncoding("utf8").on("data", (text: string) => messages.push(text));
  child.on("error", (error) => messages.push(`cannot run kbo in ${cwd ?? process.cwd()}: ${error.message}`));
  const exit = new Promise<number | null>((resolve) => child.on("close", resolve));

  const close = async (): Promise<void> => {
    handles.forEach((handle) => handle.ref());
    child.stdin.destroy();
    const code = await exit;
    if (code !== 0) {
      throw new KboError(newMessages().trim() || `kbo has ended with ${code ?? child.signalCode}`, code);
    }
    process.stderr.write(newMessages());
  };

  const line = once(createInterface(child.stdout), "line") as Promise<[string]>;
  const [text] = await Promise.race([line, exit.then(() => [])]);
  const told = text ? (JSON.parse(text) as Told) : undefined;
  const address = (service: string): string | undefined => told?.endpoints.find((one) => one.service === service)?.address;
  const bootstrapServers = address("kafka");
  if (!told || !bootstrapServers) {
    await close();
    throw new KboError("kbo has started no branch", 0);
  }
  process.stderr.write(newMessages());
  // A branch that a test forgets must not keep the process alive.
  handles.forEach((handle) => handle.unref());
  const registry = address("schema_registry");
  const started: Branch = {
    bootstrapServers,
    get schemaRegistryUrl() {
      if (registry === undefined) {
        throw new KboError(told.no_registry ?? "");
      }
      return registry;
    },
    stateDir: told.state_dir,
    close,
    [Symbol.asyncDispose]: close,
  };
  // Spreading or logging the branch reads all that is enumerable, and must not throw.
  return Object.defineProperty(started, "schemaRegistryUrl", { enumerable: registry !== undefined });
}
