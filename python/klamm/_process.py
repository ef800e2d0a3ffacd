"""The `klamm up` process and its control API."""

import http.client
import importlib.metadata
import json
import os
import selectors
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from typing import Any
from urllib.parse import urlsplit

from klamm._errors import KlammError, RequestError

# Longer than any timeout of the cluster, whose errors name the cause.
TIMEOUT_SECONDS = 120.0
# Stands in for an infinite timeout, which neither JSON nor a socket accepts.
_MAX_WAIT_SECONDS = 1e6


def find_binary() -> str:
    """Returns $KLAMM_BINARY, else the binary of this package's wheel, else the one on the path."""
    if binary := os.environ.get("KLAMM_BINARY"):
        return binary
    # A virtual environment that is not activated is not on the path.
    with suppress(importlib.metadata.PackageNotFoundError):
        for file in importlib.metadata.files("klamm") or []:
            if file.name == "klamm" and os.path.isfile(path := str(file.locate())):
                return path
    if binary := shutil.which("klamm"):
        return binary
    raise KlammError("cannot find the klamm binary; put it on the PATH or set KLAMM_BINARY")


class Process:
    """A running `klamm up`, which exits when this Python process does, for whatever reason."""

    def __init__(self, flags: Sequence[str]) -> None:
        command = [find_binary(), "up", "--port=0", "--control=127.0.0.1:0", "--output=json"]
        # A file without a name cannot be left behind, and unlike a pipe it never fills up.
        self._log_file = tempfile.TemporaryFile()  # noqa: SIM115
        self._final_log = ""
        self._is_inherited = False
        self.ready: dict[str, Any] = {}
        try:
            self._child = subprocess.Popen(
                [*command, "--stop-on-eof", *flags],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._log_file,
                # If the test's process group is killed, klamm must survive to delete its data.
                start_new_session=True,
            )
        except OSError as error:
            self._log_file.close()
            raise KlammError(f"cannot run {command[0]}: {error}") from error
        _running.append(self)
        for processes in _trackers:
            processes.append(self)
        try:
            self.ready = json.loads(self._read_line())
        except ValueError:
            self.close()
            raise KlammError(f"klamm up failed to start:\n{self.log()}") from None
        except BaseException:
            self.close()
            raise

    def _read_line(self) -> bytes:
        """Returns a line of standard output, or nothing after an exit or a timeout."""
        assert self._child.stdout
        with selectors.DefaultSelector() as selector:
            selector.register(self._child.stdout, selectors.EVENT_READ)
            return self._child.stdout.readline() if selector.select(TIMEOUT_SECONDS) else b""

    def wait(self, path: str, timeout: float, **parameters: object) -> Any:
        """Sends a request to which the cluster responds once a condition holds."""
        timeout = min(max(float(timeout), 0), _MAX_WAIT_SECONDS)
        return self.request("POST", path, {**parameters, "timeout": timeout}, timeout)

    def request(
        self, method: str, path: str, body: Mapping[str, object] | None = None, wait: float = 0
    ) -> Any:
        if not self._is_inherited and (status := self._child.poll()) is not None:
            raise KlammError(f"the cluster has exited with status {status}")
        # Unlike urllib, http.client ignores proxy variables.
        address = urlsplit(self.ready["control_url"]).netloc
        headers = {"Authorization": f"Bearer {self.ready['control_token']}"}
        timeout = wait + TIMEOUT_SECONDS
        try:
            with closing(http.client.HTTPConnection(address, timeout=timeout)) as link:
                link.request(method, f"/api/{path}", json.dumps(body) if body else None, headers)
                response = link.getresponse()
                document = json.load(response)
        except (OSError, http.client.HTTPException) as error:
            raise KlammError(f"{method} /api/{path} failed: {error}") from error
        if response.status == http.client.GATEWAY_TIMEOUT:
            raise KlammError(document["error"])
        if response.status != http.client.OK:
            raise RequestError(document["error"], response.status)
        return document

    def log(self) -> str:
        if self._log_file.closed:
            return self._final_log
        # The child shares the file's position, so it must not move.
        descriptor = self._log_file.fileno()
        return os.pread(descriptor, os.fstat(descriptor).st_size, 0).decode(errors="replace")

    def close(self) -> int:
        """Stops the cluster and returns its exit status. Does nothing in a forked process."""
        if self not in _running:
            return self._child.returncode or 0
        assert self._child.stdin
        assert self._child.stdout
        _running.remove(self)
        self._child.stdin.close()
        # A process that C code forked may still hold the pipe open.
        self._child.terminate()
        try:
            # This detects the exit at once, whereas `wait` polls with a backoff of up to 50 ms.
            self._read_line()
            status = self._child.wait(TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            self._child.kill()
            status = self._child.wait()
        finally:
            self._final_log = self.log()
            self._log_file.close()
            self._child.stdout.close()
        if status and self.ready:
            shutil.rmtree(self.ready["dir"], ignore_errors=True)
        return status

    def disown(self) -> None:
        """Lets a forked process use the cluster, but neither stop it nor keep it alive."""
        assert self._child.stdin
        self._child.stdin.close()
        self._is_inherited = True


_running: list[Process] = []
_trackers: list[list[Process]] = []


@contextmanager
def track_processes() -> Iterator[list[Process]]:
    """Yields a list of the running processes, which grows as more are started."""
    _trackers.append(list(_running))
    try:
        yield _trackers[-1]
    finally:
        _trackers.pop()


def _disown_all() -> None:
    while _running:
        _running.pop().disown()


os.register_at_fork(after_in_child=_disown_all)
