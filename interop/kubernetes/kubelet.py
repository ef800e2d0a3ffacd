"""Stand-ins for the kubelet, the scheduler and DNS.

Each pod gets a new node and a new address. It has init containers and one container, which is ready
from the time that its startup probe and its readiness probe have passed until it exits.
"""

import base64
import shutil
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread
from typing import NamedTuple
from urllib.error import HTTPError

from control_plane import Object, api
from sandbox import Mounts, Sandbox

from support import run


class HookResult(NamedTuple):
    status: int
    seconds: float


class Kubelet:
    def __init__(self, directory: Path, images: dict[str, Mounts]) -> None:
        self.directory = directory
        self.images = images
        self.pods: dict[str, Pod] = {}
        self.before_start: Callable[[Pod], None] = lambda pod: None

        for name, text in {"hosts": "", "resolv.conf": "nameserver 127.0.0.1\n"}.items():
            (directory / name).write_text(text)
            run("mount", "-n", "--bind", directory / name, f"/etc/{name}")
        Thread(target=self.reconcile, daemon=True).start()

    def reconcile(self) -> None:
        while True:
            for manifest in api("/api/v1/pods")["items"]:
                uid = manifest["metadata"]["uid"]
                if uid not in self.pods:
                    self.pods[uid] = Pod(self, manifest, number=len(self.pods) + 2)
                    Thread(target=self.pods[uid].run, daemon=True).start()
                if "deletionTimestamp" in manifest["metadata"]:
                    self.pods[uid].deleted.set()

            self.publish_endpoints()
            time.sleep(1)

    def publish_endpoints(self) -> None:
        lines = ["127.0.0.1 localhost"]
        for endpoints in api("/apis/discovery.k8s.io/v1/endpointslices")["items"]:
            service = endpoints["metadata"]["labels"]["kubernetes.io/service-name"]
            for endpoint in endpoints["endpoints"] or []:
                name = f"{endpoint['hostname']}.{service}" if "hostname" in endpoint else service
                if endpoint["conditions"]["ready"]:
                    lines.append(f"{endpoint['addresses'][0]} {name}")

        # A bind mount cannot be replaced, and truncating it would fail concurrent lookups.
        with (self.directory / "hosts").open("r+") as hosts:
            hosts.write("\n".join(lines).ljust(2048, "\n"))


class Pod:
    def __init__(self, kubelet: Kubelet, manifest: Object, number: int) -> None:
        self.kubelet = kubelet
        self.uid: str = manifest["metadata"]["uid"]
        self.name: str = manifest["metadata"]["name"]
        self.namespace: str = manifest["metadata"]["namespace"]
        self.spec: Object = manifest["spec"]
        self.container: Object = self.spec["containers"][0]
        self.node = f"node-{number}"
        self.directory: Path = kubelet.directory / self.namespace / f"{self.name}.{number}"
        self.sandbox = Sandbox(self.name, number, self.directory / "containers")
        self.deleted = Event()
        self.hook_result: HookResult | None = None

    def run(self) -> None:
        api("/api/v1/nodes", "POST", {"metadata": {"name": self.node}})
        binding = {"metadata": {"name": self.name}, "target": {"name": self.node}}
        self.api(f"pods/{self.name}/binding", "POST", binding)
        self.report("Pending")

        self.create_containers()
        for container in self.spec.get("initContainers", []):
            assert self.spawn(container, container["command"], "log").wait() == 0

        status = self.run_container()
        while self.spec["restartPolicy"] == "Always" and not self.deleted.is_set():
            status = self.run_container()
        self.sandbox.close()
        shutil.rmtree(self.directory / "volumes")
        self.report("Succeeded" if status == 0 else "Failed")

        # The pod may have been deleted just before it finished, and since the last reconciliation.
        # The API server itself removes a pod that is deleted later.
        self.deleted.wait()
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        with suppress(HTTPError):
            self.api(f"pods/{self.name}", "DELETE", options)

    def run_container(self) -> int:
        self.kubelet.before_start(self)
        self.process = self.spawn(self.container, self.container["command"], "log")
        self.report("Running")

        if self.await_probe("startupProbe") and self.await_probe("readinessProbe"):
            self.report("Running", is_ready=True)
        while self.is_running_after(0.5):
            pass

        killed_at = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
        self.run_pre_stop_hook(killed_at)
        self.process.terminate()
        return finish(self.process, killed_at - time.monotonic())

    def run_pre_stop_hook(self, killed_at: float) -> None:
        """Runs the hook for as long as its container runs, and records its result."""
        hook = self.container.get("lifecycle", {}).get("preStop")
        if hook is None or self.process.poll() is not None:
            return

        started = time.monotonic()
        process = self.spawn(self.container, hook["exec"]["command"], "hook")
        while process.poll() is None and self.process.poll() is None:
            if time.monotonic() > killed_at:
                break
            time.sleep(0.1)
        self.hook_result = HookResult(finish(process, 0), time.monotonic() - started)

    def is_running_after(self, seconds: float) -> bool:
        return not self.deleted.wait(seconds) and self.process.poll() is None

    def await_probe(self, kind: str) -> bool:
        probe = self.container.get(kind)
        if probe is None:
            return True

        failures = 0
        while self.is_running_after(probe["periodSeconds"]):
            if self.passes(probe):
                return True
            failures += 1
            if kind == "startupProbe" and failures == probe["failureThreshold"]:
                self.process.kill()
        return False

    def passes(self, probe: Object) -> bool:
        if "exec" in probe:
            process = self.spawn(self.container, probe["exec"]["command"], "probes")
            return finish(process, probe["timeoutSeconds"]) == 0

        with socket.socket() as connection:
            connection.settimeout(probe["timeoutSeconds"])
            return connection.connect_ex((self.sandbox.address, probe["tcpSocket"]["port"])) == 0

    def spawn(self, container: Object, command: list[str], log: str) -> subprocess.Popen[bytes]:
        security = self.spec["securityContext"] | container["securityContext"]
        variables = [f"{entry['name']}={entry['value']}" for entry in container.get("env", [])]
        prefix = self.sandbox.command(container["name"], security["runAsUser"], variables)

        with (self.directory / log).open("a") as output:
            return subprocess.Popen(
                prefix + command, stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )

    def create_containers(self) -> None:
        volumes = {volume["name"]: self.create_volume(volume) for volume in self.spec["volumes"]}
        for container in [*self.spec.get("initContainers", []), self.container]:
            read_only = dict(self.kubelet.images[container["image"]])
            writable: Mounts = {}
            for mount in container["volumeMounts"]:
                mounts = read_only if mount.get("readOnly") else writable
                mounts[mount["mountPath"]] = volumes[mount["name"]]
            self.sandbox.create_container(container["name"], read_only, writable)

    def create_volume(self, volume: Object) -> Path:
        path: Path = self.directory / "volumes" / volume["name"]
        if claim := volume.get("persistentVolumeClaim"):
            path = self.directory.parent / claim["claimName"]
        path.mkdir(parents=True, exist_ok=True)

        if claim:
            self.api(f"persistentvolumeclaims/{claim['claimName']}")
            shutil.chown(path, group=self.spec["securityContext"]["fsGroup"])
            path.chmod(0o775)
        elif "secret" in volume:
            for name, data in self.read_secret(volume["secret"]).items():
                (path / name).write_bytes(base64.b64decode(data))
        elif "projected" in volume:
            account = f"serviceaccounts/{self.spec['serviceAccountName']}"
            (path / "token").write_text(self.api(f"{account}/token", "POST", {})["status"]["token"])
            (path / "ca.crt").write_text(self.api("configmaps/kube-root-ca.crt")["data"]["ca.crt"])
            (path / "namespace").write_text(self.namespace)
        else:
            assert "emptyDir" in volume
            path.chmod(0o777)
        return path

    def read_secret(self, source: Object) -> Object:
        secrets = {secret["metadata"]["name"]: secret for secret in self.api("secrets")["items"]}
        if source.get("optional") and source["secretName"] not in secrets:
            return {}
        return dict(secrets[source["secretName"]]["data"])

    def report(self, phase: str, is_ready: bool = False) -> None:
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "podIP": self.sandbox.address, "conditions": [ready]}

        self.api(f"pods/{self.name}/status", "PATCH", {"status": status})
        print(now, self.directory.name, "Ready" if is_ready else phase, flush=True)

    def api(self, path: str, method: str = "GET", body: Object | None = None) -> Object:
        return api(f"/api/v1/namespaces/{self.namespace}/{path}", method, body)


def finish(process: subprocess.Popen[bytes], seconds: float) -> int:
    """Returns the exit status of a process, which is killed after `seconds`."""
    with suppress(subprocess.TimeoutExpired):
        process.wait(seconds)
    process.kill()
    return process.wait()
