"""Commands and waits."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

# Only a failure waits this long, so it can allow for a busy machine.
PATIENCE_SECONDS = 900


def run(*command: str | Path) -> str:
    """Runs a command that must succeed, and returns its standard output."""
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{command} failed: {result.stdout}{result.stderr}"
    return result.stdout


def wait_for(subject: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {subject}"
        time.sleep(1)
