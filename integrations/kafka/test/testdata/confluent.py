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

# A copy that is aborted, and then one that is committed. Each is by a new instance.
admin.create_topics([NewTopic("copy", 4)])["copy"].result()
from_start = to | {"auto.offset.reset": "earliest", "enable.auto.commit": False}
producers = []
for protocol, commits in [("classic", False), ("consumer", True)]:
    producer = Producer(to | {"transactional.id": "copier", "transaction.timeout.ms": 600_000})
    producers.append(producer)
    producer.init_transactions(120)
    consumer = Consumer(from_start | {"group.id": "copier", "group.protocol": protocol})
    consumer.subscribe(["py"])
    producer.begin_transaction()
    for _ in range(2000):
        producer.produce("copy", protocol, key=consumer.poll(120).key())
    assert producer.flush(120) == 0
    positions = consumer.position(consumer.assignment())
    producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), 120)
    (producer.commit_transaction if commits else producer.abort_transaction)(120)
    assert sum(max(p.offset, 0) for p in consumer.committed(positions, 120)) == 2000 * commits
    consumer.close()
consumer = Consumer(from_start | {"group.id": "reader"})
consumer.subscribe(["copy"])
assert {consumer.poll(120).value() for _ in range(2000)} == {b"consumer"}
consumer.close()
try:
    producers[0].begin_transaction()
    producers[0].produce("copy", "zombie")
    producers[0].commit_transaction(120)
except (KafkaException, SystemError) as refusal:
    print(refusal.__cause__ or refusal)
