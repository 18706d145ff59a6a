// Runs against the installed package, in a folder with seed.tar.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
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

test("a branch of a folder tells what was written, and stays for a failed test", async () => {
  mkdirSync("typed", { recursive: true });
  writeFileSync("typed/orders.jsonl", '{"key":"c1","value":"old"}');
  const kafka = await branch("typed", { options: ["--keep-failed"] });
  const input = 'c2|{"id":9007199254740993,"sum":0.10,"rate":0.12345678901234567890}';
  execFileSync("kcat", ["-b", kafka.bootstrapServers, "-P", "-t", "orders", "-K|"], { input });
  const value = { id: 9007199254740993n, sum: 0.1, rate: "0.12345678901234567890" };
  assert.deepEqual(await kafka.written(), [{ topic: "orders", partition: 0, offset: 1, key: "c2", value }]);
  assert.match(await kafka.explain("adds an order"), /1 committed record.*"key":"c2"/s);
  await kafka.close();
  assert.match(output("npx", "--no", "--", "kbo", "branches"), /typed .* adds an order/);
  output("npx", "--no", "--", "kbo", "branches", "remove", kafka.name);
});
