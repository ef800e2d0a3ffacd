"""The shipped manifests on Apache Kafka. A class shares a cluster, and each test can run alone."""

from collections.abc import Callable, Iterator

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource, ResourceType
from deployment import CLIENT, MANIFESTS, MIN_ISR, PARTITIONS, Deployment, hiding_topics, writing
from kubelet import Kubelet, Pod

from support import PATIENCE_SECONDS, wait_for

Restart = Callable[[Deployment], None]


@pytest.fixture(scope="class")
def deployment(kubelet: Kubelet, request: pytest.FixtureRequest) -> Iterator[Deployment]:
    kafka = Deployment(kubelet, request.cls.__name__.removeprefix("Test").lower())
    for patch in request.cls.patches:
        kafka.kubectl("patch statefulset kafka --patch-file", MANIFESTS / patch)

    try:
        kafka.start()
        yield kafka
    finally:
        kafka.close()


@pytest.fixture
def kafka(deployment: Deployment) -> Deployment:
    """Three ready brokers, with full ISRs."""
    deployment.scale(3)
    deployment.wait_for_full_isrs()
    return deployment


def rollout(kafka: Deployment) -> None:
    kafka.kubectl("rollout restart statefulset kafka")
    kafka.kubectl(f"rollout status statefulset kafka --timeout {2 * PATIENCE_SECONDS}s")


def node_drain(kafka: Deployment) -> None:
    for pod in kafka.pods():
        drain_node_of(kafka, pod)


def drain_node_of(kafka: Deployment, pod: Pod) -> None:
    kafka.kubectl(f"drain {pod.node} --delete-emptydir-data --timeout {PATIENCE_SECONDS}s")


def roll_with_eviction(kafka: Deployment) -> None:
    """Runs the Job, and evicts its pod once it has deleted a broker's."""
    brokers = kafka.pods()
    kafka.apply("roll-setup.yaml")
    kafka.apply("roll.yaml")

    def is_complete() -> bool:
        (job,) = kafka.jobs()
        assert not job["status"].get("failed"), read(kafka.pods("klamm-roll")[-1], "log")
        return bool(job["status"].get("succeeded"))

    wait_for("the first restart", lambda: is_complete() or kafka.pods() != brokers)
    drain_node_of(kafka, kafka.pods("klamm-roll")[0])
    wait_for("the last restart", lambda: is_complete() or set(brokers).isdisjoint(kafka.pods()))
    wait_for("the Job", is_complete)


def smallest_isr_during(restart: Restart, kafka: Deployment) -> int:
    old_pods = set(kafka.pods())
    earlier_changes = len(kafka.isr_changes())

    restart(kafka)
    kafka.wait_for_ready(3)
    kafka.wait_for_full_isrs()
    assert old_pods.isdisjoint(kafka.pods())

    sizes = [len(isr) for isr in kafka.isr_changes()[earlier_changes:]]
    print(
        f"{sum(size < MIN_ISR for size in sizes)} of {len(sizes)} new ISRs were below the min ISR"
    )
    return min(sizes)


def read(pod: Pod, log: str) -> str:
    return (pod.directory / log).read_text()


def count_preferred_leaders(kafka: Deployment) -> int:
    return sum(partition.leader == partition.replicas[0] for partition in kafka.partitions())


class TestProbe:
    patches = ("probe-patch.yaml",)

    @pytest.mark.parametrize("restart", [rollout, node_drain])
    def test_restart_keeps_the_min_isr(self, kafka: Deployment, restart: Restart) -> None:
        with kafka.slow_catch_up(), writing() as results:
            assert smallest_isr_during(restart, kafka) == MIN_ISR

        assert set(results) == {None}
        for pod in kafka.pods():
            assert "is not in the ISR of orders-" in read(pod, "probes")

    def test_cold_start_becomes_ready(self, kafka: Deployment) -> None:
        kafka.stop()
        kafka.scale(3)

        with writing() as results:
            kafka.wait_for_full_isrs()
        assert set(results) == {None}

    def test_start_with_one_node_missing_becomes_ready(self, kafka: Deployment) -> None:
        kafka.stop()
        kafka.scale(2)

        assert {pod.name for pod in kafka.pods()} == {"kafka-0", "kafka-1"}

    def test_killed_broker_becomes_ready_only_in_sync(self, kafka: Deployment) -> None:
        (pod,) = kafka.pods("kafka-0")
        earlier_probes = read(pod, "probes")

        with kafka.slow_catch_up():
            pod.process.kill()
            wait_for("an unready pod", lambda: kafka.status().get("readyReplicas") == 2)
            kafka.wait_for_ready(3)

        assert "is not in the ISR of orders-" in read(pod, "probes").removeprefix(earlier_probes)
        assert all(1 in isr for isr in kafka.isr_changes()[-PARTITIONS:])

    def test_new_empty_broker_becomes_ready(self, kafka: Deployment) -> None:
        kafka.scale(4)

        (pod,) = kafka.pods("kafka-3")
        assert read(pod, "probes").endswith("broker 4 is ready\n")

    def test_hidden_partitions_fail_the_probe(self, kafka: Deployment) -> None:
        (pod,) = kafka.pods("kafka-0")
        probe = pod.container["startupProbe"]

        def reports_hidden_partitions() -> bool:
            return not pod.passes(probe) and "may not describe" in read(pod, "probes")

        with hiding_topics():
            wait_for("the probe to fail", reports_hidden_partitions)
        wait_for("the probe to pass", lambda: pod.passes(probe))

    def test_cron_job_elects_the_preferred_leaders(self, kafka: Deployment) -> None:
        kafka.scale(2)
        kafka.scale(3)
        assert count_preferred_leaders(kafka) < PARTITIONS

        def has_elected() -> bool:
            has_succeeded = any(job["status"].get("succeeded") for job in kafka.jobs())
            return has_succeeded and count_preferred_leaders(kafka) == PARTITIONS

        with writing() as results:
            kafka.apply("elect.yaml")
            wait_for("an election", has_elected)
        kafka.kubectl("delete cronjob klamm-elect --cascade=foreground")

        assert set(results) == {None}

    # This test is the last, because it changes the update strategy.
    def test_evicted_job_finishes_its_roll(self, kafka: Deployment) -> None:
        on_delete = '{"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}}}'
        kafka.kubectl("patch statefulset kafka --patch", on_delete)
        kafka.kubectl("set env statefulset/kafka EXTRA_SETTING=message.max.bytes=4000000")

        with writing() as results:
            assert smallest_isr_during(roll_with_eviction, kafka) == MIN_ISR

        assert set(results) == {None}
        assert count_preferred_leaders(kafka) == PARTITIONS
        admin = AdminClient(CLIENT)
        for node in "123":
            (configs,) = admin.describe_configs(
                [ConfigResource(ResourceType.BROKER, node)]
            ).values()
            assert configs.result()["message.max.bytes"].value == "4000000"


def delete_pod(kafka: Deployment, name: str) -> Pod:
    """Deletes a pod, and returns it once its replacement is in sync."""
    (pod,) = kafka.pods(name)
    kafka.kubectl(f"delete pod {name}")
    kafka.wait_for_ready(3)
    kafka.wait_for_full_isrs()
    return pod


def elect(kafka: Deployment) -> None:
    kafka.apply("elect.yaml")
    wait_for("an election", lambda: count_preferred_leaders(kafka) == PARTITIONS)
    kafka.kubectl("delete cronjob klamm-elect --cascade=foreground")


class TestDrain:
    patches = ("probe-patch.yaml", "drain-patch.yaml")

    def test_hook_hands_over_or_fails_at_once(self, kafka: Deployment) -> None:
        lists = [partition.replicas for partition in kafka.partitions()]

        # A pod gets the Secret that exists at its start.
        for user, status, message in [
            ("probe", 2, "/etc/klamm-drain/client.properties"),
            ("admin", 1, "ALTER on the cluster"),
        ]:
            kafka.kubectl("delete secret klamm-drain --ignore-not-found")
            kafka.create_client_secret("klamm-drain", user)
            pod = delete_pod(kafka, "kafka-0")

            assert pod.hook_result is not None
            assert pod.hook_result.status == status, read(pod, "hook")
            assert pod.hook_result.seconds < 10
            assert message in read(pod, "hook")
            elect(kafka)

        with writing() as results:
            pod = delete_pod(kafka, "kafka-0")

        assert pod.hook_result is not None
        assert pod.hook_result.status == 0, read(pod, "hook")
        assert "2 partitions changed (2 new leaders)" in read(pod, "hook")
        assert [partition.replicas for partition in kafka.partitions()] == lists
        assert set(results) == {None}


class TestControl:
    """The same StatefulSet and disruption budget, without the probe."""

    patches = ()

    @pytest.mark.parametrize("restart", [rollout, node_drain])
    def test_restart_falls_below_the_min_isr(self, kafka: Deployment, restart: Restart) -> None:
        with kafka.slow_catch_up(), writing():
            assert smallest_isr_during(restart, kafka) < MIN_ISR
