"""The pytest plugin, in pytest processes of its own."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from support import processes_using, wait_until


def test_closer_marker_inherits_all_arguments(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import contextlib, klamm.pytest_plugin, pytest

        pytestmark = pytest.mark.klamm(1, properties={"a": 1}, failover="kafka", secure=True)

        @pytest.fixture(autouse=True)
        def return_the_arguments(monkeypatch):
            cluster = lambda **arguments: contextlib.nullcontext(arguments)
            monkeypatch.setattr(klamm.pytest_plugin, "Cluster", cluster)

        MODULE = {"brokers": 1, **pytestmark.kwargs}

        def test_unmarked(klamm_cluster):
            assert klamm_cluster == MODULE

        @pytest.mark.klamm(controllers=3, properties={"b": 2})
        def test_marked(klamm_cluster):
            assert klamm_cluster == {**MODULE, "controllers": 3, "properties": {"a": 1, "b": 2}}

        @pytest.mark.klamm(brokers=5, failover="klamm", racks=["a"])
        class TestClass:
            @pytest.mark.klamm(2, secure=False, properties={"a": 3})
            def test_closest_value_wins(self, klamm_cluster):
                own = {"brokers": 2, "secure": False, "properties": {"a": 3}}
                assert klamm_cluster == {**own, "failover": "klamm", "racks": ["a"]}
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=3, warnings=0)


def test_only_failed_tests_get_the_log_under_xdist(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import klamm, pytest

        @pytest.mark.parametrize("broker", [1, 2])
        def test_kill(klamm_cluster, broker):
            klamm_cluster.create_topic("orders")
            klamm_cluster.kill(broker)
            assert broker == 1

        @pytest.fixture
        def application(klamm_cluster):
            klamm_cluster.pause(3)
            raise RuntimeError

        def test_setup(application):
            pass

        def test_own_cluster():
            with klamm.Cluster(brokers=1) as cluster:
                cluster.isolate(1)
                raise RuntimeError
        """
    )
    result = pytester.runpytest_subprocess("--numprocesses=2", "-rA")
    result.assert_outcomes(passed=1, failed=2, errors=1)
    for fault in "kill broker 2", "pause broker 3", "isolate broker 1":
        result.stdout.fnmatch_lines(["*Captured klamm log*", "*seed=0*", f"*: {fault}"])
    result.stdout.no_fnmatch_line("*: kill broker 1")


def test_killed_pytest_leaves_nothing(pytester: pytest.Pytester, tmp_path: Path) -> None:
    pytester.makepyfile(
        """
        import pathlib, signal

        def test_hang(klamm_cluster):
            klamm_cluster.pause(1)
            pathlib.Path("started").touch()
            signal.pause()
        """
    )
    command = [sys.executable, "-m", "pytest"]
    variables = {**os.environ, "TMPDIR": str(tmp_path)}
    with subprocess.Popen(command, env=variables, start_new_session=True) as child:
        try:
            wait_until((pytester.path / "started").exists)
            assert len(processes_using(tmp_path)) == len(os.listdir(tmp_path)) == 1
        finally:
            os.killpg(child.pid, signal.SIGKILL)
    wait_until(lambda: not processes_using(tmp_path))
    assert not os.listdir(tmp_path)
