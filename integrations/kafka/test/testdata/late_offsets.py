"""Finds the coordinator of a group, and fetches its offsets only after a line of input.

The arguments are the brokers and the group. It prints the first record of the topic "spread".
"""

import sys

from confluent_kafka import Consumer, TopicPartition

consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": sys.argv[2], "auto.offset.reset": "earliest"})
consumer.committed([TopicPartition("spread", 0)], timeout=60)
print("connected", flush=True)
sys.stdin.readline()
consumer.assign([TopicPartition("spread", 0)])
record = consumer.poll(60)
print(record.error() or record.value().decode())
