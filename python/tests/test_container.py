"""The container image's entry point, as an ordinary process on loopback."""

import os
import re
import shutil
import socket
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient

from klamm._process import find_binary
from support import ROOT, wait_until

READY = "Transitioning from RECOVERY to RUNNING"


class Container:
    """The image's files below a directory."""

    def __init__(self, root: Path, cleanup: ExitStack) -> None:
        self.root, self.cleanup = root, cleanup
        shutil.copytree(ROOT / "container", root / "etc/kafka/docker")
        (root / "bin").mkdir()
        (root / "bin/klamm").symlink_to(find_binary())

    def write(self, path: str, text: str) -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def start(self, variables: Mapping[str, str], *arguments: str) -> subprocess.Popen[bytes]:
        path = f"{self.root}/bin:{os.defpath}"
        with (self.root / "log").open("w") as log:
            script = self.root / "etc/kafka/docker/run"
            child = subprocess.Popen(
                [script, *arguments], env={"PATH": path, **variables}, stdout=log, stderr=log
            )
        self.cleanup.enter_context(child)
        self.cleanup.callback(child.kill)
        self.child = child
        return child

    def wait_until_ready(self) -> None:
        wait_until(lambda: READY in self.log() or self.child.poll() is not None)
        assert READY in self.log()

    def log(self) -> str:
        return (self.root / "log").read_text()

    def configure(
        self, variables: Mapping[str, str], *arguments: str, format_only: bool = False
    ) -> list[str]:
        """Runs the entry point without starting the node, and returns the configuration."""
        klamm = self.root / "bin/klamm"
        klamm.unlink()
        real = f'[ "$1" = server ] || exec {find_binary()} "$@"' if format_only else ""
        klamm.write_text(f"#!/bin/sh\n{real}\n")
        klamm.chmod(0o755)
        assert self.start(variables, *arguments).wait() == 0, self.log()
        config = self.root / "opt/kafka/config/server.properties"
        assert config.stat().st_mode & 0o077 == 0
        return [line for line in config.read_text().splitlines() if line]


@pytest.fixture
def cleanup() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def container(tmp_path: Path, cleanup: ExitStack) -> Container:
    return Container(tmp_path, cleanup)


@pytest.fixture
def free_address(cleanup: ExitStack) -> Callable[[], str]:
    """Reserves loopback ports. Linux lets a listener bind a port that is reserved like this."""

    def reserve() -> str:
        reservation = cleanup.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{reservation.getsockname()[1]}"

    return reserve


def test_testcontainers_node_serves_and_restarts(
    container: Container, free_address: Callable[[], str]
) -> None:
    clients, brokers, controller = free_address(), free_address(), free_address()
    advertised = f"PLAINTEXT://{clients},BROKER://{brokers}"
    variables = {
        "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
        "KAFKA_ADVERTISED_LISTENERS": advertised,
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": f"1@{controller}",
        "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
        "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
        "KAFKA_LISTENERS": f"{advertised},CONTROLLER://{controller}",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": ",".join(
            f"{name}:PLAINTEXT" for name in ["BROKER", "PLAINTEXT", "CONTROLLER"]
        ),
        "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": str(2**63 - 1),
        "KAFKA_NODE_ID": "1",
        "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
        "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
        "KAFKA_PROCESS_ROLES": "broker,controller",
        "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
        "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": "1",
    }
    child = container.start(variables)
    container.wait_until_ready()
    producer = Producer({"bootstrap.servers": clients})
    producer.produce("orders", b"kept")
    assert producer.flush(60) == 0
    assert producer.list_topics(timeout=60).cluster_id == variables["CLUSTER_ID"]
    child.terminate()
    assert child.wait() == 0

    assert container.start({**variables, "CLUSTER_ID": "MkU3OEVBNTcwNTJENDM2Qg"}).wait() == 1
    assert variables["CLUSTER_ID"] in container.log()

    container.start(variables)
    container.wait_until_ready()
    consumer = Consumer(
        {"bootstrap.servers": clients, "group.id": "test", "auto.offset.reset": "earliest"}
    )
    consumer.subscribe(["orders"])
    assert [message.value() for message in consumer.consume(1, 60)] == [b"kept"]
    consumer.close()


def test_variables_become_properties(container: Container) -> None:
    container.write("mnt/shared/config/server.properties", "node.id=7\nlog.dir=/data")
    container.write("etc/kafka/secrets/password", "back\\slash\n")
    variables = {
        "KAFKA_ADVERTISED_LISTENERS": "A://kafka:9092,B://[::1]:9094",
        "KAFKA_A_B__C___D": "x=$y z",
        "KAFKA_HEAP_OPTS": "-Xmx1G",
        "KAFKA_OPTS": "-Djava.security.auth.login.config=jaas.conf",
        "KAFKA_SCRAM-SHA-256_KEY": "",
        "KAFKA_SSL_KEYSTORE_CREDENTIALS": "password",
        "KAFKA_SSL_KEYSTORE_FILENAME": "node.p12",
        "NOT_KAFKA_NODE_ID": "8",
    }
    assert container.configure(variables) == [
        "node.id=7",
        "log.dir=/data",
        "advertised.listeners=A://kafka:9092,B://[::1]:9094",
        "a.b_c-d=x=$y z",
        "scram-sha-256.key=",
        "ssl.keystore.password=back\\\\slash",
        f"ssl.keystore.location={container.root}/etc/kafka/secrets/node.p12",
        "listeners=A://:9092,B://:9094",
    ]
    assert container.log() == "warning: KAFKA_HEAP_OPTS is ignored: klamm has no JVM\n"


def test_arguments_override_variables(container: Container) -> None:
    assert container.configure({"KAFKA_NODE_ID": "1"}, "KAFKA_NODE_ID=2")[0] == "node.id=2"
    assert container.start({}, "--help").wait() == 2
    assert "NAME=VALUE" in container.log()


def test_empty_listeners_are_unset(container: Container) -> None:
    variables = {"KAFKA_ADVERTISED_LISTENERS": "A://kafka:9092", "KAFKA_LISTENERS": ""}
    assert "listeners=A://:9092" in container.configure(variables)
    variables = {"KAFKA_ADVERTISED_LISTENERS": "", "KAFKA_LOG_DIR": "/data"}
    assert container.configure(variables) == ["log.dir=/data"]


def test_default_configuration_is_formatted(container: Container) -> None:
    assert "node.id=1" in container.configure({}, format_only=True)
    assert (container.root / "var/lib/kafka/data/meta.properties").exists()


def test_format_flags_create_a_dynamic_quorum(container: Container) -> None:
    variables = {
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS": "127.0.0.1:9093",
        "KAFKA_LISTENERS": "CONTROLLER://127.0.0.1:9093",
        "KAFKA_NODE_ID": "1",
        "KAFKA_PROCESS_ROLES": "controller",
        "KLAMM_FORMAT_FLAGS": "--standalone --output plain",
    }
    container.configure(variables, format_only=True)
    assert "kind=dynamic_metadata_voter" in container.log()


@pytest.mark.parametrize(
    "quorum",
    [
        {"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@127.0.0.1:9093,2@127.0.0.1:9094"},
        {
            "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS": "127.0.0.1:9093",
            "KLAMM_FORMAT_FLAGS": "--initial-controllers "
            "1@127.0.0.1:9093:JqbemOafR4WCDy6yrjoT0Q,2@127.0.0.1:9094:MkU3OEVBNTcwNTJENDM2Qg",
        },
        *(
            {
                "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS": "127.0.0.1:9093,127.0.0.1:9094",
                "KLAMM_FORMAT_FLAGS": flags,
            }
            for flags in ["--standalone", "-s --output plain"]
        ),
    ],
)
def test_one_of_several_voters_is_formatted_only_on_request(
    container: Container, quorum: Mapping[str, str]
) -> None:
    metadata = container.root / "metadata"
    variables = {
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_LISTENERS": "CONTROLLER://127.0.0.1:9093",
        "KAFKA_METADATA_LOG_DIR": str(metadata),
        "KAFKA_NODE_ID": "1",
        "KAFKA_PROCESS_ROLES": "controller",
        **quorum,
    }
    container.configure({**variables, "KLAMM_FORMAT_VOTER": "true"}, format_only=True)
    container.configure(variables, format_only=True)

    shutil.rmtree(metadata)
    assert container.start(variables).wait() == 2
    assert "KLAMM_FORMAT_VOTER=true" in container.log()
    assert not metadata.exists()


@pytest.mark.parametrize(
    "name", ["KAFKA_LOG4J_ROOT_LOGLEVEL", "KAFKA_SSL_KEY_CREDENTIALS", "KLAMM_FORMAT_VOTER"]
)
def test_invalid_variable_is_named(container: Container, name: str) -> None:
    variables = {name: "absent", "KAFKA_ADVERTISED_LISTENERS": "SASL_SSL://kafka:9092"}
    assert container.start(variables).wait() == 2
    assert container.log().startswith(f"error: {name}")


@pytest.mark.parametrize("store", ["KEY", "KEYSTORE", "TRUSTSTORE"])
def test_plaintext_node_needs_no_credentials(container: Container, store: str) -> None:
    name = f"KAFKA_SSL_{store}_CREDENTIALS"
    for value in ["", "absent"]:
        variables = {name: value, "KAFKA_SSL_KEYSTORE_FILENAME": "", "KAFKA_LOG_DIR": "/data"}
        assert container.configure(variables) == ["log.dir=/data"]
    assert container.log().startswith(f"warning: {name} is ignored")


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (["tmp/kafka-logs/meta.properties", "var/lib/kafka/data/x"], "tmp/kafka-logs"),
        (
            ["tmp/kafka-logs/x", "tmp/kraft-combined-logs/meta.properties"],
            "tmp/kraft-combined-logs",
        ),
        (["tmp/kafka-logs/x", "var/lib/kafka/data/meta.properties"], "var/lib/kafka/data"),
        (["tmp/kafka-logs/x", "var/lib/kafka/data/x"], "tmp/kafka-logs"),
    ],
)
def test_existing_log_directory_is_used(
    container: Container, files: list[str], expected: str
) -> None:
    for file in files:
        container.write(file, "")
    for variables in [{}, {"KAFKA_NODE_ID": "1"}]:
        assert container.configure(variables)[-1] == f"log.dirs={container.root / expected}"


def test_several_formatted_directories_are_refused(container: Container) -> None:
    directories = ["tmp/kafka-logs", "var/lib/kafka/data"]
    for directory in directories:
        container.write(f"{directory}/meta.properties", "")
    assert container.start({"KAFKA_NODE_ID": "1"}).wait() == 2
    assert all(directory in container.log() for directory in directories)


def test_user_owns_the_directories_of_apache_kafka() -> None:
    dockerfile = (ROOT / "container/Dockerfile").read_text().replace("\\\n", "")
    (owned,) = re.findall(r"install -d -o appuser .*", dockerfile)
    assert {"/opt/kafka", "/var/lib/kafka"} <= set(owned.split())


def test_compose_example_forms_a_cluster(
    tmp_path: Path, cleanup: ExitStack, free_address: Callable[[], str]
) -> None:
    """klamm's brokers stand in for Apache Kafka's, and each container port becomes a free port."""
    services = yaml.safe_load((ROOT / "container/compose.yaml").read_text())["services"]
    addresses = {
        f"{name}:{port}": free_address() for name in services for port in (9092, 9093, 9094)
    }
    for name, service in services.items():
        for mapping in service.get("ports", []):
            _, outer, inner = mapping.split(":")
            addresses[f"localhost:{outer}"] = addresses[f"{name}:{inner}"]
    brokers = []
    for name, service in services.items():
        variables = {}
        for key, value in service["environment"].items():
            text = str(value).replace("://:", f"://{name}:").replace("/var/", f"{tmp_path / name}/")
            variables[key] = re.sub(r"[\w-]+:\d+", lambda found: addresses[found[0]], text)
        container = Container(tmp_path / name, cleanup)
        if "KLAMM_FORMAT_VOTER" in variables:
            variables["KLAMM_FORMAT_VOTER"] = "true"
        container.start(variables)
        if "image" in service:
            brokers.append(container)
    for broker in brokers:
        broker.wait_until_ready()
    admin = AdminClient({"bootstrap.servers": addresses["localhost:19092"]})
    wait_until(lambda: sorted(admin.list_topics(timeout=60).brokers) == [1, 2, 3])
