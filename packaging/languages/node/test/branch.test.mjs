// Runs against the installed package, in a folder with seed.tar.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, readdirSync } from "node:fs";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { branch } from "kbo";

const output = (program, ...args) => execFileSync(program, args, { encoding: "utf8", timeout: 120_000 });
const topics = (kafka) => output("kcat", "-b", kafka.bootstrapServers, "-L");

test("a branch serves its seed, and goes with its state", async () => {
  const kafka = await branch(pathToFileURL("seed.tar"));
  assert.match(topics(kafka), /customers/);
  assert.deepEqual(readdirSync(kafka.stateDir), []);
  await kafka[Symbol.asyncDispose]();
  assert(!existsSync(kafka.stateDir));
  assert(!output("npx", "--no", "--", "kbo", "branches").includes(kafka.bootstrapServers));
  await kafka.close();
});

test("without a seed it is empty, and need not be closed", async () => {
  assert.doesNotMatch(topics(await branch()), /customers/);
});

test("an error has the message and the hint", async () => {
  const expected = { name: "KboError", exitCode: 2, message: /is no host name.*use letters/s };
  await assert.rejects(branch("seed.tar", { options: ["--hostname", "a b"] }), expected);
  await assert.rejects(branch("seed.tar", { cwd: "nowhere" }), /cannot run kbo in nowhere/);
});
