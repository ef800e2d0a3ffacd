"""The faults between a broker and its clients."""

import socket
import struct
import time
from collections.abc import Iterator
from contextlib import closing

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from klamm import Cluster, Hit, KlammError, RequestError, Target
from support import exchange, send, values, wait_until

ORDERS = TopicPartition("orders", 0, 0)


@pytest.fixture
def consumer(cluster: Cluster) -> Iterator[Consumer]:
    config = {**cluster.client_config(), "group.id": "g", "enable.auto.commit": "false"}
    with closing(Consumer(config)) as consumer:
        yield consumer


def end_offset(consumer: Consumer) -> int:
    return consumer.get_watermark_offsets(ORDERS, 60)[1]


def test_dropped_requests_take_effect(cluster: Cluster, consumer: Consumer) -> None:
    fault = cluster.drop_responses(cluster.leader("orders"), count=2)
    assert send(Producer(cluster.client_config()), b"a") is None
    assert (fault.hits, fault.is_active, end_offset(consumer)) == (2, False, 3)
    cluster.heal(cluster.leader("orders"))


def test_failed_produce_has_no_effect(cluster: Cluster, consumer: Consumer) -> None:
    leader, producer = cluster.leader("orders"), Producer(cluster.client_config())
    fatal = cluster.fail_requests(leader, "Produce", "INVALID_RECORD")
    retriable = cluster.fail_requests(leader, "Produce", "NOT_ENOUGH_REPLICAS", 2)
    assert [send(producer, b"a"), send(producer, b"b")] == ["INVALID_RECORD", None]
    assert (fatal.hits, retriable.hits, end_offset(consumer)) == (1, 2, 1)


def test_failed_fetch_reaches_the_consumer(cluster: Cluster, consumer: Consumer) -> None:
    assert send(Producer(cluster.client_config()), b"a") is None
    fault = cluster.fail_requests(cluster.leader("orders"), "Fetch", "TOPIC_AUTHORIZATION_FAILED")
    consumer.assign([ORDERS])
    failed, record = consumer.poll(60), consumer.poll(60)
    assert failed is not None
    assert "TOPIC_AUTHORIZATION_FAILED" in str(failed.error())
    assert record is not None
    assert (record.value(), fault.hits) == (b"a", 1)


@pytest.mark.klamm(brokers=1)
def test_failed_fetch_first_resets_a_fetch_session(cluster: Cluster) -> None:
    fault = cluster.fail_requests(1, "Fetch", "NOT_LEADER_OR_FOLLOWER")
    host, port = cluster.bootstrap_servers.split(":")
    fetch, session, epoch, session_not_found = 1, 5, 1, 70
    incremental = struct.pack(">iiiibiiii", -1, 0, 1, 1000, 0, session, epoch, 0, 0)
    with socket.create_connection((host, int(port))) as link:
        response = exchange(link, fetch, 7, incremental)
    assert struct.unpack_from(">ih", response) == (0, session_not_found)
    assert (fault.hits, fault.is_active) == (0, True)


@pytest.mark.klamm(brokers=1)
def test_failed_metadata_request_creates_no_topic(cluster: Cluster) -> None:
    cluster.fail_requests(1, "Metadata", "TOPIC_AUTHORIZATION_FAILED", 100)
    described = Producer(cluster.client_config()).list_topics("new", 60)
    assert "TOPIC_AUTHORIZATION_FAILED" in str(described.topics["new"].error)
    assert list(described.brokers) == [1]
    with pytest.raises(RequestError, match="unknown topic"):
        cluster.partitions("new")


def test_failed_commit_stores_no_offset(cluster: Cluster, consumer: Consumer) -> None:
    cluster.fail_requests(cluster.coordinator(group="g"), "OffsetCommit", "UNKNOWN_MEMBER_ID")
    with pytest.raises(KafkaException, match="UNKNOWN_MEMBER_ID"):
        consumer.commit(offsets=[TopicPartition("orders", 0, 7)], asynchronous=False)
    assert consumer.committed([ORDERS], 60)[0].offset < 0


def test_failed_end_txn_fences_the_producer(cluster: Cluster) -> None:
    cluster.fail_requests(cluster.coordinator(transactional_id="t"), "EndTxn", "PRODUCER_FENCED")
    producer = Producer({**cluster.client_config(), "transactional.id": "t"})
    producer.init_transactions(60)
    producer.begin_transaction()
    assert send(producer, b"a") is None
    with pytest.raises(KafkaException, match="FENCED"):
        producer.commit_transaction(60)


def test_delay_lasts_until_it_is_replaced_or_healed(cluster: Cluster) -> None:
    leader, producer = cluster.leader("orders"), Producer(cluster.client_config())
    assert send(producer, b"a") is None
    short = cluster.delay_responses(leader, 0.3)
    began = time.monotonic()
    assert send(producer, b"b") is None
    assert time.monotonic() - began >= 0.3
    long = cluster.delay_responses(leader, 3600)
    producer.produce("orders", b"c")
    long.wait()
    assert (short.is_active, producer.flush(0.2)) == (False, 1)
    cluster.heal(leader)
    assert (long.is_active, producer.flush(60)) == (False, 0)


def test_cut_holds_requests_until_it_is_healed(cluster: Cluster, consumer: Consumer) -> None:
    leader, producer = cluster.leader("orders"), Producer(cluster.client_config())
    assert send(producer, b"a") is None
    fault = cluster.cut_clients(leader)
    producer.produce("orders", b"b")
    fault.wait()
    assert producer.flush(0.2) == 1
    cluster.heal(leader)
    assert (producer.flush(60), end_offset(consumer)) == (0, 2)


def test_write_that_timed_out_arrives_after_the_cut(cluster: Cluster, consumer: Consumer) -> None:
    leader = cluster.leader("orders")
    short = {"socket.timeout.ms": 2000, "retries": 0}
    producer = Producer({**cluster.client_config(), **short})
    assert send(producer, b"a") is None
    cluster.cut_clients(leader)
    assert send(producer, b"b") is not None
    del producer
    cluster.heal(leader)
    wait_until(lambda: end_offset(consumer) == 2)


def test_traffic_between_nodes_is_spared(cluster: Cluster) -> None:
    leader, follower, _ = cluster.partitions("orders")[0].replicas
    cluster.stop(follower)
    faults = [
        cluster.drop_responses(leader, "Fetch"),
        cluster.fail_requests(leader, "Fetch", "NOT_LEADER_OR_FOLLOWER"),
        cluster.delay_responses(leader, 3600),
        cluster.cut_clients(leader),
    ]
    cluster.start(follower)
    # For new partitions, a follower opens a second connection and closes it during a request.
    for topic in range(10):
        cluster.create_topic(f"new-{topic}", 3)
    cluster.wait_until_in_sync()
    assert [fault.hits for fault in faults] == [0, 0, 0, 0]
    with pytest.raises(KlammError, match="drop 1 Fetch response> has 0 of 1 hits"):
        faults[0].wait(timeout=0)


def test_one_topic_fails_until_it_is_healed(cluster: Cluster) -> None:
    cluster.create_topic("audit", 3)
    leader = cluster.leader("orders")
    producer = Producer(cluster.client_config() | {"client.id": "shop"})
    fault = cluster.fail_requests(
        leader, "Produce", "INVALID_RECORD", topic="orders", until_healed=True
    )
    for partition in range(3):
        producer.produce("audit", b"a", partition=partition)
        assert send(producer, b"a") == "INVALID_RECORD"
    cluster.heal(leader)
    assert send(producer, b"b") is None
    assert (values(cluster), values(cluster, "audit")) == ([b"b"], [b"a"] * 3)
    assert fault.requests == [Hit("Produce", "shop", [Target("orders", 0)])] * 3
    wait_until(lambda: 'client_id="shop" targets="orders-0"' in cluster.log())
    with pytest.raises(KlammError, match="3 of 4 hits, and has ended"):
        fault.wait(4)


@pytest.mark.klamm(brokers=1)
def test_failed_partition_spares_large_records_of_another(
    cluster: Cluster, consumer: Consumer
) -> None:
    cluster.create_topic("audit")
    large = bytes(range(256)) * 3000
    assert send(Producer(cluster.client_config()), large) is None
    fault = cluster.fail_requests(
        1, "Fetch", "KAFKA_STORAGE_ERROR", topic="audit", until_healed=True
    )
    consumer.assign([TopicPartition("audit", 0, 0), ORDERS])
    assert [record.value() for record in consumer.consume(1, 60)] == [large]
    fault.wait()


def test_cut_and_delay_spare_other_clients_and_topics(cluster: Cluster) -> None:
    leader = cluster.leader("orders")
    cut, spared = (Producer(cluster.client_config() | {"client.id": it}) for it in "ab")
    fault = cluster.cut_clients(leader, client_id="a")
    delays = [cluster.delay_responses(leader, 3600, topic=it) for it in ("audit", "billing")]
    cut.produce("orders", b"a")
    fault.wait()
    assert send(spared, b"b") is None
    assert [(it.is_active, it.hits) for it in delays] == [(True, 0)] * 2
    cluster.heal(leader)
    assert (cut.flush(60), values(cluster)) == (0, [b"b", b"a"])


@pytest.mark.klamm(brokers=1)
def test_consumer_survives_coordinator_errors(cluster: Cluster, consumer: Consumer) -> None:
    errors = dict.fromkeys(["JoinGroup", "SyncGroup"], "NOT_COORDINATOR")
    # librdkafka never retries this request after NOT_COORDINATOR (its issue 5586).
    errors["OffsetFetch"] = "COORDINATOR_LOAD_IN_PROGRESS"
    errors["FindCoordinator"] = "COORDINATOR_NOT_AVAILABLE"
    faults = [cluster.fail_requests(1, api, error, group="g") for api, error in errors.items()]
    assert send(Producer(cluster.client_config()), b"a") is None
    consumer.commit(offsets=[ORDERS], asynchronous=False)
    consumer.subscribe(["orders"])
    assert [record.value() for record in consumer.consume(1, 60)] == [b"a"]
    assert [it.requests[0].targets for it in faults] == [[Target(group="g")]] * 4


@pytest.mark.klamm(brokers=1, properties={"group.min.session.timeout.ms": 1})
def test_cut_evicts_a_consumer_that_then_rejoins(cluster: Cluster) -> None:
    config = cluster.client_config() | {"group.id": "g", "client.id": "billing"}
    config |= {"session.timeout.ms": 3000, "heartbeat.interval.ms": 300}
    admin = AdminClient(cluster.client_config())
    with closing(Consumer(config)) as consumer:

        def members() -> int:
            consumer.poll(0)
            return len(admin.describe_consumer_groups(["g"])["g"].result(60).members)

        consumer.subscribe(["orders"])
        wait_until(lambda: consumer.poll(0) or consumer.assignment())
        cluster.cut_clients(1, client_id="billing")
        wait_until(lambda: members() == 0)
        cluster.heal(1)
        wait_until(lambda: members() == 1)
