"""The examples of the manual pass as written, and fail once their application is broken."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from klamm import Cluster
from support import ROOT

GUIDE = "docs/guides/testing-applications.md"
IDEMPOTENT = '"enable.idempotence": True'
NOT_IDEMPOTENT = IDEMPOTENT, '"enable.idempotence": False'
FLUSH = "assert producer.flush"
# For each example: the text to replace, its broken form, and the failure that must follow.
BUGS = {
    "test_no_record_is_lost_or_duplicated": [
        (*NOT_IDEMPOTENT, "Left contains"),
        (IDEMPOTENT, f'{IDEMPOTENT}, "delivery.timeout.ms": 5000', "_MSG_TIMED_OUT"),
        (IDEMPOTENT, '"retries": 0', "KafkaError"),
        (FLUSH, f'producer.produce("orders", "99"); {FLUSH}', "one more item: 99"),
    ],
    "test_lost_response": [(*NOT_IDEMPOTENT, "assert 2 == 1")],
    "test_isolated_leader": [('"all"', '"1"', "assert 0 == 1")],
    "test_coordinator_failover": [("45_000", "6_000", "_WAIT_COORD")],
    "test_delivery_timeout": [("30_000", "5_000", "_MSG_TIMED_OUT")],
    "test_rolling_restart": [('replicas": 2', 'replicas": 3', "assert 1 == 0")],
}


def examples(page: str, language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


def test_examples_fail_only_broken_applications(pytester: pytest.Pytester) -> None:
    source, failures, correct = "", {}, 0
    for example in examples(GUIDE, "python"):
        source += example
        for name in re.findall(r"def (test_\w+)", example):
            correct += 1
            for index, (right, wrong, failure) in enumerate(BUGS[name]):
                source += example.replace(name, f"{name}_{index}").replace(right, wrong)
                failures[f"{name}_{index}"] = failure
    assert failures
    pytester.makepyfile(source)
    # The examples mostly wait for a session to expire, so they run side by side.
    result = pytester.runpytest_subprocess("--numprocesses=4", "--show-capture=no")
    result.assert_outcomes(passed=correct, failed=len(failures), warnings=0)
    _, *parts = re.split(r"(?m)^_+ (test_\w+) _+$", result.stdout.str())
    for name, report in zip(parts[::2], parts[1::2], strict=True):
        assert re.search(rf"(?m)^E .*{failures[name]}", report), report


def test_java_example_is_the_one_that_ci_runs() -> None:
    (example,) = examples(GUIDE, "java")
    source = (ROOT / "java/example/src/test/java/example/FailoverTest.java").read_text()
    assert " ".join(example.split()) in " ".join(source.split())


def test_verify_script_fails_only_a_rejecting_broker(
    klamm_cluster: Cluster, tmp_path: Path
) -> None:
    (script,) = examples("docs/guides/rolling-restart.md", "sh")
    (tmp_path / "verify.sh").write_text(script)
    (tmp_path / "verify.sh").chmod(0o755)
    (tmp_path / "app.conf").write_text(f"bootstrap.servers={klamm_cluster.bootstrap_servers}\n")
    (tmp_path / "record.json").write_text("{}")
    klamm_cluster.create_topic("roll-check", partitions=3)
    klamm_cluster.fail_requests(2, "Produce", "MESSAGE_TOO_LARGE", until_healed=True)

    def passes(node: int, roles: str = "broker") -> bool:
        variables = os.environ | {"KLAMM_NODE_ID": str(node), "KLAMM_NODE_ROLES": roles}
        command = ["./verify.sh", "roll-check"]
        return subprocess.call(command, cwd=tmp_path, env=variables, timeout=120) == 0

    # Node 4 leads no partition, so it passes only as a controller.
    assert [node for node in (1, 2, 3, 4) if passes(node)] == [1, 3]
    assert passes(4, "controller")
    assert len(klamm_cluster.records("roll-check")) == 2

    klamm_cluster.fail_requests(3, "Fetch", "TOPIC_AUTHORIZATION_FAILED", until_healed=True)
    assert not passes(3)
