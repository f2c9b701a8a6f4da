"""Drives aiokafka; see TestOtherClients for the commands."""

import asyncio
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

BROKER = sys.argv[1]


async def follow(topic):
    async with AIOKafkaConsumer(topic, bootstrap_servers=BROKER, auto_offset_reset="earliest") as consumer:
        async for m in consumer:
            print(f"{topic} {m.offset} {m.key.decode()}={(m.value or b'').decode()}", flush=True)


async def main():
    followers = []
    async with AIOKafkaProducer(bootstrap_servers=BROKER, enable_idempotence=True) as producer:
        while words := (await asyncio.to_thread(sys.stdin.readline)).split():
            if words[0] == "follow":
                followers.append(asyncio.create_task(follow(words[1])))
                continue
            await producer.send_and_wait(words[1], key=words[2].encode(), value=words[3].encode())
            print("sent", words[3], flush=True)


asyncio.run(main())
