"""The `klamm_cluster` fixture. pytest loads this module once the package is installed."""

import warnings
from collections.abc import Generator, Iterator, Sequence
from typing import Any

import pytest

from klamm import Cluster
from klamm._process import Process, track_processes

_PROCESSES = pytest.StashKey[list[Process]]()
# The positional arguments of `Cluster`. Existing tests rely on a marker to reset them.
_NOT_INHERITED = ("brokers", "controllers", "properties")


def pytest_configure(config: pytest.Config) -> None:
    marker = "klamm(**arguments): configure the klamm_cluster fixture, as with klamm.Cluster"
    config.addinivalue_line("markers", marker)


@pytest.fixture
def klamm_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new Kafka cluster for one test. `@pytest.mark.klamm(...)` takes `Cluster`'s arguments.

    The closest marker alone sets `brokers`, `controllers` and `properties`. Every other argument is
    inherited from the markers of the test's class and module, unless a closer one sets it. A warning
    names the outer settings that are dropped.
    """
    closest, *outer = [*request.node.iter_markers("klamm")] or [pytest.mark.klamm.mark]
    if dropped := _dropped_settings(closest, outer):
        message = (
            f"the closest klamm marker drops these settings of an outer one: {', '.join(dropped)}; "
            "set them in the closest marker too (properties={} drops all properties on purpose)"
        )
        warnings.warn(message, stacklevel=1)
    inherited = {
        name: value
        for marker in reversed(outer)
        for name, value in marker.kwargs.items()
        if name not in _NOT_INHERITED
    }
    with Cluster(*closest.args, **{**inherited, **closest.kwargs}) as cluster:
        yield cluster


def _dropped_settings(closest: pytest.Mark, outer: Sequence[pytest.Mark]) -> list[str]:
    def arguments(marker: pytest.Mark) -> dict[str, Any]:
        return {**dict(zip(_NOT_INHERITED, marker.args, strict=False)), **marker.kwargs}

    new = arguments(closest)
    old = {name: value for marker in reversed(outer) for name, value in arguments(marker).items()}
    sizes = [name for name in ("brokers", "controllers") if name in old and name not in new]
    dropped = [f"{name}={old[name]}" for name in sizes]
    if "properties" not in new or new["properties"]:
        # Only the keys are named, because a value may be a password.
        kept = new.get("properties", {})
        dropped += [f"property {key}" for key in old.get("properties") or {} if key not in kept]
    return dropped


# The plugin is loaded into every pytest of an environment, and only pytest 8 requires a pluggy that
# has new-style wrappers.
@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, Any, None]:
    with track_processes() as item.stash[_PROCESSES]:
        yield
    del item.stash[_PROCESSES]


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Attaches to a failed setup, call or teardown the log of each cluster that ran in the test."""
    report: pytest.TestReport = (yield).get_result()
    if report.failed:
        for process in item.stash.get(_PROCESSES, []):
            report.sections.append(("Captured klamm log", process.log()))
