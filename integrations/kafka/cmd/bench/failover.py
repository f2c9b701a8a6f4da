"""Kills a gateway, and prints the seconds until each partition of a topic has taken a record."""

import os
import signal
import sys
import time

from confluent_kafka import KafkaError, Message, Producer

seeds, topic = sys.argv[1:3]
partitions, gateway = map(int, sys.argv[3:5])
producer = Producer({"bootstrap.servers": seeds, "enable.idempotence": True, "log_level": 0})


def delivered(error: KafkaError | None, _: Message) -> None:
    if error:
        sys.exit(str(error))


def touch() -> None:
    for partition in range(partitions):
        producer.produce(topic, b"x", partition=partition, on_delivery=delivered)
    if producer.flush(120):
        sys.exit("some records were not delivered")


touch()
began = time.monotonic()
os.kill(gateway, signal.SIGKILL)
touch()
print(time.monotonic() - began)
