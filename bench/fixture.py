"""One sample of `bench/run fixture`. Prints the milliseconds of each phase, in JSON.

Usage: fixture.py klamm | kfake PROGRAM | running BOOTSTRAP_SERVERS
"""

import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from klamm import Cluster

TIMEOUT_SECONDS = 60


@contextmanager
def start_cluster(arguments: list[str]) -> Iterator[str]:
    """Yields the bootstrap servers."""
    match arguments:
        case ["klamm"]:
            with Cluster() as cluster:
                yield cluster.bootstrap_servers
        case ["kfake", program]:
            with subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
                assert child.stdout
                yield child.stdout.readline().decode().strip()
        case ["running", servers]:
            yield servers
        case _:
            sys.exit(__doc__)


def expect_record(consumer: Consumer) -> None:
    assert [record.value() for record in consumer.consume(1, TIMEOUT_SECONDS)] == [b"record"]


def run_clients(servers: str, end: Callable[[str], None]) -> None:
    config: dict[str, Any] = {"bootstrap.servers": servers, "log_level": 4}
    admin = AdminClient(config)
    admin.create_topics([NewTopic("orders", 1, 3)])["orders"].result(TIMEOUT_SECONDS)
    end("create")
    producer = Producer({**config, "acks": "all"})
    producer.produce("orders", b"record")
    assert producer.flush(TIMEOUT_SECONDS) == 0
    end("produce")
    config |= {"auto.offset.reset": "earliest", "enable.auto.commit": "false"}
    consumer = Consumer({**config, "group.id": "assigned"})
    consumer.assign([TopicPartition("orders", 0, 0)])
    expect_record(consumer)
    end("consume")
    member = Consumer({**config, "group.id": "subscribed"})
    member.subscribe(["orders"])
    expect_record(member)
    end("group")
    consumer.close()
    member.close()


def main() -> None:
    phases = {}
    began = time.perf_counter()

    def end(phase: str) -> None:
        nonlocal began
        now = time.perf_counter()
        phases[phase], began = (now - began) * 1e3, now

    with start_cluster(sys.argv[1:]) as servers:
        end("start")
        run_clients(servers, end)
        end("close")
    end("teardown")
    print(json.dumps(phases))


if __name__ == "__main__":
    main()
