"""Tests that each get a Kafka, from kbo's fixture or from Testcontainers."""

import os

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic


@pytest.fixture(params=["branch", "container"])
def bootstrap(request):
    if request.param == "branch":
        yield request.getfixturevalue("kafka").bootstrap_servers
    else:
        from testcontainers.kafka import KafkaContainer

        with KafkaContainer(os.environ["IMAGE"]).with_kraft() as container:
            yield container.get_bootstrap_server()


@pytest.mark.parametrize("number", range(int(os.environ["TESTS"])))
def test_a_group_reads_its_order(bootstrap, number):
    config = {"bootstrap.servers": bootstrap, "broker.address.family": "v4"}
    admin = AdminClient(config)
    admin.create_topics([NewTopic("orders", 1)])["orders"].result()
    producer = Producer(config)
    producer.produce("orders", str(number))
    assert producer.flush(60) == 0
    consumer = Consumer(config | {"group.id": "test", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    assert int(consumer.poll(60).value()) == number
    consumer.close()
