// Confluent's serialisers for JavaScript and the reader of KafkaJS, with the records of shop.json. The arguments are those of shop.py.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createFileRegistry, fromBinary, fromJson, toJson } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import confluent from "@confluentinc/schemaregistry";
import { SchemaRegistry } from "@kafkajs/confluent-schema-registry";
import { Kafka, logLevel } from "kafkajs";
import shop from "./shop.json" with { type: "json" };

const { KAFKA_BOOTSTRAP_SERVERS, SCHEMA_REGISTRY_URL } = process.env;
const kafka = new Kafka({ brokers: [KAFKA_BOOTSTRAP_SERVERS], logLevel: logLevel.NOTHING, retry: { retries: 10 } });
const registry = new confluent.SchemaRegistryClient({ baseURLs: [SCHEMA_REGISTRY_URL] });
const messages = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync("shop.pb")));
const NAMES = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "Json" };
const serde = (type, role, conf) => new confluent[NAMES[type] + role](registry, confluent.SerdeType.VALUE, conf);

async function write(place) {
  const producer = kafka.producer();
  await producer.connect();
  for (const [topic, { type, by, message, value }] of Object.entries(shop.topics).filter(([, { by }]) => by.includes("node"))) {
    // For Avro and JSON, these serialisers register only a schema that they infer from the value.
    const conf = message || by.length === 1 ? { autoRegisterSchemas: true } : { useLatestVersion: true };
    const schemaIdSerializer = place === "header" ? confluent.HeaderSchemaIdSerializer : undefined;
    const serialiser = serde(type, "Serializer", { ...conf, schemaIdSerializer, ...(message && { registry: messages }) });
    const headers = {};
    const bytes = await serialiser.serialize(topic, message ? fromJson(messages.getMessage(message), value) : value, headers);
    await producer.send({ topic, messages: [{ value: bytes, headers, partition: 0 }] });
  }
  await producer.disconnect();
}

async function receive(count) {
  const [consumer, records, all] = [kafka.consumer({ groupId: "node", maxWaitTimeInMs: 100 }), [], Promise.withResolvers()];
  await consumer.subscribe({ topics: Object.keys(shop.topics), fromBeginning: true });
  await consumer.run({ eachMessage: async (record) => records.push(record) === count && all.resolve() });
  await all.promise;
  await consumer.disconnect();
  return records;
}

async function check(name, rounds = 1) {
  const kafkajs = new SchemaRegistry({ host: SCHEMA_REGISTRY_URL });
  for (const { topic, message: record } of await receive(Object.values(shop.topics).flatMap(({ by }) => by).length * rounds)) {
    const { type, message, value } = shop.topics[topic];
    const descriptor = message && messages.getMessage(message);
    const plain = (json) => (message ? toJson(descriptor, fromJson(descriptor, json)) : json);
    const found = await serde(type, "Deserializer", {}).deserialize(topic, record.value, record.headers);
    assert.deepEqual(message ? toJson(descriptor, found) : JSON.parse(JSON.stringify(found)), plain(value));
    // KafkaJS knows neither headers nor the indexes of nested messages.
    if (!record.headers.__value_schema_id && topic !== "receipts") {
      assert.deepEqual(plain(JSON.parse(JSON.stringify(await kafkajs.decode(record.value)))), plain(value));
    }
  }

  const { orders } = shop.schemas;
  const schema = JSON.stringify({ ...orders, fields: [...orders.fields, { name, type: "int", default: 0 }] });
  const next = { schema, references: [{ name: "shop.Money", subject: "money", version: 1 }] };
  const id = await registry.register("orders-value", next, false);
  assert.equal(await kafkajs.getLatestSchemaId("orders-value"), id);
  assert.deepEqual(await registry.getAllVersions("orders-value"), [1, 2]);
  const text = { type: "PROTOBUF", schema: `syntax = "proto3"; message Note { string ${name} = 1; }` };
  assert.equal((await kafkajs.register(text, { subject: "notes-value" })).id, id + 1);
}

await { write, check }[process.argv[2]](...process.argv.slice(3));
