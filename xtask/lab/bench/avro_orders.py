"""Orders in Avro, in the branch that the variables name: avro_orders.py write SCHEMAS MEGABYTES, or avro_orders.py print"""

import itertools
import json
import os
import random
import sys

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import SerializationContext

KAFKA = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
CONTEXT = SerializationContext("orders", "value")
registry = SchemaRegistryClient({"url": os.environ["SCHEMA_REGISTRY_URL"]})


def record(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": key, "type": one} for key, one in fields.items()]}


def schema(name):
    items = {"type": "array", "items": record("Item", sku="string", count="int", price="double")}
    return json.dumps(record(name, id="long", customer="string", paid="boolean", note=["null", "string"], items=items))


def order(number):
    def text(size):
        return random.randbytes(size // 2).hex()

    items = [{"sku": text(16), "count": count, "price": random.randrange(10**5) / 100} for count in range(number % 9)]
    note = text(120) if number % 2 else None
    return {"id": random.getrandbits(50), "customer": text(32), "paid": True, "note": note, "items": items}


def write(schemas, megabytes):
    """Without schemas the records are bare text."""
    random.seed(1)
    for number in range(1, schemas):
        registry.register_schema(f"topic{number}-value", Schema(schema(f"Order{number}")))
    serialise = AvroSerializer(registry, schema("Order")) if schemas else lambda value, _: json.dumps(value)
    values = itertools.cycle(serialise(order(number), CONTEXT) for number in range(100_000))
    producer, left = Producer(KAFKA | {"enable.idempotence": True}), megabytes * 10**6
    while left > 0:
        for value in itertools.islice(values, 5000):
            producer.produce("orders", value, partition=0)
            left -= len(value)
        producer.flush()


def print_all():
    consumer, read = Consumer(KAFKA | {"group.id": "bench", "enable.auto.commit": False}), AvroDeserializer(registry)
    partition = TopicPartition("orders", 0, 0)
    _, left = consumer.get_watermark_offsets(partition)
    consumer.assign([partition])
    while left > 0:
        for one in consumer.consume(min(left, 1000)):
            value = read(one.value(), CONTEXT)
            print(json.dumps({"partition": 0, "offset": one.offset(), "timestamp": one.timestamp()[1], "value": value}))
            left -= 1


if sys.argv[1] == "write":
    write(*map(int, sys.argv[2:]))
else:
    print_all()
