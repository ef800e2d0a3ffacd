import re
import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any, Literal, Self
from urllib.parse import quote

from klamm._errors import KlammError
from klamm._fault import Fault
from klamm._process import Process
from klamm._record import Record, parse_record

_Configs = Mapping[str, str | int | bool]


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
    rack: str | None = None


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

    `failover="kafka"` replaces a failed leader only when its session expires, as Apache Kafka does;
    the default takes milliseconds. `secure` enables TLS, SASL and ACLs; see `client_config`.
    `racks` names the rack of each broker. `startup_errors` returns Apache Kafka's first errors for
    an auto-created topic and a new coordinator, where the brokers otherwise wait.
    `seed` selects another replica placement than that of the default, 0.

    Client faults take the keywords `topic`, `partition`, `group` and `client_id`, and then hit only
    the requests that match all of them.
    """

    def __init__(
        self,
        brokers: int = 3,
        controllers: int = 1,
        properties: _Configs | None = None,
        *,
        failover: Literal["klamm", "kafka"] = "klamm",
        secure: bool = False,
        racks: Sequence[str] | None = None,
        startup_errors: bool = False,
        seed: int | None = None,
    ) -> None:
        switches = {"secure": secure, "startup_errors": startup_errors}
        for name, value in switches.items():
            if not isinstance(value, bool):
                raise TypeError(f"{name} must be True or False, not {value!r}")
        if racks is not None and not _is_list_of_names(racks):
            raise TypeError(f"racks must be a list with one name for each broker, not {racks!r}")
        flags = [f"--brokers={brokers}", f"--controllers={controllers}", "--log-level=info"]
        flags += [f"--failover={failover}"]
        flags += ["--" + name.replace("_", "-") for name, is_on in switches.items() if is_on]
        flags += [] if seed is None else [f"--seed={seed}"]
        flags += [f"--rack={rack}" for rack in racks or []]
        flags += [f"--property={k}={v}" for k, v in _as_text("properties", properties).items()]
        self._process = Process(flags)
        try:
            for ignored in self._process.ready["ignored_properties"]:
                warnings.warn(ignored["message"], stacklevel=2)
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

    def client_config(self, client: Literal["librdkafka", "java"] = "librdkafka") -> dict[str, Any]:
        """The settings with which a client connects, with credentials if the cluster is secure."""
        if client not in ("librdkafka", "java"):
            raise KlammError(f'client must be "librdkafka" or "java", not {client!r}')
        if not (java_file := self._process.ready["client_config"]):
            return {"bootstrap.servers": self.bootstrap_servers}
        if client == "java":
            text = re.sub(r"\\(.)", r"\1", Path(java_file).read_text("utf-8"))
        else:
            text = Path(java_file).with_name("librdkafka.properties").read_text("utf-8")
        return dict(re.findall(r"^([\w.]+)=(.*)", text, re.MULTILINE))

    def log(self) -> str:
        """The log of all nodes so far, including the faults."""
        return self._process.log()

    def nodes(self) -> list[Node]:
        """The brokers, then the controllers."""
        state = self._process.request("GET", "state")
        return [_parse(Node, node | {"is_stale": state["is_stale"]}) for node in state["nodes"]]

    def create_topic(
        self,
        name: str,
        partitions: int = 1,
        replication_factor: int | None = None,
        *,
        configs: _Configs | None = None,
    ) -> None:
        """Creates a topic, by default with one replica per broker, up to 3."""
        if partitions < 1 or (replication_factor is not None and replication_factor < 1):
            raise KlammError("partitions and replication_factor must be at least 1")
        topic = {"name": name, "partitions": partitions, "replication_factor": replication_factor}
        self._process.request("POST", "topics", {**topic, "configs": _as_text("configs", configs)})

    def partitions(self, topic: str) -> list[Partition]:
        """The latest metadata of a topic's partitions."""
        return _partitions(self._process.request("GET", f"topics/{quote(topic, safe='')}"))

    def records(self, topic: str, *, timeout: float = 60) -> list[Record]:
        """Reads all committed records of a topic, ordered by partition and offset.

        Waits until each partition has a leader whose records are replicated, and whose open
        transactions have ended. Writes that a fault holds back count once that fault has ended.
        Raises `RequestError` beyond 100,000 records or 32 MiB.
        """
        response = self._process.wait("records", timeout, topic=topic)
        return [parse_record(record) for record in response["records"]]

    def leader(
        self, topic: str, partition: int = 0, *, other_than: int | None = None, timeout: float = 60
    ) -> int:
        """Waits until the topic exists and a running broker leads the partition; returns its id.

        A paused or isolated broker remains the leader until it is fenced. Pass it as `other_than`
        to wait for its successor. Stale metadata does not count.
        """
        wanted = {"topic": topic, "partition": partition, "other_than": other_than}
        return int(self._process.wait("wait/leader", timeout, **wanted)["node"])

    def coordinator(
        self,
        *,
        group: str | None = None,
        transactional_id: str | None = None,
        other_than: int | None = None,
        timeout: float = 60,
    ) -> int:
        """Like `leader`, for the coordinator of a group or a transactional id.

        The group or id need not exist yet. Its internal topic is created if it is missing.
        """
        key = {"group": group, "transactional_id": transactional_id}
        found = self._process.request("POST", "coordinator", key)
        topic, partition = found["topic"], found["partition"]
        return self.leader(topic, partition, other_than=other_than, timeout=timeout)

    def active_controller(self, *, timeout: float = 60) -> int:
        """Waits until a controller is active, and returns its id."""
        return int(self._process.wait("wait/active-controller", timeout)["node"])

    def wait_until_in_sync(self, topic: str | None = None, *, timeout: float = 60) -> None:
        """Waits until each partition of a topic, or of all topics, has a leader and a full ISR.

        A killed, paused or isolated broker does not count, even before it leaves the ISR.
        """
        self._process.wait("wait/in-sync", timeout, topic=topic)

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
        """Ends `isolate`, and all faults between a broker and its clients."""
        self._act(node, "heal")

    def stall_disk(self, broker: int) -> None:
        """Hangs a broker's appends to partition logs, while its heartbeats continue."""
        self._act(broker, "stall-disk")

    def resume_disk(self, broker: int) -> None:
        """Ends `stall_disk`."""
        self._act(broker, "resume-disk")

    def drop_responses(
        self,
        node: int,
        api: str = "Produce",
        count: int | None = None,
        *,
        until_healed: bool = False,
        topic: str | None = None,
        partition: int | None = None,
        group: str | None = None,
        client_id: str | None = None,
    ) -> Fault:
        """Closes a client's connection instead of responding. The request takes effect.

        The fault ends after `count` hits, by default 1, unless `until_healed` is set. It skips a
        request that the broker refuses, and a Produce request with `acks=0`, which has no response.
        """
        selector = {"topic": topic, "partition": partition, "group": group, "client_id": client_id}
        return self._inject(
            node, "drop-responses", api=api, count=count, until_healed=until_healed, **selector
        )

    def fail_requests(
        self,
        node: int,
        api: str,
        error: str,
        count: int | None = None,
        *,
        until_healed: bool = False,
        topic: str | None = None,
        partition: int | None = None,
        group: str | None = None,
        client_id: str | None = None,
    ) -> Fault:
        """Responds to clients with an error such as "NOT_ENOUGH_REPLICAS", and to no other effect.

        The fault ends like `drop_responses`. It skips the requests that Apache Kafka would not fail
        with that error, here those without `acks=all`. After "UNKNOWN_MEMBER_ID" the member is
        still in its group, and after "PRODUCER_FENCED" the transaction is still open, so even a
        correct application stalls until its session or transaction times out.
        """
        selector = {"topic": topic, "partition": partition, "group": group, "client_id": client_id}
        return self._inject(
            node,
            "fail-requests",
            api=api,
            error=error,
            count=count,
            until_healed=until_healed,
            **selector,
        )

    def delay_responses(
        self,
        node: int,
        seconds: float,
        *,
        topic: str | None = None,
        partition: int | None = None,
        group: str | None = None,
        client_id: str | None = None,
    ) -> Fault:
        """Delays each response to a client until `heal`. The request takes effect at once."""
        selector = {"topic": topic, "partition": partition, "group": group, "client_id": client_id}
        return self._inject(node, "delay-responses", seconds=seconds, **selector)

    def cut_clients(self, node: int, *, client_id: str | None = None) -> Fault:
        """Holds back the requests and responses of a broker's clients until `heal`.

        A held request then takes effect, even if its client has timed out and disconnected. A cut
        holds whole connections, so only `client_id` can select them.
        """
        return self._inject(node, "cut-clients", client_id=client_id)

    def elect(
        self, election_type: Literal["preferred", "unclean"] = "preferred", topic: str | None = None
    ) -> int:
        """Runs an election where one is needed, and returns how many partitions got a leader.

        Without `topic`, this covers all topics, also internal ones. An unclean election first waits
        until killed leaders are fenced. Raises `KlammError` if any election fails; the others stay
        in effect.
        """
        result = self._process.request("POST", "elect", {"type": election_type, "topic": topic})
        if failed := result["failed"]:
            first = "{topic}-{partition}: {error}".format_map(failed[0])
            wait = f"wait_until_in_sync({'' if topic is None else repr(topic)})"
            hint = f"; call {wait} first" if election_type == "preferred" else ""
            total = len(failed) + result["elected"]
            raise KlammError(f"{len(failed)} of {total} elections failed ({first}){hint}")
        return int(result["elected"])

    def _act(self, node: int, action: str, **parameters: object) -> Any:
        if not isinstance(node, int):
            raise TypeError(f"a node id must be an int, not {node!r}")
        return self._process.request("POST", f"nodes/{node:d}/{action}", parameters)

    def _inject(self, node: int, action: str, **parameters: object) -> Fault:
        return Fault(self._process, self._act(node, action, **parameters))


def _is_list_of_names(names: object) -> bool:
    if isinstance(names, str) or not isinstance(names, Sequence):
        return False
    return all(isinstance(name, str) for name in names)


def _as_text(argument: str, configs: _Configs | None) -> dict[str, str]:
    if configs and not hasattr(configs, "items"):
        # The value may hold passwords.
        raise TypeError(f"{argument} must be a dict, not a {type(configs).__name__}")
    return {
        key: str(value).lower() if isinstance(value, bool) else str(value)
        for key, value in (configs or {}).items()
    }


def _partitions(topic: Mapping[str, Any]) -> list[Partition]:
    stale = {"is_stale": topic["is_stale"]}
    return [_parse(Partition, partition | stale) for partition in topic["partitions"]]


def _parse[T: (Node, Partition)](record: type[T], document: Mapping[str, Any]) -> T:
    return record(**{field.name: document[field.name] for field in fields(record)})
