"""Keeps the values for Bitnami's chart equal to the patch, which the `kubernetes` suite runs."""

import pytest
import yaml

from support import ROOT

MANIFESTS = ROOT / "kubernetes"


@pytest.mark.parametrize("role", ["broker", "controller"])
def test_values_equal_the_patch(role: str) -> None:
    text = (MANIFESTS / "probe-patch.yaml").read_text()
    patch = yaml.safe_load(text.replace("/var/lib/kafka/data", "/bitnami/kafka/data"))
    values = yaml.safe_load((MANIFESTS / "bitnami-values.yaml").read_text())[role]

    # Only a patch must remove the handler of an existing probe.
    probe = values.pop("customStartupProbe") | {"httpGet": None, "tcpSocket": None}
    mounts = values.pop("extraVolumeMounts")
    pod = {
        "volumes": values.pop("extraVolumes"),
        "initContainers": values.pop("initContainers"),
        "containers": [{"name": "kafka", "volumeMounts": mounts, "startupProbe": probe}],
    }

    assert patch == {"spec": {"template": {"spec": pod}}}
    assert values == {"podManagementPolicy": "Parallel"}
