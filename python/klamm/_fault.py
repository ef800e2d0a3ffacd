from collections.abc import Mapping
from typing import Any

from klamm._errors import KlammError
from klamm._process import Process, poll


class Fault:
    """A fault between a broker and its clients. Each property queries the running cluster."""

    def __init__(self, process: Process, injected: Mapping[str, Any]) -> None:
        self._process = process
        self._path = f"faults/{injected['id']}"
        self._description = "broker {node}: {description}".format_map(injected)

    def __repr__(self) -> str:
        return f"<Fault {self._description}>"

    @property
    def hits(self) -> int:
        """How many requests the fault has hit so far."""
        return int(self._process.request("GET", self._path)["hits"])

    @property
    def is_active(self) -> bool:
        """False once the fault has reached its count, or was healed or replaced."""
        return bool(self._process.request("GET", self._path)["is_active"])

    def wait(self, hits: int = 1, *, timeout: float = 60) -> None:
        """Waits until the fault has hit at least that many requests."""
        if poll(lambda: self.hits >= hits or None, timeout) is None:
            raise KlammError(
                f"timed out after {timeout} s: {self!r} has {self.hits} of {hits} hits"
            )
