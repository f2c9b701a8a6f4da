"""Runs the consumers that crowd_test.go asks for. The argument is the brokers."""

import os
import sys
import threading
import time

from confluent_kafka import Consumer


def consume(name, leaves):
    def printer(verb):
        def report(_, partitions):
            for p in partitions:
                os.write(1, f"{time.time_ns() // 1000} {name} {verb} {p.partition}\n".encode())

        return report

    settings = {"group.id": "crowd", "group.protocol": "consumer", "fetch.wait.max.ms": 2000}
    consumer = Consumer(settings | {"bootstrap.servers": sys.argv[1]})
    topic = "^cr.*" if name.endswith("1") else "crowd"
    consumer.subscribe([topic], on_assign=printer("got"), on_revoke=printer("gave"))
    while not leaves.is_set():
        consumer.poll(0.3)
    consumer.close()


members = {}
for line in sys.stdin:
    command, member = line.split()
    if command == "leave":
        members[member].set()
    else:
        members[member] = threading.Event()
        threading.Thread(target=consume, args=(member, members[member])).start()
