"""The Cluster class."""

import os
import signal
import sys
import warnings
from pathlib import Path
from subprocess import PIPE, Popen
from textwrap import dedent

import pytest
from confluent_kafka import Producer

from klamm import Cluster, KlammError, RequestError
from support import processes_using, wait_until

SHORT_SESSIONS = {"broker.session.timeout.ms": 4000, "broker.heartbeat.interval.ms": 500}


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
    with pytest.raises(KlammError, match="has exited"):
        cluster.nodes()
    with pytest.raises(KlammError, match=r"min\.insync\.replicas=many"):
        Cluster(properties={"min.insync.replicas": "many"})
    monkeypatch.setenv("KLAMM_BINARY", "/absent/klamm")
    with pytest.raises(KlammError, match="cannot run /absent/klamm"):
        Cluster()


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
    for _ in range(10 if os.environ.get("KLAMM_FULL", "0") == "0" else 200):
        with Cluster() as cluster:
            cluster.create_topic("orders")
            assert len(processes_using(tmp_path)) == len(os.listdir(tmp_path)) == 1
    assert not processes_using(tmp_path)
    assert not os.listdir(tmp_path)
    assert len(os.listdir("/proc/self/fd")) <= descriptors
