from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from klamm._process import Process


@dataclass(frozen=True)
class Target:
    """One group, topic or partition of a request. A field is None if the API does not carry it."""

    topic: str | None = None
    partition: int | None = None
    group: str | None = None


@dataclass(frozen=True)
class Hit:
    """A request that a fault has hit, with the targets that the fault selected."""

    api: str
    client_id: str
    targets: list[Target]


class Fault:
    """A fault between a broker and its clients. Each property queries the running cluster."""

    def __init__(self, process: Process, injected: Mapping[str, Any]) -> None:
        self._process = process
        self._id = injected["id"]
        self._description = "broker {node}: {description}".format_map(injected)

    def __repr__(self) -> str:
        return f"<Fault {self._description}>"

    @property
    def hits(self) -> int:
        """How many requests the fault has hit so far."""
        return int(self._state()["hits"])

    @property
    def requests(self) -> list[Hit]:
        """The first 100 requests that the fault has hit."""
        return [
            Hit(it["api"], it["client_id"], [Target(**target) for target in it["targets"]])
            for it in self._state()["requests"]
        ]

    @property
    def is_active(self) -> bool:
        """False once the fault has reached its count, or was healed or replaced."""
        return bool(self._state()["is_active"])

    def wait(self, hits: int = 1, *, timeout: float = 60) -> None:
        """Waits until the fault has hit at least that many requests. Raises if it ends sooner."""
        self._process.wait("wait/hits", timeout, fault=self._id, hits=hits)

    def _state(self) -> Any:
        return self._process.request("GET", f"faults/{self._id}")
