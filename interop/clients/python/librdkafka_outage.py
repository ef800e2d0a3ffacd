"""The librdkafka clients of the outage benchmark.

bench/src/outage/clients.rs describes the arguments and the output.
"""

import os
import sys
import threading
import time
from functools import partial
from typing import Any

from confluent_kafka import Consumer, KafkaError, Message, Producer

PARTITIONS = 6
PERIOD_MS = int(os.environ.get("OUTAGE_PERIOD_MS", "250"))
TUNED = {"socket.timeout.ms": 5000}


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def report(event: str, client: str, partition: int | None, sent: int, offset: int | None) -> None:
    line = f"{event} {client} {partition} {sent} {now_ms()} {-1 if offset is None else offset}\n"
    # Several threads report, so a line must be a single write.
    os.write(sys.stdout.fileno(), line.encode())


def on_delivery(client: str, sent: int, error: KafkaError | None, message: Message) -> None:
    event = "failed" if error else "acknowledged"
    report(event, client, message.partition(), sent, message.offset())


def produce(client: str, topic: str, config: dict[str, Any]) -> None:
    producer = Producer(config)
    while True:
        sent = now_ms()
        callback = partial(on_delivery, client, sent)
        for partition in range(PARTITIONS):
            report("sent", client, partition, sent, None)
            producer.produce(topic, f"{client} {sent}", partition=partition, on_delivery=callback)
        while (left := sent - sent % PERIOD_MS + PERIOD_MS - now_ms()) > 0:
            producer.poll(left / 1000)


def consume(client: str, topic: str, config: dict[str, Any]) -> None:
    consumer = Consumer({**config, "group.id": f"group-{client}"})
    consumer.subscribe([topic])
    while True:
        message = consumer.poll(1)
        if message is None:
            continue
        value = message.value()
        if message.error() or value is None:
            print(f"consumer {client}: {message.error()}", file=sys.stderr)
        else:
            report("read", client, message.partition(), int(value.split()[1]), message.offset())


def main() -> None:
    for argument in sys.argv[2:]:
        client, role, settings, topic = argument.split(",")
        config = {"bootstrap.servers": sys.argv[1], **(TUNED if settings == "tuned" else {})}
        run = produce if role == "producer" else consume
        threading.Thread(target=run, args=(client, topic, config), daemon=True).start()
    # The input closes when the parent process exits.
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    main()
