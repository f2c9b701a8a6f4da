"""Produces and consumes with confluent-kafka. The argument is the brokers."""

import sys

from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

to = {"bootstrap.servers": sys.argv[1]}
admin = AdminClient(to)
admin.create_topics([NewTopic("py", 4)])["py"].result()
for codec in ["gzip", "snappy", "lz4", "zstd"]:
    producer = Producer(to | {"enable.idempotence": True, "compression.type": codec})
    sent = {f"{codec} {i}".encode() * 20 for i in range(500)}
    for value in sent:
        producer.produce("py", value, key=value, headers={"codec": codec})
    assert producer.flush(120) == 0
    # Each consumer continues where the last one has committed.
    consumer = Consumer(to | {"group.id": "py", "auto.offset.reset": "earliest"})
    consumer.subscribe(["py"])
    assert {consumer.poll(120).value() for _ in sent} == sent
    consumer.commit(asynchronous=False)
    consumer.close()
try:
    Producer(to | {"transactional.id": "x"}).init_transactions(20)
except KafkaException as refusal:
    print(refusal.args[0].fatal(), refusal.args[0].str())
