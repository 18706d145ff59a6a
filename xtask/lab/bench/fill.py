"""Adds topics of three partitions, with a hundred records in each: fill.py BOOTSTRAP FIRST_TOPIC END."""

import sys

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

config = {"bootstrap.servers": sys.argv[1]}
topics = [f"topic{number}" for number in range(int(sys.argv[2]), int(sys.argv[3]))]
admin = AdminClient(config)
for created in admin.create_topics([NewTopic(topic, 3) for topic in topics]).values():
    created.result()
errors: list[object] = []
producer = Producer(config | {"enable.idempotence": True, "queue.buffering.max.messages": 0})
for topic in topics:
    for number in range(300):
        value = f"{number:100}"
        producer.produce(topic, value, partition=number % 3, on_delivery=lambda error, _: errors.append(error))
if producer.flush(300) or any(errors):
    sys.exit("not all records were written")
