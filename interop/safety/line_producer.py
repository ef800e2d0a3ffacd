"""A librdkafka producer with default settings, whose argument is the bootstrap servers.

It sends a record for each input line "TOPIC PARTITION VALUE", and prints "VALUE OFFSET" or
"VALUE ERROR".
"""

import os
import sys
import threading

from confluent_kafka import KafkaError, KafkaException, Message, Producer


def report(value: str, outcome: object) -> None:
    # Two threads report, so a line must be a single write.
    os.write(sys.stdout.fileno(), f"{value} {outcome}\n".encode())


def on_delivery(error: KafkaError | None, message: Message) -> None:
    offset = -1 if message.offset() is None else message.offset()
    report(message.value().decode(), error.name() if error else offset)


def poll(producer: Producer) -> None:
    while True:
        producer.poll(1)


def main() -> None:
    producer = Producer({"bootstrap.servers": sys.argv[1]})
    threading.Thread(target=poll, args=(producer,), daemon=True).start()
    for line in sys.stdin:
        topic, partition, value = line.split()
        try:
            producer.produce(topic, value, partition=int(partition), on_delivery=on_delivery)
        except KafkaException as error:
            report(value, error.args[0].name())
    # The input closes when the parent process exits.
    os._exit(0)


if __name__ == "__main__":
    main()
