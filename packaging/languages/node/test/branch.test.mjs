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
  assert.throws(() => kafka.schemaRegistryUrl, { name: "KboError", message: /--with-registry/ });
  assert.doesNotThrow(() => JSON.stringify({ ...kafka }));
  await kafka[Symbol.asyncDispose]();
  assert(!existsSync(kafka.stateDir));
  assert(!output("npx", "--no", "--", "kbo", "branches").includes(kafka.bootstrapServers));
  await kafka.close();
});

test("without a seed it is empty, has a registry, and need not be closed", async () => {
  const kafka = { ...(await branch()) };
  assert.doesNotMatch(topics(kafka), /customers/);
  assert.deepEqual(await (await globalThis.fetch(`${kafka.schemaRegistryUrl}/subjects`)).json(), []);
});

test("an error has the message and the hint", async () => {
  const expected = { name: "KboError", exitCode: 2, message: /is no host name.*use letters/s };
  await assert.rejects(branch("seed.tar", { options: ["--hostname", "a b"] }), expected);
  await assert.rejects(branch("seed.tar", { cwd: "nowhere" }), /cannot run kbo in nowhere/);
});
