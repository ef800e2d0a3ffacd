import pytest

from klamm import Cluster

pytest_plugins = ["pytester"]


@pytest.fixture
def cluster(klamm_cluster: Cluster) -> Cluster:
    klamm_cluster.create_topic("orders")
    return klamm_cluster
