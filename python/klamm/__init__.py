"""A replicated Kafka cluster for tests, with fault injection.

Use `Cluster` as a context manager, or the `klamm_cluster` fixture in pytest.
"""

from klamm._cluster import Cluster, Node, Partition
from klamm._errors import KlammError, RequestError
from klamm._fault import Fault, Hit, Target
from klamm._record import Record

__all__ = [
    "Cluster",
    "Fault",
    "Hit",
    "KlammError",
    "Node",
    "Partition",
    "Record",
    "RequestError",
    "Target",
]
