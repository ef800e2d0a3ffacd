from base64 import b64decode
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Record:
    """A committed record. `timestamp` is in milliseconds since the Unix epoch."""

    partition: int
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


def parse_record(document: Mapping[str, Any]) -> Record:
    return Record(
        document["partition"],
        document["offset"],
        document["timestamp"],
        _decode(document["key"]),
        _decode(document["value"]),
        [(header["key"], _decode(header["value"])) for header in document["headers"]],
    )


def _decode(text: str | None) -> bytes | None:
    return None if text is None else b64decode(text)
