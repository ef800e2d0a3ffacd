// A kafkajs producer with default settings, whose argument is the bootstrap servers. It sends a
// record for each input line "TOPIC PARTITION VALUE", and prints "VALUE OFFSET" or "VALUE ERROR".
'use strict';

const { createInterface } = require('node:readline');
const { Kafka, logLevel } = require('kafkajs');

async function main() {
  const kafka = new Kafka({ brokers: process.argv[2].split(','), logLevel: logLevel.NOTHING });
  const producer = kafka.producer();
  await producer.connect();
  for await (const line of createInterface({ input: process.stdin })) {
    const [topic, partition, value] = line.split(' ');
    producer.send({ topic, messages: [{ partition: Number(partition), value }] }).then(
      ([{ baseOffset }]) => console.log(value, baseOffset),
      (error) => console.log(value, error.name),
    );
  }
  // The input closes when the parent process exits.
  process.exit(0);
}

main();
