/// <reference lib="esnext.disposable" preserve="true" />

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import type { Socket } from "node:net";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

const PROGRAM = join(__dirname, "../bin/kbo.bin");
const FAILED = 90;
/**
 * kbo removes the branch when this command ends, which it does with its input, and so with this process.
 * A line there names a test that has failed.
 */
const HOLD =
  ': "${KBO_STATE_DIR:?TMPDIR is not writable}"; printf "%s\\n" "$KBO_BRANCH"; read -r test || exit 0; ' +
  `printf %s "$test" > "$KBO_STATE_DIR/kbo-failed-test"; exit ${FAILED}`;

/** The line that it prints. */
interface Told {
  name: string;
  endpoints: { service: string; address: string }[];
  state_dir: string;
  no_registry?: string;
}

/** A line of `kbo cat --decode` without its timestamp. */
export interface Written {
  topic: string;
  partition: number;
  offset: number;
  key: unknown;
  value: unknown;
  /** Such as `headers`, `value_schema_id` and `value_base64`. */
  [field: string]: unknown;
}

/** A running Kafka that nobody else uses. */
export interface Branch extends AsyncDisposable {
  /** The name by which the commands of kbo know it. */
  readonly name: string;
  readonly bootstrapServers: string;
  /** The address of the branch's own Schema Registry. If it has none, this throws a `KboError` that says why. */
  readonly schemaRegistryUrl: string;
  /** An empty folder for the state of a stream processor. It goes with the branch. */
  readonly stateDir: string;
  /**
   * The committed records that were written since the seed, by topic, partition and offset.
   * A whole number beyond 2^53 is a bigint, and any other that would lose digits is a string.
   */
  readonly written: (topic?: string) => Promise<Written[]>;
  /**
   * The first of those records and the broker's warnings, for the report of a failed test.
   * With the name of that test, `--keep-failed` keeps the branch.
   */
  readonly explain: (failedTest?: string) => Promise<string>;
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

/** What a command of kbo prints. */
function output(command: string[], cwd: string): Promise<string> {
  return new Promise((done, fail) => {
    execFile(PROGRAM, [...command, "--quiet"], { cwd, maxBuffer: Infinity }, (error, stdout, stderr) => {
      if (error) {
        fail(new KboError(stderr.trim() || error.message, typeof error.code === "number" ? error.code : null));
      } else {
        process.stderr.write(stderr);
        done(stdout);
      }
    });
  });
}

function keepingDigits(_key: string, value: unknown, context?: { source?: string }): unknown {
  const text = context?.source;
  if (typeof value !== "number" || text === undefined) {
    return value;
  }
  if (/^-?\d+$/.test(text)) {
    return Number.isSafeInteger(value) ? value : BigInt(text);
  }
  const digits = (number: string): string => number.replace(/e.*|\D/gi, "").replace(/^0+|0+$/g, "");
  return digits(text) === digits(String(value)) ? value : text;
}

function parseRecord(line: string): Written {
  const record = JSON.parse(line, keepingDigits) as Written;
  delete record.timestamp;
  return record;
}

/** Starts a Kafka that serves a seed file, a folder or a named backup, or without a seed an empty one. */
export async function branch(seed?: string | URL, { options = [], cwd }: BranchSettings = {}): Promise<Branch> {
  if (process.platform === "win32") {
    throw new KboError("kbo does not run on Windows itself; run the tests in WSL");
  }
  const source = typeof seed === "object" ? fileURLToPath(seed) : (seed ?? "--empty");
  const command = ["branch", source, "--quiet", ...options, "--", "/bin/sh", "-c", HOLD];
  // In a session of its own, kbo can still clear up when the test run is killed with its whole group.
  const child = spawn(PROGRAM, command, { cwd, detached: true });
  const handles = [child, child.stdout as Socket, child.stderr as Socket];
  const messages: string[] = [];
  const newMessages = (): string => messages.splice(0).join("");
  child.stderr.setEncoding("utf8").on("data", (text: string) => messages.push(text));
  child.on("error", (error) => messages.push(`cannot run kbo in ${cwd ?? process.cwd()}: ${error.message}`));
  const exit = new Promise<number | null>((done) => child.on("close", done));
  // If kbo has ended before it was told, its exit code says why.
  child.stdin.on("error", () => undefined);
  let failure: string | undefined;

  const close = async (): Promise<void> => {
    handles.forEach((handle) => handle.ref());
    child.stdin.end(failure === undefined ? "" : `${failure}\n`);
    const code = await exit;
    if (code !== 0 && code !== FAILED) {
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
  const folder = typeof cwd === "object" ? fileURLToPath(cwd) : resolve(cwd ?? ".");
  const started: Branch = {
    name: told.name,
    bootstrapServers,
    get schemaRegistryUrl() {
      if (registry === undefined) {
        throw new KboError(told.no_registry ?? "");
      }
      return registry;
    },
    stateDir: told.state_dir,
    written: async (topic) => {
      const lines = (await output(["cat", told.name, "--new", "--decode"], folder)).split("\n");
      const records = lines.filter((one) => one !== "").map(parseRecord);
      return records.filter((record) => topic === undefined || record.topic === topic);
    },
    explain: (failedTest) => {
      failure ??= failedTest;
      return output(["show", told.name], folder).catch(String);
    },
    close,
    [Symbol.asyncDispose]: close,
  };
  // Spreading or logging the branch reads all that is enumerable, and must not throw.
  return Object.defineProperty(started, "schemaRegistryUrl", { enumerable: registry !== undefined });
}
