"""Apache Kafka in a namespace of its own, and what its clients and its metadata log show."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Event, Thread

from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    NewTopic,
    PartitionMetadata,
    ResourcePatternType,
    ResourceType,
)
from control_plane import Object, api
from kubelet import Kubelet, Pod

from support import PATIENCE_SECONDS, run, wait_for

MANIFESTS = Path(__file__).parents[2] / "kubernetes"
TOPIC = "orders"
PARTITIONS = 6
MIN_ISR = 2
CATCH_UP_SECONDS = 30
CLIENT: Object = {
    "bootstrap.servers": ",".join(f"kafka-{index}.kafka-headless:9092" for index in range(3)),
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "PLAIN",
    "sasl.username": "admin",
    "sasl.password": "test",
    "log_level": 0,
}


def probe_acl(kind: ResourceType, name: str, operation: AclOperation) -> AclBinding:
    pattern = ResourcePatternType.LITERAL
    return AclBinding(kind, name, pattern, "User:probe", "*", operation, AclPermissionType.ALLOW)


# librdkafka calls the cluster resource BROKER.
PROBE_ACLS = [
    probe_acl(ResourceType.BROKER, "kafka-cluster", AclOperation.DESCRIBE),
    probe_acl(ResourceType.BROKER, "kafka-cluster", AclOperation.DESCRIBE_CONFIGS),
    probe_acl(ResourceType.TOPIC, "*", AclOperation.DESCRIBE),
]


class Deployment:
    def __init__(self, kubelet: Kubelet, namespace: str) -> None:
        """Creates the StatefulSet, without pods."""
        self.kubelet = kubelet
        self.namespace = namespace

        # The API server then refuses every pod that could run as root.
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        api("/api/v1/namespaces", "POST", {"metadata": {"name": namespace, "labels": labels}})

        self.create_client_secret("klamm", user="admin")
        self.create_client_secret("klamm-probe", user="probe")
        self.kubectl("apply --filename", Path(__file__).with_name("kafka.yaml"))
        self.apply("disruption-budget.yaml")

    def create_client_secret(self, name: str, user: str) -> None:
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        text = f"""
            security.protocol=SASL_PLAINTEXT
            sasl.mechanism=PLAIN
            sasl.jaas.config={module} required username="{user}" password="test";
        """
        self.kubectl(f"create secret generic {name}", f"--from-literal=client.properties={text}")

    def start(self) -> None:
        self.kubectl("scale statefulset kafka --replicas 3")
        wait_for("the brokers' ports", lambda: sum(map(is_listening, self.pods())) == 3)

        admin = AdminClient(CLIENT)
        for created in admin.create_acls(PROBE_ACLS).values():
            created.result()
        admin.create_topics([NewTopic(TOPIC, PARTITIONS, 3)])[TOPIC].result()

    def close(self) -> None:
        self.stop()
        self.kubectl("delete services --all")

    def stop(self) -> None:
        """Stops all brokers. Without a quorum, the last would wait out its grace period."""
        pods = self.pods()
        self.kubectl("scale statefulset kafka --replicas 0")
        wait_for("the deletions", lambda: not self.pods())

        for pod in pods:
            pod.process.kill()
        self.wait_for_ready(0)

    def kubectl(self, words: str, *arguments: str | Path) -> str:
        return run("kubectl", "--namespace", self.namespace, *words.split(), *arguments)

    def apply(self, manifest: str) -> None:
        self.kubectl("apply --filename", MANIFESTS / manifest)

    def pods(self, prefix: str = "kafka-") -> list[Pod]:
        known = list(self.kubelet.pods.values())
        own = [pod for pod in known if pod.namespace == self.namespace]
        return [pod for pod in own if pod.name.startswith(prefix) and not pod.deleted.is_set()]

    def jobs(self) -> list[Object]:
        return list(api(f"/apis/batch/v1/namespaces/{self.namespace}/jobs")["items"])

    def status(self) -> Object:
        return dict(api(f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets/kafka")["status"])

    def scale(self, count: int) -> None:
        self.kubectl(f"scale statefulset kafka --replicas {count}")
        self.wait_for_ready(count)

    def wait_for_ready(self, count: int) -> None:
        def has_count() -> bool:
            status = self.status()
            return bool(status["replicas"] == status.get("readyReplicas", 0) == count)

        wait_for(f"{count} ready pods", has_count)

    def wait_for_full_isrs(self) -> None:
        def are_full() -> bool:
            return [len(partition.isrs) for partition in self.partitions()] == [3] * PARTITIONS

        wait_for("full ISRs", are_full)

    def partitions(self) -> list[PartitionMetadata]:
        """Returns no partition while the metadata is unavailable."""
        try:
            topics = AdminClient(CLIENT).list_topics(timeout=30).topics
        except KafkaException:
            return []
        return list(topics[TOPIC].partitions.values()) if TOPIC in topics else []

    def isr_changes(self) -> list[list[int]]:
        """Returns every ISR change in the metadata log. Sampling could miss a short one."""
        program = self.kubelet.images["kafka"]["/usr/local/bin"] / "kafka-class"
        volume = self.kubelet.directory / self.namespace / "data-kafka-0"
        (segment,) = volume.glob("data/__cluster_metadata-0/*.log")
        tool = "org.apache.kafka.tools.DumpLogSegments"
        dump = run(program, tool, "--cluster-metadata-decoder", "--files", segment)

        changes = re.findall(r'"PARTITION_CHANGE_RECORD".*"isr":(\[.*?\])', dump)
        return [json.loads(isr) for isr in changes]

    @contextmanager
    def slow_catch_up(self) -> Iterator[None]:
        """Keeps each new broker from fetching, until its port has been open for a while.

        A real backlog would take CPU time, and its duration would depend on the machine.
        """
        rule = "ipproto tcp dport 9094 prohibit"

        def hold(pod: Pod) -> None:
            pod.sandbox.configure(f"ip rule add {rule}")
            Thread(target=release, args=[pod], daemon=True).start()

        def release(pod: Pod) -> None:
            wait_for("the broker's port", lambda: pod.deleted.is_set() or is_listening(pod))
            if not pod.deleted.wait(CATCH_UP_SECONDS):
                pod.sandbox.configure(f"ip rule delete {rule}")

        previous = self.kubelet.before_start
        self.kubelet.before_start = hold
        try:
            yield
        finally:
            self.kubelet.before_start = previous


def is_listening(pod: Pod) -> bool:
    return pod.passes(pod.container["readinessProbe"])


@contextmanager
def writing() -> Iterator[list[KafkaError | None]]:
    """Writes to every partition with acks=all. Yields the results, which are complete on exit."""
    producer = Producer(CLIENT | {"acks": "all", "delivery.timeout.ms": 120_000})
    results: list[KafkaError | None] = []
    stopped = Event()

    def record(error: KafkaError | None, message: object) -> None:
        results.append(error)

    def write() -> None:
        while not stopped.wait(0.5):
            for partition in range(PARTITIONS):
                producer.produce(TOPIC, b"record", partition=partition, on_delivery=record)
            producer.poll(0)

    writer = Thread(target=write, daemon=True)
    writer.start()
    try:
        wait_for("the first write", lambda: results)
        yield results
    finally:
        stopped.set()
        writer.join()

    assert producer.flush(PATIENCE_SECONDS) == 0
    print(f"{len(results) - results.count(None)} of {len(results)} writes failed")


@contextmanager
def hiding_topics() -> Iterator[None]:
    """Revokes the probe's permission to describe topics."""
    admin = AdminClient(CLIENT)
    topic_acls = AclBindingFilter(
        ResourceType.TOPIC,
        "*",
        ResourcePatternType.ANY,
        "User:probe",
        "*",
        AclOperation.ANY,
        AclPermissionType.ANY,
    )
    revoked = admin.delete_acls([topic_acls])[topic_acls].result()

    try:
        yield
    finally:
        for created in admin.create_acls(revoked).values():
            created.result()
