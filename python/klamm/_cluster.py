import re
import time
import warnings
from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields
from typing import Any, Literal, Self, TypeVar
from urllib.parse import quote

from klamm._errors import KlammError
from klamm._process import Process

_T = TypeVar("_T")
_POLL_SECONDS = 0.01
_IGNORED_PROPERTY = re.compile(r" WARN klamm_server::embedded: (.+) node=\d+$", re.MULTILINE)


@dataclass(frozen=True)
class Node:
    """A broker or controller, and the faults that are in effect on it.

    While no broker reaches the controllers, `is_stale` is true and `is_fenced` may be outdated.
    """

    id: int
    role: Literal["broker", "controller"]
    is_running: bool
    is_paused: bool
    is_isolated: bool
    is_disk_stalled: bool
    is_fenced: bool
    is_stale: bool


@dataclass(frozen=True)
class Partition:
    """A partition's metadata. `leader` is None unless a running broker leads it.

    While no broker reaches the controllers, this is the last known state, and `is_stale` is true.
    """

    partition: int
    leader: int | None
    leader_epoch: int
    replicas: list[int]
    isr: list[int]
    is_stale: bool


class Cluster:
    """Brokers and controllers in a `klamm up` process, on free ports of 127.0.0.1.

    The constructor returns once every broker is ready. Broker ids start at 1 and controller ids
    at 100. `properties` are Kafka properties for all nodes; one that is unknown or has no effect
    causes a warning. A fault is in effect when its method returns; one that is impossible in the
    node's state raises `RequestError`.
    """

    def __init__(
        self,
        brokers: int = 3,
        controllers: int = 1,
        properties: Mapping[str, str | int | bool] | None = None,
    ) -> None:
        flags = [f"--brokers={brokers}", f"--controllers={controllers}", "--log-level=info"]
        for key, value in (properties or {}).items():
            text = str(value).lower() if isinstance(value, bool) else value
            flags.append(f"--property={key}={text}")
        self._process = Process(flags)
        try:
            for message in sorted(set(_IGNORED_PROPERTY.findall(self.log()))):
                warnings.warn(message, stacklevel=2)
        except Warning:
            # A filter has turned the warning into an error, so the caller gets no cluster to close.
            self._process.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops the cluster and deletes its data. Raises `KlammError` if it had failed."""
        if status := self._process.close():
            tail = "\n".join(self.log().splitlines()[-20:])
            raise KlammError(f"klamm up exited with status {status}:\n{tail}")

    @property
    def bootstrap_servers(self) -> str:
        """The value for `bootstrap.servers`. A restarted broker keeps its port."""
        return str(self._process.ready["bootstrap_servers"])

    @property
    def page_url(self) -> str:
        """The URL of the control page, with the token."""
        return "{control_url}/#token={control_token}".format_map(self._process.ready)

    def log(self) -> str:
        """The log of all nodes so far, including the faults."""
        return self._process.log()

    def nodes(self) -> list[Node]:
        """The brokers, then the controllers."""
        state = self._process.request("GET", "state")
        return [_parse(Node, node | {"is_stale": state["is_stale"]}) for node in state["nodes"]]

    def create_topic(
        self, name: str, partitions: int = 1, replication_factor: int | None = None
    ) -> None:
        """Creates a topic, by default with one replica per broker, up to 3."""
        if partitions < 1 or (replication_factor is not None and replication_factor < 1):
            raise KlammError("partitions and replication_factor must be at least 1")
        topic = {"name": name, "partitions": partitions, "replication_factor": replication_factor}
        self._process.request("POST", "topics", topic)

    def partitions(self, topic: str) -> list[Partition]:
        """The latest metadata of a topic's partitions."""
        described = self._process.request("GET", f"topics/{quote(topic, safe='')}")
        stale = {"is_stale": described["is_stale"]}
        return [_parse(Partition, partition | stale) for partition in described["partitions"]]

    def leader(
        self, topic: str, partition: int = 0, *, other_than: int | None = None, timeout: float = 60
    ) -> int:
        """Waits until a running broker leads the partition, and returns its id.

        A paused or isolated broker remains the leader until it is fenced. Pass it as `other_than`
        to wait for its successor. Stale metadata does not count.
        """

        def find() -> int | None:
            partitions = self.partitions(topic)
            if not 0 <= partition < len(partitions):
                raise KlammError(f"topic {topic} has no partition {partition}")
            found = partitions[partition]
            if other_than not in (None, *found.replicas):
                raise KlammError(f"other_than must be one of {found.replicas}, not {other_than!r}")
            return None if found.is_stale or found.leader == other_than else found.leader

        other = "" if other_than is None else f" other than broker {other_than}"
        return self._wait(f"a leader of {topic}-{partition}{other}", find, timeout)

    def active_controller(self, *, timeout: float = 60) -> int:
        """Waits until a controller is active, and returns its id."""

        def find() -> int | None:
            active: int | None = self._process.request("GET", "state")["active_controller"]
            return active

        return self._wait("an active controller", find, timeout)

    def wait_until_in_sync(self, topic: str, *, timeout: float = 60) -> None:
        """Waits until each of a topic's partitions has a leader and all replicas in its ISR.

        A killed, paused or isolated broker does not count, even before it leaves the ISR.
        """

        def find() -> Literal[True] | None:
            nodes = self.nodes()
            live = {it.id for it in nodes if it.is_running and not (it.is_paused or it.is_isolated)}
            is_in_sync = all(
                it.leader and not it.is_stale and live.intersection(it.isr) == set(it.replicas)
                for it in self.partitions(topic)
            )
            return is_in_sync or None

        self._wait(f"full ISRs of {topic} with no killed, paused or isolated broker", find, timeout)

    def kill(self, node: int) -> None:
        """Stops a node as a crash would."""
        self._act(node, "kill")

    def stop(self, node: int) -> None:
        """Stops a node gracefully; a broker first hands over its partitions."""
        self._act(node, "stop")

    def start(self, node: int) -> None:
        """Restarts a killed or stopped node, with its data and on its port."""
        self._act(node, "start")

    def pause(self, broker: int) -> None:
        """Freezes a broker: its connections stay open, but transfer nothing."""
        self._act(broker, "pause")

    def resume(self, broker: int) -> None:
        """Ends `pause`."""
        self._act(broker, "resume")

    def isolate(self, node: int) -> None:
        """Partitions a node from all other nodes. Clients still reach it."""
        self._act(node, "isolate")

    def heal(self, node: int) -> None:
        """Ends `isolate`."""
        self._act(node, "heal")

    def stall_disk(self, broker: int) -> None:
        """Hangs a broker's appends to partition logs, while its heartbeats continue."""
        self._act(broker, "stall-disk")

    def resume_disk(self, broker: int) -> None:
        """Ends `stall_disk`."""
        self._act(broker, "resume-disk")

    def elect(self, election_type: Literal["preferred", "unclean"] = "preferred") -> int:
        """Runs an election on all partitions that need it, and returns how many got a leader.

        Raises `KlammError` if any of them fails; the other elections stay in effect.
        """
        result = self._process.request("POST", "elect", {"type": election_type})
        if failed := result["failed"]:
            first = "{topic}-{partition}: {error}".format_map(failed[0])
            hint = "; call wait_until_in_sync first" if election_type == "preferred" else ""
            total = len(failed) + result["elected"]
            raise KlammError(f"{len(failed)} of {total} elections failed ({first}){hint}")
        return int(result["elected"])

    def _act(self, node: int, action: str) -> None:
        if not isinstance(node, int):
            raise TypeError(f"a node id must be an int, not {node!r}")
        self._process.request("POST", f"nodes/{node:d}/{action}")

    def _wait(self, what: str, find: Callable[[], _T | None], timeout: float) -> _T:
        deadline = time.monotonic() + timeout
        while (found := find()) is None:
            if time.monotonic() >= deadline:
                is_stale = self._process.request("GET", "state")["is_stale"]
                cause = "; no broker reaches an active controller" if is_stale else ""
                raise KlammError(f"timed out after {timeout} s waiting for {what}{cause}")
            time.sleep(_POLL_SECONDS)
        return found


_Record = TypeVar("_Record", Node, Partition)


def _parse(record: type[_Record], document: Mapping[str, Any]) -> _Record:
    return record(**{field.name: document[field.name] for field in fields(record)})
