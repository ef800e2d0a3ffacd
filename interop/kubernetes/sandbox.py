"""A stand-in for the container runtime: a pod has namespaces, and each container has a chroot."""

import shlex
import subprocess
from pathlib import Path

from control_plane import ADDRESS, BRIDGE, PORT, SUBNET

from support import run

# The source of each path in a container.
Mounts = dict[str, Path]

SYSTEM_PATHS = [
    "/usr",
    "/bin",
    "/lib",
    "/lib64",
    "/proc",
    "/dev/null",
    "/dev/random",
    "/dev/urandom",
    "/etc/hosts",
]


class Sandbox:
    def __init__(self, hostname: str, number: int, directory: Path) -> None:
        self.address = f"{SUBNET}.{number}"
        self.hostname = hostname
        self.directory = directory
        self.holder = subprocess.Popen(
            ["unshare", "--net", "--mount", "--uts", "sh", "-c", "echo; exec sleep infinity"],
            stdout=subprocess.PIPE,
        )
        # Until this line arrives, the process may still be in the suite's own namespaces.
        assert self.holder.stdout
        assert self.holder.stdout.readline()
        self.enter = ["nsenter", f"--target={self.holder.pid}", "--net", "--mount", "--uts"]

        peer = f"peer name eth0 netns {self.holder.pid}"
        run(*f"ip link add name pod{number} up master {BRIDGE} type veth {peer}".split())
        self.configure(f"""
            hostname {hostname}
            ip link set lo up
            ip address add {self.address}/24 dev eth0
            ip link set eth0 up
        """)

    def configure(self, script: str) -> None:
        """Runs a script as root in the pod's namespaces."""
        run(*self.enter, "sh", "-ec", script)

    def create_container(self, name: str, read_only: Mounts, writable: Mounts) -> None:
        system = {path: Path(path) for path in SYSTEM_PATHS if Path(path).exists()}
        root = self.directory / name
        root.mkdir(parents=True, exist_ok=True)

        # DescribeLogDirs fails unless the JVM finds the root directory in the table of mounts.
        commands = [shlex.join(["mount", "-no", "bind", str(root), str(root)])]
        for path, source in (system | read_only | writable).items():
            target = root / path.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            if source.is_dir():
                target.mkdir(exist_ok=True)
            else:
                target.touch()

            options = "bind" if path in writable else "bind,ro"
            commands.append(shlex.join(["mount", "-no", options, str(source), str(target)]))
        self.configure("\n".join(commands))

    def command(self, container: str, user: int, variables: list[str]) -> list[str]:
        """Returns the prefix that runs a program in a container."""
        return [
            *self.enter,
            *["chroot", f"--userspec={user}:{user}", str(self.directory / container)],
            *["/usr/bin/env", "-i", "PATH=/usr/local/bin:/usr/bin:/bin", "HOME=/"],
            f"HOSTNAME={self.hostname}",
            f"KUBERNETES_SERVICE_HOST={ADDRESS}",
            f"KUBERNETES_SERVICE_PORT={PORT}",
            *variables,
        ]

    def close(self) -> None:
        self.holder.kill()
        self.holder.communicate()
