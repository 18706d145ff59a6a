"""Confluent's serialisers for Python, with the records of shop.json: shop.py FUNCTION [ARGUMENT...]"""

import json
import os
import subprocess
import sys
from decimal import Decimal
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    SchemaRegistryError,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf.json_format import ParseDict
from payment_pb2 import Payment

SCHEMAS, TOPICS = json.loads(Path("shop.json").read_text()).values()
MONEY = [SchemaReference("shop.Money", "money", 1)]
KAFKA = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
registry = SchemaRegistryClient({"url": os.environ["SCHEMA_REGISTRY_URL"]})

# JavaScript has no such numbers. Each field has its type, its value, and what `kbo cat` prints if that differs.
DECIMAL = {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 10}
EXACT = {
    "long": ("long", 2**63 - 1),
    "decimal": (DECIMAL, Decimal("-12345678901234567890.0123456789")),
    "bytes": ("bytes", b"\0\xff", "AP8="),
    "time": ({"type": "long", "logicalType": "timestamp-millis"}, 1795316400000),
}


def value_of(topic):
    entry = TOPICS[topic]
    if entry["type"] != "PROTOBUF":
        return entry["value"]
    return ParseDict(entry["value"], Payment.Receipt() if topic == "receipts" else Payment())


def order_with(**field):
    order = SCHEMAS["orders"]
    return Schema(json.dumps(order | {"fields": [*order["fields"], field]}), "AVRO", MONEY)


def send(topic, value, **more):
    errors, producer = [], Producer(KAFKA)
    producer.produce(topic, value, partition=0, on_delivery=lambda error, _: errors.append(error), **more)
    producer.flush(60)
    assert errors == [None], errors


def receive(counts):
    consumer = Consumer(KAFKA | {"group.id": "python", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0) for topic in counts])
    records = consumer.consume(sum(counts.values()), 120)
    assert len(records) == sum(counts.values()), records
    return records


def write(place):
    """`place` is where the id of the schema goes: `prefix` or `header`."""
    conf = {"schema.id.serializer": header_schema_id_serializer} if place == "header" else {}
    registry.register_schema("money", Schema(json.dumps(SCHEMAS["money"])))
    for topic, serialise in {
        "orders": AvroSerializer(registry, Schema(json.dumps(SCHEMAS["orders"]), "AVRO", MONEY), conf=conf),
        "payments": ProtobufSerializer(Payment, registry, conf),
        "receipts": ProtobufSerializer(Payment.Receipt, registry, conf),
        "reviews": JSONSerializer(json.dumps(SCHEMAS["reviews"]), registry, conf=conf),
    }.items():
        context = SerializationContext(topic, "value", [])
        send(topic, serialise(value_of(topic), context), headers=context.headers)

    # Java's serialiser registers Protobuf as text. Apicurio cannot turn that into the descriptor that this one needs.
    registry.register_schema("money-text", Schema(Path("money.proto").read_text(), "PROTOBUF"))
    text = Schema(Path("payment.proto").read_text(), "PROTOBUF", [SchemaReference("money.proto", "money-text", 1)])
    number = registry.register_schema("refunds-value", text)
    send("refunds", b"\0" + number.to_bytes(4) + b"\0" + value_of("refunds").SerializeToString())

    fields = [{"name": name, "type": field[0]} for name, field in EXACT.items()]
    exact = AvroSerializer(registry, json.dumps({"type": "record", "name": "Exact", "fields": fields}), conf=conf)
    headers = []
    key = AvroSerializer(registry, '"string"', conf=conf)("k", SerializationContext("exact", "key", headers))
    value = exact({name: field[1] for name, field in EXACT.items()}, SerializationContext("exact", "value", headers))
    send("exact", value, key=key, headers=headers)


def check(name, rounds="1"):
    readers = {"AVRO": AvroDeserializer(registry), "JSON": JSONDeserializer(None, schema_registry_client=registry)}
    for record in receive({topic: len(entry["by"]) * int(rounds) for topic, entry in TOPICS.items()}):
        topic, expected = record.topic(), value_of(record.topic())
        read = readers.get(TOPICS[topic]["type"]) or ProtobufDeserializer(type(expected), {}, registry)
        found = read(record.value(), SerializationContext(topic, "value", record.headers()))
        assert found == expected, (topic, found)

    value, context = value_of("orders") | {name: 1}, SerializationContext("orders", "value")
    send("orders", AvroSerializer(registry, order_with(name=name, type="int", default=0))(value, context))
    assert readers["AVRO"](receive({"orders": 2 * int(rounds) + 1})[-1].value(), context) == value
    with pytest.raises(SchemaRegistryError, match="status code 409"):
        registry.register_schema("orders-value", order_with(name="without_default", type="int"))
    assert registry.get_versions("orders-value") == [1, 2]


def decode(seed, rounds="1"):
    def cat(topic):
        lines = subprocess.check_output(["kbo", "cat", seed, topic, "--decode"]).splitlines()
        return [json.loads(line, parse_float=Decimal) for line in lines]

    for topic, entry in TOPICS.items():
        records = cat(topic)
        assert [record["value"] for record in records] == [entry["value"]] * len(entry["by"]) * int(rounds), records
        assert {registry.get_schema(record["value_schema_id"]).schema_type for record in records} == {entry["type"]}
    found = [(record["key"], record["value"]) for record in cat("exact")]
    assert found == [("k", {name: field[-1] for name, field in EXACT.items()})] * int(rounds), found


globals()[sys.argv[1]](*sys.argv[2:])
