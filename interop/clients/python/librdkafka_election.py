"""The librdkafka producers of the election benchmark.

bench/src/elect/clients.rs describes the arguments and the client ids.
"""

import itertools
import select
import sys
import time
from collections.abc import Iterator
from functools import partial

from confluent_kafka import Producer
from librdkafka_outage import now_ms, on_delivery, report

PERIOD_MS = 100
RECORD_BYTES = 100


def is_parent_running() -> bool:
    # The input closes, and so becomes readable, when the parent process exits.
    return not select.select([sys.stdin], [], [], 0)[0]


def produce(bootstrap: str, topic: str, partitions: Iterator[int], rate: int, client: str) -> None:
    producer = Producer({"bootstrap.servers": bootstrap})
    scheduled = now_ms() // PERIOD_MS * PERIOD_MS
    while is_parent_running():
        scheduled += PERIOD_MS
        while (left := scheduled - now_ms()) > 0:
            producer.poll(left / 1000)
        value = f"{client} {scheduled}".ljust(RECORD_BYTES)
        callback = partial(on_delivery, client, scheduled)
        for partition in itertools.islice(partitions, rate * PERIOD_MS // 1000):
            report("sent", client, partition, scheduled, None)
            producer.produce(topic, value, partition=partition, on_delivery=callback)


def produce_background(bootstrap: str, topic: str, partitions: Iterator[int], rate: int) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 0})
    while is_parent_running():
        producer.produce(topic, b"x", partition=next(partitions))
        producer.poll(0)
        time.sleep(1 / rate)


def main() -> None:
    bootstrap, topic, count, rate, *clients = sys.argv[1:]
    partitions = itertools.cycle(range(int(count)))
    if clients:
        produce(bootstrap, topic, partitions, int(rate), clients[0])
    else:
        produce_background(bootstrap, topic, partitions, int(rate))


if __name__ == "__main__":
    main()
