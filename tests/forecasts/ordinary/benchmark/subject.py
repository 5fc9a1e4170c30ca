"""Chooses the node to drain."""

from collections import Counter
from dataclasses import dataclass

from ...api import is_ready, node_of
from ..cluster import Cluster
from ..placement import application


@dataclass
class Subject:
    node: str
    pods: int
    # These count only the pods of applications.
    single_replicas: int
    with_empty_dir: int
    priorities: int

    def describe(self) -> str:
        return (
            f"{self.node} has {self.pods} pods: {self.single_replicas} single replicas, "
            f"{self.with_empty_dir} with an emptyDir, and {self.priorities} priorities."
        )


def survey(cluster: Cluster, node: str) -> Subject:
    replicas = Counter(application(pod) for pod in cluster.pods())
    pods = [pod for pod in cluster.pods() if node_of(pod) == node and is_ready(pod)]
    moved = [pod for pod in pods if application(pod)]
    return Subject(
        node,
        pods=len(pods),
        single_replicas=sum(replicas[application(pod)] == 1 for pod in moved),
        with_empty_dir=sum(any("emptyDir" in volume for volume in pod["spec"].get("volumes", [])) for pod in moved),
        priorities=len({pod["spec"]["priority"] for pod in moved}),
    )


def choose(cluster: Cluster) -> Subject:
    """Returns the node with the most single replicas, among those with an emptyDir and several priorities."""
    subjects = [survey(cluster, node) for node in cluster.nodes]
    ordinary = [subject for subject in subjects if subject.single_replicas and subject.with_empty_dir and subject.priorities > 1]
    if not ordinary:
        raise SystemExit("No node of this cluster has single replicas, an emptyDir and two priorities.")
    return max(ordinary, key=lambda subject: subject.single_replicas)
