// Drives kafkajs; see TestOtherClients for the commands.
const readline = require("node:readline");
const { Kafka, logLevel } = require("kafkajs");

const kafka = new Kafka({ brokers: [process.argv[2]], logLevel: logLevel.NOTHING });

async function follow(topic) {
  const consumer = kafka.consumer({ groupId: `kafkajs-${topic}` });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ message }) => console.log(`${topic} ${message.offset} ${message.key}=${message.value ?? ""}`),
  });
}

async function main() {
  const producer = kafka.producer({ idempotent: true });
  await producer.connect();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [command, topic, key, value] = line.split(" ");
    if (command === "follow") {
      await follow(topic);
      continue;
    }
    await producer.send({ topic, messages: [{ key, value }] });
    console.log(`sent ${value}`);
  }
}

main();
