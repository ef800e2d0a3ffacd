"""The Cluster class."""

import os
import signal
import socket
import ssl
import struct
import sys
import time
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from subprocess import PIPE, Popen
from textwrap import dedent
from typing import Any

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import (  # type: ignore[attr-defined]
    AdminClient,
    ConfigResource,
    NewPartitions,
    NewTopic,
)

from klamm import Cluster, KlammError, RequestError
from support import IS_FULL, exchange, processes_using, send, wait_until

SHORT_SESSIONS = {"broker.session.timeout.ms": 4000, "broker.heartbeat.interval.ms": 500}
SASL = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "inter.broker.listener.name": "PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "listener.name.plaintext.plain.sasl.jaas.config": (
        "org.apache.kafka.common.security.plain.PlainLoginModule required "
        'username="a" password="b" user_a="b";'
    ),
}


@pytest.mark.parametrize(
    ("fault", "repair"),
    [("kill", "start"), ("stop", "start"), ("pause", "resume"), ("isolate", "heal")],
)
@pytest.mark.klamm(properties=SHORT_SESSIONS)
def test_leader_fails_over_and_returns(klamm_cluster: Cluster, fault: str, repair: str) -> None:
    klamm_cluster.create_topic("orders")
    leader = klamm_cluster.leader("orders")
    getattr(klamm_cluster, fault)(leader)
    assert klamm_cluster.leader("orders", other_than=leader) != leader
    assert leader not in klamm_cluster.partitions("orders")[0].isr
    getattr(klamm_cluster, repair)(leader)
    klamm_cluster.wait_until_in_sync("orders")
    assert klamm_cluster.elect() == 1
    assert klamm_cluster.leader("orders") == leader


@pytest.mark.klamm(brokers=1)
def test_stalled_disk_delays_a_write(klamm_cluster: Cluster) -> None:
    klamm_cluster.create_topic("orders")
    producer = Producer({"bootstrap.servers": klamm_cluster.bootstrap_servers})
    producer.produce("orders", b"before")
    assert producer.flush(60) == 0
    klamm_cluster.stall_disk(1)
    assert klamm_cluster.nodes()[0].is_disk_stalled
    producer.produce("orders", b"during")
    assert producer.flush(0.5) == 1
    klamm_cluster.resume_disk(1)
    assert producer.flush(60) == 0


@pytest.mark.klamm(brokers=2, properties={"unclean.leader.election.enable": False})
def test_unclean_election_restores_an_offline_partition(klamm_cluster: Cluster) -> None:
    klamm_cluster.create_topic("orders")
    leader, follower = klamm_cluster.partitions("orders")[0].replicas
    klamm_cluster.stop(follower)
    klamm_cluster.stop(leader)
    klamm_cluster.start(follower)
    with pytest.raises(KlammError, match="waiting for a leader of orders-0"):
        klamm_cluster.leader("orders", timeout=0)
    assert klamm_cluster.elect("unclean") == 1
    assert klamm_cluster.leader("orders") == follower


@pytest.mark.klamm(brokers=2, failover="kafka", properties=SHORT_SESSIONS)
def test_unclean_election_waits_for_a_killed_leader_to_be_fenced(klamm_cluster: Cluster) -> None:
    klamm_cluster.create_topic("orders")
    leader, follower = klamm_cluster.partitions("orders")[0].replicas
    klamm_cluster.stop(follower)
    klamm_cluster.kill(leader)
    klamm_cluster.start(follower)
    assert klamm_cluster.elect("unclean") == 1
    assert klamm_cluster.leader("orders", timeout=0) == follower


@pytest.mark.klamm(failover="kafka", properties={"broker.session.timeout.ms": 600_000})
def test_kafka_failover_keeps_a_killed_leader_for_its_session(klamm_cluster: Cluster) -> None:
    klamm_cluster.create_topic("orders")
    klamm_cluster.kill(klamm_cluster.leader("orders"))
    with pytest.raises(KlammError, match="timed out"):
        klamm_cluster.leader("orders", timeout=1)


@pytest.mark.parametrize("brokers", [1, 3])
def test_kafka_failover_restarts_a_killed_broker_once_it_is_fenced(brokers: int) -> None:
    with Cluster(brokers, properties=SHORT_SESSIONS, failover="kafka") as cluster:
        cluster.kill(1)
        cluster.kill(100)
        time.sleep(1)
        # A new controller renews all sessions, and fences an eighth of a session late.
        began = time.monotonic()
        cluster.start(100)
        cluster.start(1)
        assert time.monotonic() - began >= 4.5


@pytest.mark.klamm(failover="kafka", properties={"broker.session.timeout.ms": 600_000})
def test_delayed_start_holds_up_no_other_change(cluster: Cluster) -> None:
    cluster.kill(1)
    with ThreadPoolExecutor() as pool:
        start = pool.submit(cluster.start, 1)
        wait_until(lambda: "start broker 1" in cluster.log())
        cluster.cut_clients(2)
        cluster.heal(2)
        assert not start.done()
        cluster.kill(100)
        assert "majority of the controllers" in str(start.exception())


@pytest.mark.klamm(brokers=1)
@pytest.mark.parametrize("fault", ["kill", "stop"])
def test_port_of_a_stopped_broker_is_reserved(klamm_cluster: Cluster, fault: str) -> None:
    host, port = klamm_cluster.bootstrap_servers.split(":")
    getattr(klamm_cluster, fault)(1)
    with socket.socket() as other, pytest.raises(OSError, match="in use"):
        other.bind((host, int(port)))
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((host, int(port)))
    klamm_cluster.start(1)


def test_leader_waits_for_its_topic(klamm_cluster: Cluster) -> None:
    with ThreadPoolExecutor() as pool:
        leader = pool.submit(klamm_cluster.leader, "orders", timeout=float("inf"))
        try:
            with pytest.raises(RequestError, match=r"timed out after 0\.1 s .* unknown topic"):
                klamm_cluster.leader("orders", timeout=0.1)
        finally:
            klamm_cluster.create_topic("orders")
        assert leader.result() == klamm_cluster.partitions("orders")[0].leader


@pytest.mark.klamm(brokers=1, startup_errors=True)
def test_startup_errors_end_after_a_retry(klamm_cluster: Cluster) -> None:
    metadata, find_coordinator, unknown_topic, no_coordinator = 3, 10, b"\0\3", b"\0\x0f"
    host, port = klamm_cluster.bootstrap_servers.split(":")
    with socket.create_connection((host, int(port))) as link:

        def describe() -> bytes:
            return exchange(link, metadata, 0, b"\0\0\0\1\0\3new").split(b"\0\3new")[0][-2:]

        def find(key_type: int) -> bytes:
            return exchange(link, find_coordinator, 1, b"\0\1g" + bytes([key_type]))[4:]

        assert [describe(), find(0)[:2], find(1)[:2]] == [unknown_topic, *[no_coordinator] * 2]
        wait_until(lambda: describe() == b"\0\0")
        wait_until(lambda: find(0)[:8] == find(1)[:8] == b"\0\0\0\4NONE")


def test_election_and_wait_cover_one_topic_or_all(klamm_cluster: Cluster) -> None:
    klamm_cluster.create_topic("orders", 3)
    klamm_cluster.create_topic("audit", 3)
    klamm_cluster.stop(1)
    with pytest.raises(KlammError, match="full ISRs of all topics"):
        klamm_cluster.wait_until_in_sync(timeout=0)
    klamm_cluster.start(1)
    klamm_cluster.wait_until_in_sync()
    assert klamm_cluster.elect(topic="orders") == 1
    assert 1 not in [it.leader for it in klamm_cluster.partitions("audit")]
    assert klamm_cluster.elect() == 1
    with pytest.raises(RequestError, match="unknown topic absent"):
        klamm_cluster.elect(topic="absent")


def test_new_coordinator_serves_its_first_request() -> None:
    find_coordinator, offset_fetch, group = 10, 9, b"\0\1g"
    for _ in range(200 if IS_FULL else 10):
        with Cluster() as cluster, ExitStack() as stack:
            addresses = [it.split(":") for it in cluster.bootstrap_servers.split(",")]
            links = [
                stack.enter_context(socket.create_connection((host, int(port))))
                for host, port in addresses
            ]
            found = exchange(links[0], find_coordinator, 0, group)
            error, node = struct.unpack_from(">hi", found)
            assert error == 0
            assert exchange(links[node - 1], offset_fetch, 2, group + b"\xff" * 4)[-2:] == b"\0\0"
            assert cluster.coordinator(group="g") == node


@pytest.mark.klamm(secure=True, racks=["a", "a", "b"])
@pytest.mark.filterwarnings("error")
def test_production_like_cluster(klamm_cluster: Cluster) -> None:
    assert [node.rack for node in klamm_cluster.nodes()] == ["a", "a", "b", None]
    klamm_cluster.create_topic("orders", configs={"min.insync.replicas": 2, "preallocate": False})
    config = klamm_cluster.client_config()
    admin, resource = AdminClient(config), ConfigResource(ConfigResource.Type.TOPIC, "orders")
    assert admin.describe_configs([resource])[resource].result()["min.insync.replicas"].value == "2"
    fault = klamm_cluster.drop_responses(klamm_cluster.leader("orders"))
    assert send(Producer(config), b"a") is None
    assert fault.hits == 1
    java = klamm_cluster.client_config("java")
    assert java["security.protocol"] == config["security.protocol"] == "SASL_SSL"
    assert java["ssl.truststore.location"] == config["ssl.ca.location"]
    assert java["sasl.jaas.config"].endswith(f' password="{config["sasl.password"]}";')


def test_failed_election_raises(klamm_cluster: Cluster) -> None:
    klamm_cluster.create_topic("orders")
    leader = klamm_cluster.leader("orders")
    klamm_cluster.stop(leader)
    with pytest.raises(KlammError, match=r"1 of 1 .*orders-0: PREFERRED_LEADER_NOT_AVAILABLE"):
        klamm_cluster.elect()


def test_ignored_property_warns(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with warnings.catch_warnings(action="error"):
        Cluster(brokers=1, properties={"min.insync.replicas": 1}).close()
        Cluster(brokers=1, properties=SASL).close()
        with pytest.raises(UserWarning, match=r"sasl\.enabled\.mechanisms has no effect"):
            Cluster(brokers=1, properties={"sasl.enabled.mechanisms": "PLAIN"})
        with pytest.raises(UserWarning, match=r"did you mean min\.insync\.replicas"):
            Cluster(brokers=1, properties={"min.insync.replica": 1})
    assert not os.listdir(tmp_path)


@pytest.mark.klamm(brokers=1, controllers=3)
@pytest.mark.parametrize("fault", ["kill", "isolate"])
def test_active_controller_fails_over(klamm_cluster: Cluster, fault: str) -> None:
    active = klamm_cluster.active_controller()
    getattr(klamm_cluster, fault)(active)
    assert klamm_cluster.active_controller() != active


def test_stale_metadata_ends_no_wait(klamm_cluster: Cluster) -> None:
    klamm_cluster.create_topic("orders")
    klamm_cluster.isolate(100)
    assert klamm_cluster.partitions("orders")[0].is_stale
    assert klamm_cluster.nodes()[0].is_stale
    for wait in klamm_cluster.leader, klamm_cluster.wait_until_in_sync:
        with pytest.raises(KlammError, match="no broker reaches an active controller"):
            wait("orders", timeout=0)
    klamm_cluster.heal(100)
    klamm_cluster.wait_until_in_sync("orders")


def test_paused_follower_is_not_in_sync(klamm_cluster: Cluster) -> None:
    klamm_cluster.create_topic("orders")
    klamm_cluster.pause(klamm_cluster.partitions("orders")[0].replicas[1])
    with pytest.raises(KlammError, match="waiting for full ISRs"):
        klamm_cluster.wait_until_in_sync("orders", timeout=0)


def test_errors_name_the_cause(monkeypatch: pytest.MonkeyPatch) -> None:
    with Cluster(brokers=1) as cluster:
        with pytest.raises(RequestError, match=r"^unknown node 7") as raised:
            cluster.kill(7)
        assert raised.value.status == 404
        cluster.create_topic("orders")
        with pytest.raises(KlammError, match="no partition -1"):
            cluster.leader("orders", -1)
        with pytest.raises(KlammError, match=r"other_than must be one of \[1\], not 99"):
            cluster.leader("orders", other_than=99)
        with pytest.raises(KlammError, match="must be at least 1"):
            cluster.create_topic("payments", -1)
        with pytest.raises(RequestError, match=r"retention\.ms"):
            cluster.create_topic("payments", configs={"retention.ms": "long"})
        with pytest.raises(TypeError, match="configs must be a dict, not a list"):
            cluster.create_topic("payments", configs=["retention.ms=1"])  # type: ignore[arg-type]
        with pytest.raises(RequestError, match=r"^count must be at least 1 .* not -1"):
            cluster.drop_responses(1, count=-1)
        with pytest.raises(RequestError, match="exactly one of group and transactional_id"):
            cluster.coordinator()
    with pytest.raises(KlammError, match="one rack for each broker"):
        Cluster(racks=["a"])
    with pytest.raises(KlammError, match="has exited"):
        cluster.nodes()
    with pytest.raises(KlammError, match=r"min\.insync\.replicas=many"):
        Cluster(properties={"min.insync.replicas": "many"})
    monkeypatch.setenv("KLAMM_BINARY", "/absent/klamm")
    with pytest.raises(KlammError, match="cannot run /absent/klamm"):
        Cluster()


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("racks", "abc"),
        ("racks", {"1": "a", "2": "b", "3": "c"}),
        ("racks", {"a", "b", "c"}),
        ("racks", ["a", "b", None]),
        ("secure", "no"),
        ("startup_errors", "no"),
        ("properties", ["min.insync.replicas=2"]),
    ],
)
def test_argument_of_the_wrong_type_is_rejected(name: str, value: Any) -> None:
    with pytest.raises(TypeError, match=f"^{name} must be"):
        Cluster(**{name: value})


def test_crash_of_the_cluster_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    cluster = Cluster(brokers=1)
    (pid,) = processes_using(tmp_path)
    os.kill(pid, signal.SIGKILL)
    wait_until(lambda: not processes_using(tmp_path))
    with pytest.raises(KlammError, match="status -9"):
        cluster.close()
    assert not os.listdir(tmp_path)


def test_forked_process_uses_the_cluster_but_does_not_own_it(tmp_path: Path) -> None:
    script = dedent("""
        import os, sys, klamm
        cluster = klamm.Cluster(brokers=1)
        if os.fork() == 0:
            cluster.close()
            cluster.create_topic("orders")
            print("created", flush=True)
            sys.stdin.read()
        else:
            os.wait()
    """)
    variables = {**os.environ, "TMPDIR": str(tmp_path)}
    command = [sys.executable, "-c", script]
    with Popen(command, env=variables, stdin=PIPE, stdout=PIPE) as parent:
        assert parent.stdout
        assert parent.stdout.readline() == b"created\n"
        parent.kill()
        wait_until(lambda: not processes_using(tmp_path))
    assert not os.listdir(tmp_path)


def test_consecutive_clusters_leave_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    descriptors = len(os.listdir("/proc/self/fd"))
    for _ in range(200 if IS_FULL else 10):
        with Cluster() as cluster:
            cluster.create_topic("orders")
            assert len(processes_using(tmp_path)) == len(os.listdir(tmp_path)) == 1
    assert not processes_using(tmp_path)
    assert not os.listdir(tmp_path)
    assert len(os.listdir("/proc/self/fd")) <= descriptors


def test_placement_depends_only_on_the_seed() -> None:
    def placement(order: str, seed: int | None) -> list[list[int]]:
        with Cluster(seed=seed) as cluster:
            admin = AdminClient(cluster.client_config())
            for created in admin.create_topics([NewTopic(it, 2, 3) for it in order]).values():
                created.result(60)
            for grown in admin.create_partitions([NewPartitions(it, 4) for it in order]).values():
                grown.result(60)
            # This returns once every broker has applied the changes so far.
            cluster.create_topic("last")
            cluster.coordinator(group="billing")
            topics = *sorted(order), "__consumer_offsets"
            return [it.replicas for topic in topics for it in cluster.partitions(topic)]

    default = placement("abc", None)
    assert default == placement("cba", 0) != placement("abc", 1)
    # A change of the default placement would change the outcome of users' tests.
    assert "".join(str(replicas[0]) for replicas in default) == "233131312331312"


@pytest.mark.klamm(brokers=1, secure=True)
def test_pause_holds_tls_handshakes(klamm_cluster: Cluster) -> None:
    context = ssl.create_default_context(cafile=klamm_cluster.client_config()["ssl.ca.location"])
    host, port = klamm_cluster.bootstrap_servers.split(":")
    klamm_cluster.pause(1)
    plain = socket.create_connection((host, int(port)), timeout=1)
    with context.wrap_socket(plain, server_hostname=host, do_handshake_on_connect=False) as link:
        with pytest.raises(TimeoutError):
            link.do_handshake()
        klamm_cluster.resume(1)
        link.settimeout(60)
        link.do_handshake()
