"""Reading a topic's committed records."""

import re
from pathlib import Path

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from klamm import Cluster, KlammError, Record, RequestError
from support import send, values


@pytest.mark.parametrize("codec", ["none", "zstd"])
def test_records_are_complete_despite_client_faults(klamm_cluster: Cluster, codec: str) -> None:
    klamm_cluster.create_topic("orders", 3)
    producer = Producer(klamm_cluster.client_config() | {"compression.type": codec})
    headers: list[tuple[str, str | bytes | None]] = [("a", b"1"), ("a", None)]
    producer.produce("orders", None, b"key", partition=2, timestamp=7, headers=headers)
    producer.produce("orders", b"\xff" * 1000, partition=0, timestamp=8)
    assert producer.flush(60) == 0
    for broker in 1, 2, 3:
        klamm_cluster.cut_clients(broker)
    assert klamm_cluster.records("orders") == [
        Record(0, 0, 8, None, b"\xff" * 1000, []),
        Record(2, 0, 7, b"key", None, [("a", b"1"), ("a", None)]),
    ]


def test_transactions_count_once_they_commit(cluster: Cluster) -> None:
    first, second = (Producer(cluster.client_config() | {"transactional.id": it}) for it in "ab")
    for producer, value in (first, b"aborted"), (second, b"interleaved"):
        producer.init_transactions(60)
        producer.begin_transaction()
        assert send(producer, value) is None
    second.commit_transaction(60)
    with pytest.raises(KlammError, match=r"orders-0 has (an open transaction|records that)"):
        cluster.records("orders", timeout=0.1)
    first.abort_transaction(60)
    first.begin_transaction()
    assert send(first, b"retried") is None
    first.commit_transaction(60)
    assert values(cluster) == [b"interleaved", b"retried"]


def test_new_leader_returns_every_acknowledged_record(cluster: Cluster) -> None:
    assert send(Producer(cluster.client_config()), b"a") is None
    cluster.kill(cluster.leader("orders"))
    assert values(cluster) == [b"a"]


@pytest.mark.klamm(failover="kafka", properties={"replica.lag.time.max.ms": 600_000})
def test_unreplicated_record_is_not_overlooked(cluster: Cluster) -> None:
    follower = cluster.partitions("orders")[0].replicas[1]
    cluster.stall_disk(follower)
    assert send(Producer(cluster.client_config() | {"acks": 1}), b"a") is None
    with pytest.raises(KlammError, match="not replicated yet"):
        cluster.records("orders", timeout=0)
    cluster.resume_disk(follower)
    assert values(cluster) == [b"a"]


@pytest.mark.klamm(brokers=1)
@pytest.mark.parametrize(("count", "size"), [(100_000, 0), (64, 512 * 1024)])
def test_read_fails_beyond_its_limit(cluster: Cluster, count: int, size: int) -> None:
    producer = Producer(cluster.client_config() | {"queue.buffering.max.messages": 0})
    for _ in range(count + 1):
        producer.produce("orders", bytes(size))
    assert producer.flush(120) == 0
    with pytest.raises(RequestError, match="limit of 100000 records or 32 MiB"):
        cluster.records("orders")
    admin, first = AdminClient(cluster.client_config()), TopicPartition("orders", 0, 1)
    admin.delete_records([first])[first].result(60)
    assert len(cluster.records("orders")) == count


@pytest.mark.klamm(brokers=1)
def test_read_takes_little_memory(cluster: Cluster) -> None:
    def peak_kib() -> int:
        status = Path(f"/proc/{cluster._process._child.pid}/status").read_text()
        return int(re.findall(r"VmHWM:\s*(\d+)", status)[0])

    producer, count = Producer(cluster.client_config()), 20_000
    for _ in range(count):
        producer.produce("orders", b"a", headers=[(name, b"1") for name in "abcdefgh"])
    assert producer.flush(120) == 0
    before = peak_kib()
    assert len(cluster.records("orders")) == count
    assert peak_kib() - before < 3 * count
