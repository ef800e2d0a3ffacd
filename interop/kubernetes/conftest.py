"""The control plane, and the directories that stand in for images."""

import os
import shlex
import shutil
from pathlib import Path

import control_plane
import pytest
from kubelet import Kubelet
from sandbox import Mounts

JAVA_TARGET = (Path(__file__).parent / "../java/target").resolve()


@pytest.fixture(scope="session")
def kubelet(tmp_path_factory: pytest.TempPathFactory) -> Kubelet:
    # Outside its namespaces, the suite would replace this machine's /etc/hosts.
    assert os.environ.get("KLAMM_KUBERNETES_ISOLATED"), "start this suite with its script, run"

    directory = tmp_path_factory.getbasetemp()
    control_plane.start(directory)
    images = {
        "klamm-toolkit": toolkit_image(directory / "toolkit-image"),
        "kafka": kafka_image(directory / "kafka-image"),
    }
    return Kubelet(directory, images)


def toolkit_image(programs: Path) -> Mounts:
    programs.mkdir()
    shutil.copy(os.environ["KLAMM"], programs / "klamm")
    shutil.copy(locate("kubectl"), programs / "kubectl")
    return {"/usr/local/bin": programs}


def kafka_image(programs: Path) -> Mounts:
    """Has `kafka-class`, which runs a class of Apache Kafka in a JVM that starts quickly."""
    java = locate("java")
    jars = (JAVA_TARGET / "classpath.txt").read_text().strip()
    command = [
        str(java),
        *["-Xmx384m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"],
        *["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"],
        f"-XX:SharedArchiveFile={JAVA_TARGET}/classes.jsa",
        *["-cp", f"{jars}:{JAVA_TARGET}/classes"],
    ]

    programs.mkdir()
    script = programs / "kafka-class"
    script.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    script.chmod(0o755)

    # The class archive applies only to jars at their original paths.
    repository = Path(os.path.commonpath(jars.split(":")))
    paths = [java.parent.parent, *Path("/etc").glob("java*"), repository, JAVA_TARGET]
    return {"/usr/local/bin": programs} | {str(path): path for path in paths}


def locate(program: str) -> Path:
    path = shutil.which(program)
    assert path, f"{program} is not in PATH"
    return Path(path).resolve()
