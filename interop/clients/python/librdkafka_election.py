"""The librdkafka producer of the election benchmark.

bench/src/elect/clients.rs describes the arguments and the client ids.
"""

import itertools
import select
import sys
from functools import partial

from confluent_kafka import Producer
from librdkafka_outage import now_ms, on_delivery, report

CLIENT = "1"


def main() -> None:
    bootstrap, topic = sys.argv[1:3]
    count, period_ms, burst = map(int, sys.argv[3:])
    producer = Producer({"bootstrap.servers": bootstrap})
    partitions = itertools.cycle(range(count))
    scheduled = now_ms() // period_ms * period_ms
    # The input closes, and so becomes readable, when the parent process exits.
    while not select.select([sys.stdin], [], [], 0)[0]:
        scheduled += period_ms
        while (left := scheduled - now_ms()) > 0:
            producer.poll(left / 1000)
        value, callback = f"{CLIENT} {scheduled}", partial(on_delivery, CLIENT, scheduled)
        for partition in itertools.islice(partitions, burst):
            report("sent", CLIENT, partition, scheduled, None)
            producer.produce(topic, value, partition=partition, on_delivery=callback)


if __name__ == "__main__":
    main()
