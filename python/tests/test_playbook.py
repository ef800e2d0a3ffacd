"""Runs ansible/roll.yml. The control API of `klamm up` takes the place of the service manager."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from klamm import Cluster
from support import ROOT

RESTART = """
- name: Restart the broker, unless this task is broken
  ansible.builtin.uri:
    url: "{{ control_url }}/api/nodes/{{ kafka_node_id }}/{{ item }}"
    method: POST
    headers: {Authorization: "Bearer {{ control_token }}"}
    use_proxy: false
    timeout: 120
  loop: [stop, start]
  when: kafka_node_id != broken_node
"""

# Every half of a step succeeds, but the plan keeps a partition that it could not restore.
KLAMM_BESIDE_A_GAP = """#!/bin/sh
case "$*" in
*--status*) echo '{"status": "stopped", "drained": [2], "nodes": []}' ;;
*) echo done >&2 ;;
esac
"""


def play(cluster: Cluster, directory: Path, broken_node: int | None) -> tuple[int, str]:
    """Rolls brokers 1 to 3, and returns Ansible's exit status and output."""
    url, token = cluster.page_url.split("/#token=")
    variables = {
        "ansible_connection": "local",
        "ansible_python_interpreter": sys.executable,
        "broken_node": broken_node,
        "control_token": token,
        "control_url": url,
        "kafka_restart_tasks": str(directory / "restart.yml"),
        "klamm_bootstrap_server": cluster.bootstrap_servers,
        "klamm_flags": ["--settle=0s", "--wait=2m"],
        "klamm_plan": str(directory / "roll.json"),
    }
    hosts = {f"broker{node}": {"kafka_node_id": node} for node in (1, 2, 3)}
    inventory = directory / "inventory.json"
    inventory.write_text(json.dumps({"kafka": {"hosts": hosts, "vars": variables}}))
    (directory / "restart.yml").write_text(RESTART)
    settings = {"ANSIBLE_HOME": str(directory), "ANSIBLE_PIPELINING": "1", "LC_ALL": "C.UTF-8"}
    result = subprocess.run(
        [sys.executable, "-m", "ansible", "playbook", "-i", inventory, ROOT / "ansible/roll.yml"],
        env=os.environ | settings,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    return result.returncode, result.stdout + result.stderr


def restarted(output: str) -> list[int]:
    return [int(node) for node in re.findall(r"ok: \[broker(\d)\] => \(item=start\)", output)]


def test_play_stops_at_a_missed_restart_and_resumes_there(
    klamm_cluster: Cluster, tmp_path: Path
) -> None:
    klamm_cluster.create_topic("orders", partitions=3)
    leaders = [it.leader for it in klamm_cluster.partitions("orders")]

    status, output = play(klamm_cluster, tmp_path, broken_node=2)
    assert (status, restarted(output)) == (2, [1]), output
    assert re.search(r'(?m)^ +" +cause: broker 2 still runs its old process', output), output

    status, output = play(klamm_cluster, tmp_path, broken_node=None)
    assert (status, restarted(output)) == (0, [2, 1, 3]), output
    assert [it.leader for it in klamm_cluster.partitions("orders")] == leaders


def test_play_fails_unless_the_roll_has_finished(
    klamm_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stub = tmp_path / "klamm"
    stub.write_text(KLAMM_BESIDE_A_GAP)
    stub.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)

    status, output = play(klamm_cluster, tmp_path, broken_node=None)
    assert (status, restarted(output)) == (2, [1, 2, 3]), output
    assert "brokers that await their restore: 2" in output, output
