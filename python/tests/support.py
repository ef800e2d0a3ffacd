import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

ROOT = Path(__file__).parents[2]


def wait_until(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.01)


def processes_using(directory: Path) -> list[int]:
    """The live klamm processes whose temporary directory is `directory`."""
    pids = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "comm").read_text() == "klamm\n":
                variables = (process / "environ").read_bytes().split(b"\0")
                if b"TMPDIR=" + bytes(directory) in variables:
                    pids.append(int(process.name))
    return pids
