"""The `klamm_cluster` fixture. pytest loads this module once the package is installed."""

import inspect
from collections.abc import Generator, Iterator
from typing import Any

import pytest

from klamm import Cluster
from klamm._process import Process, track_processes

_PROCESSES = pytest.StashKey[list[Process]]()
_SIGNATURE = inspect.signature(Cluster)


def pytest_configure(config: pytest.Config) -> None:
    marker = "klamm(**arguments): configure the klamm_cluster fixture, as with klamm.Cluster"
    config.addinivalue_line("markers", marker)


@pytest.fixture
def klamm_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new Kafka cluster for one test. `@pytest.mark.klamm(...)` takes `Cluster`'s arguments.

    A marker inherits the arguments of the markers of the test's class and module. The closest value
    of each argument wins, and so does that of each key in `properties`.
    """
    arguments: dict[str, Any] = {}
    for marker in reversed([*request.node.iter_markers("klamm")]):
        own = _arguments(marker)
        if "properties" in own:
            own["properties"] = {**arguments.get("properties", {}), **(own["properties"] or {})}
        arguments.update(own)
    with Cluster(**arguments) as cluster:
        yield cluster


def _arguments(marker: pytest.Mark) -> dict[str, Any]:
    """The marker's arguments by name. Fails for those that `Cluster` does not take."""
    return _SIGNATURE.bind(*marker.args, **marker.kwargs).arguments


# The plugin is loaded into every pytest of an environment, and only pytest 8 requires a pluggy that
# has new-style wrappers.
@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, Any]:
    with track_processes() as item.stash[_PROCESSES]:
        yield
    del item.stash[_PROCESSES]


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any]:
    """Attaches to a failed setup, call or teardown the log of each cluster that ran in the test."""
    report: pytest.TestReport = (yield).get_result()
    if report.failed:
        for process in item.stash.get(_PROCESSES, []):
            report.sections.append(("Captured klamm log", process.log()))
