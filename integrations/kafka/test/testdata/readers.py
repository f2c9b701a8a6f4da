"""Does with librdkafka what Readers.java does. The argument is the brokers."""

import os
import sys
import threading

from confluent_kafka import Consumer, KafkaException

leaves = threading.Event()


def consume(group):
    def report(verb, partition, number=0):
        os.write(1, f"{group} {verb} {partition} {number}\n".encode())

    def reporter(verb):
        return lambda _, partitions: [report(verb, p.partition) for p in partitions]

    consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": group, "group.protocol": group})
    consumer.subscribe(["in"], on_assign=reporter("got"), on_revoke=reporter("gave"))
    while not leaves.is_set():
        record = consumer.poll(0.3)
        if record is None:
            continue
        if record.error():
            raise KafkaException(record.error())
        report("read", record.partition(), record.value().decode())
    consumer.close()


def give_up(failure):
    print(repr(failure.exc_value), file=sys.stderr, flush=True)
    os._exit(1)


threading.excepthook = give_up
for name in ("classic", "consumer"):
    threading.Thread(target=consume, args=(name,)).start()
sys.stdin.read()
leaves.set()
