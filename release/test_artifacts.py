"""Tests the output of `cargo xtask dist`, which is in $KLAMM_ARTIFACTS.

The `dist` suite runs this file outside the checkout, in a new environment that has the wheel.
"""

import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka.admin import (  # type: ignore[attr-defined]
    AdminClient,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

from klamm import Cluster

ARTIFACTS = Path(os.environ["KLAMM_ARTIFACTS"])
LICENSES = ["LICENSE", "NOTICE", "LICENSE-THIRD-PARTY", "LICENSE-RUST.html"]
WHEEL_BINARY = Path(sys.executable).with_name("klamm")
# Each distribution's ca-certificates package provides this file.
CA_BUNDLES = {
    "debian": "/etc/ssl/certs/ca-certificates.crt",
    "rhel": "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "suse": "/etc/ssl/ca-bundle.pem",
}


def run(*command: str | Path, cwd: Path | None = None) -> str:
    return subprocess.check_output(command, cwd=cwd, text=True, timeout=600)


class Target:
    """The artifacts of one architecture, with the archive installed under `prefix`."""

    def __init__(self, architecture: str, prefix: Path) -> None:
        (self.archive,) = ARTIFACTS.glob(f"klamm-*-{architecture}-unknown-linux-gnu.tar.gz")
        (self.wheel,) = ARTIFACTS.glob(f"klamm-*-py3-none-manylinux_2_28_{architecture}.whl")
        (self.jar,) = ARTIFACTS.glob(f"klamm-linux-{architecture}-*.jar")
        run("tar", "-xzf", self.archive, "--strip-components=1", "-C", prefix)
        self.prefix = prefix
        self.binary = prefix / "bin/klamm"
        self.klamm: list[str | Path] = [self.binary]
        if architecture != platform.machine():
            self.klamm[:0] = [f"qemu-{architecture}", "-L", f"/usr/{architecture}-linux-gnu"]


@pytest.fixture(scope="module", params=["x86_64", "aarch64"])
def target(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Target:
    return Target(request.param, tmp_path_factory.mktemp(request.param))


@pytest.fixture
def client_config(target: Target) -> Iterator[Path]:
    """The client file of a SASL_SSL cluster that the target's binary runs."""
    command = [*target.klamm, "up", "--secure", "--port=0", "--output=json", "--stop-on-eof"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        yield Path(json.loads(process.stdout.readline())["client_config"])


def assert_drill_passes(*klamm: str | Path) -> None:
    report = json.loads(run(*klamm, "drill", "--output=json"))
    assert report["acked"] > 0
    assert report["failures"] == []


def test_path_has_no_toolchain_and_no_other_klamm() -> None:
    assert [tool for tool in ["cargo", "rustc", "cc", "java", "klamm"] if shutil.which(tool)] == []


def test_wheel_runs_the_drill() -> None:
    assert_drill_passes(WHEEL_BINARY)


def test_fixture_loads_through_the_entry_point(klamm_cluster: Cluster) -> None:
    klamm_cluster.create_topic("orders")
    leader = klamm_cluster.leader("orders")
    klamm_cluster.kill(leader)
    assert klamm_cluster.leader("orders") != leader


def test_checksums_verify(target: Target) -> None:
    for file in [target.archive.name, target.wheel.name, target.jar.name]:
        assert run("sha256sum", "--check", f"{file}.sha256", cwd=ARTIFACTS) == f"{file}: OK\n"


def test_archive_runs_the_drill(target: Target) -> None:
    assert_drill_passes(*target.klamm)


def test_archive_has_only_files_that_belong_to_root(target: Target) -> None:
    with tarfile.open(target.archive) as archive:
        for member in archive:
            mode = 0o755 if member.name.endswith("/bin/klamm") else 0o644
            assert (member.isfile(), member.uid, member.gid, member.mode) == (True, 0, 0, mode)


def test_archive_has_completions_manual_and_unit(target: Target) -> None:
    for path, text in {
        "share/bash-completion/completions/klamm": "complete -F _klamm",
        "share/fish/vendor_completions.d/klamm.fish": "complete -c klamm",
        "share/zsh/site-functions/_klamm": "#compdef klamm",
        "share/doc/klamm/docs/concepts.md": "# Concepts",
        "share/doc/klamm/monitoring/alerts.yml": "alert:",
        "share/doc/klamm/monitoring/check-alerts.yml": "alert:",
        "share/doc/klamm/monitoring/guard-alerts.yml": "alert:",
        "share/man/man1/klamm.1": ".TH klamm 1",
        "share/man/man1/klamm-drill.1": ".TH klamm-drill 1",
        "lib/systemd/system/klamm-controller.service": "ExecStart=/usr/local/bin/klamm controller",
        "lib/systemd/system/klamm-check.service": "/usr/local/bin/klamm check",
        "lib/systemd/system/klamm-check.timer": "[Timer]",
        "lib/systemd/system/klamm-drain@.service": "/usr/local/bin/klamm drain",
        "lib/systemd/system/klamm-restore@.service": "ExecStart=/usr/local/bin/klamm restore",
        "lib/systemd/system/klamm-elect.service": "ExecStart=/usr/local/bin/klamm elect",
        "lib/systemd/system/klamm-elect.timer": "[Timer]",
        "lib/systemd/system/klamm-guard.service": "ExecStart=/usr/local/bin/klamm guard",
    }.items():
        assert text in (target.prefix / path).read_text()
    # The controller exits with 0 on SIGHUP.
    unit = target.prefix / "lib/systemd/system/klamm-controller.service"
    assert "Restart=always" in unit.read_text().splitlines()


@pytest.mark.parametrize("kind", ["wheel", "jar"])
def test_package_has_the_binary_and_licenses_of_the_archive(target: Target, kind: str) -> None:
    with zipfile.ZipFile(getattr(target, kind)) as package:
        entries = [it for it in package.infolist() if not it.is_dir()]
        files = {Path(it.filename).name: package.read(it) for it in entries}
    for path in [target.binary, *(target.prefix / "share/doc/klamm" / name for name in LICENSES)]:
        is_same = files[path.name] == path.read_bytes()
        assert is_same, path.name
    for component in [b"\ntokio ", b"C source in openssl-src", b"C source in zstd-sys"]:
        assert component in files["LICENSE-THIRD-PARTY"]


def test_binary_needs_only_glibc_2_28(target: Target) -> None:
    elf = run("readelf", "--wide", "--dynamic", "--version-info", target.binary)
    versions = re.findall(r"Name: GLIBC_(\S+)", elf)
    assert max(tuple(map(int, version.split("."))) for version in versions) <= (2, 28)
    libraries = set(re.findall(r"Shared library: \[(.+?)\.so", elf))
    loaders = {"ld-linux-x86-64", "ld-linux-aarch64"}
    assert libraries <= {"libc", "libdl", "libm", "libpthread", *loaders}


def test_binary_does_not_export_its_openssl(target: Target) -> None:
    """On RHEL, Kerberos loads the system's OpenSSL, which must not bind to the bundled one."""
    symbols = run("readelf", "--wide", "--dyn-syms", target.binary)
    assert re.findall(r" (?:CRYPTO|EVP|OPENSSL|SSL)_\w+", symbols) == []


def test_tls_connects(target: Target, client_config: Path) -> None:
    run(*target.klamm, "leaders", "--command-config", client_config)


@pytest.mark.parametrize("distribution", CA_BUNDLES)
def test_tls_trusts_the_system_ca_bundle(
    target: Target, client_config: Path, distribution: str, tmp_path: Path
) -> None:
    unshare = ["unshare", "--map-root-user", "--mount"]
    if subprocess.run([*unshare, "sh", "-c", ""], check=False).returncode != 0:
        pytest.skip("replacing /etc needs a mount namespace")
    config = tmp_path / "client.properties"
    config.write_text(re.sub(r"(?m)^ssl\.truststore\..*", "", client_config.read_text()))
    bundle = tmp_path / CA_BUNDLES[distribution].lstrip("/")
    bundle.parent.mkdir(parents=True)
    script = 'mount --no-mtab --bind "$0" /etc && exec "$@"'
    leaders = [*target.klamm, "leaders", "--command-config", str(config)]
    command = [*unshare, "sh", "-c", script, tmp_path / "etc", *leaders]

    untrusted = subprocess.run(command, capture_output=True, text=True, check=False)
    assert untrusted.returncode == 1
    assert "certificate" in untrusted.stderr
    shutil.copy(client_config.with_name("ca.pem"), bundle)
    run(*command)


@pytest.fixture(scope="module")
def static_prefix(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The installed musl archive."""
    prefix = tmp_path_factory.mktemp("musl")
    (archive,) = ARTIFACTS.glob("klamm-*-x86_64-unknown-linux-musl.tar.gz")
    run("sha256sum", "--check", f"{archive.name}.sha256", cwd=ARTIFACTS)
    run("tar", "-xzf", archive, "--strip-components=1", "-C", prefix)
    return prefix


@pytest.fixture
def static_klamm(static_prefix: Path, tmp_path: Path) -> list[str]:
    """Runs the static binary with `tmp_path` as its root, which has only the binary and /tmp."""
    shutil.copy(static_prefix / "bin/klamm", tmp_path)
    (tmp_path / "tmp").mkdir()
    # In a container, root may change its root directory, but may not create a user namespace.
    as_root = [] if os.geteuid() == 0 else ["unshare", "--map-root-user"]
    return [*as_root, "chroot", str(tmp_path), "/klamm"]


def test_static_binary_runs_the_drill(static_klamm: list[str]) -> None:
    assert_drill_passes(*static_klamm)


def test_static_binary_elects_over_sasl_ssl(static_klamm: list[str], tmp_path: Path) -> None:
    with Cluster(secure=True) as cluster:
        config = cluster.client_config()
        # The credential precedes the topic in the metadata log, so every replica's broker has it.
        scram = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096)
        user = UserScramCredentialUpsertion("admin", scram, config["sasl.password"].encode())
        client = AdminClient(config)
        client.alter_user_scram_credentials([user])["admin"].result()
        shutil.copy(config["ssl.ca.location"], tmp_path / "ca.pem")
        config |= {"sasl.mechanism": "SCRAM-SHA-512", "ssl.ca.location": "/ca.pem"}
        (tmp_path / "client").write_text("".join(f"{k}={v}\n" for k, v in config.items()))

        cluster.create_topic("orders")
        preferred = cluster.leader("orders")
        cluster.stop(preferred)
        cluster.start(preferred)
        cluster.wait_until_in_sync()
        successor = cluster.leader("orders", other_than=preferred)
        run(*static_klamm, "elect", "--all", "--wait=1m", "--command-config=/client")
        assert cluster.leader("orders", other_than=successor) == preferred


def test_static_binary_refuses_kerberos(static_klamm: list[str], tmp_path: Path) -> None:
    with Cluster(brokers=1) as cluster:
        (tmp_path / "client").write_text(
            f"bootstrap.servers={cluster.bootstrap_servers}\n"
            "security.protocol=SASL_PLAINTEXT\n"
            "sasl.kerberos.service.name=kafka\n"
            "sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required "
            "useTicketCache=true;\n"
        )
        command = [*static_klamm, "leaders", "--command-config=/client"]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 2
    assert "does not support Kerberos" in result.stderr
    assert "use the glibc build" in result.stderr


def test_static_archive_has_the_licenses_of_its_libraries(static_prefix: Path) -> None:
    text = (static_prefix / "share/doc/klamm/LICENSE-THIRD-PARTY").read_text()
    for component in ["\nmusl\n", "LLVM's libunwind", "Zig's runtime", "C source in openssl-src"]:
        assert component in text
