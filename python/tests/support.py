import os
import socket
import struct
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from confluent_kafka import KafkaError, Producer

from klamm import Cluster

ROOT = Path(__file__).parents[2]
IS_FULL = os.environ.get("KLAMM_FULL", "0") != "0"


def send(producer: Producer, value: bytes) -> str | None:
    """Sends a record to the topic `orders`, and returns the name of its error."""
    errors: list[KafkaError | None] = []
    producer.produce("orders", value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(60)
    (error,) = errors
    return error.name() if error else None


def values(cluster: Cluster, topic: str = "orders") -> list[bytes | None]:
    return [record.value for record in cluster.records(topic)]


def exchange(link: socket.socket, api: int, version: int, body: bytes) -> bytes:
    """Sends a request in a version without tagged fields, and returns the response's body."""
    link.sendall(struct.pack(">ihhih", 10 + len(body), api, version, 1, 0) + body)
    (size,) = struct.unpack(">i", link.recv(4, socket.MSG_WAITALL))
    return link.recv(size, socket.MSG_WAITALL)[4:]


def wait_until(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.01)


def processes_using(directory: Path) -> list[int]:
    """The live klamm processes whose temporary directory is `directory`."""
    pids = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "comm").read_text() == "klamm\n":
                variables = (process / "environ").read_bytes().split(b"\0")
                if b"TMPDIR=" + bytes(directory) in variables:
                    pids.append(int(process.name))
    return pids
