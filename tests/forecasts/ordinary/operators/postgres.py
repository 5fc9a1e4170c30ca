"""Imitates the two Postgres operators, which move the primary role off a cordoned node."""

import time

from ...api import Json, is_ready, key, node_of
from ...mirror import Mirror
from ..manifests import Manifests
from .base import Operator

SWITCHOVER_SECONDS = 2


class PostgresOperator(Operator):
    def __init__(self, manifests: Manifests, mirror: Mirror) -> None:
        super().__init__(manifests, mirror)
        # The name of the primary's pod, and when its switchover began, by database.
        self.primaries: dict[str, str] = {}
        self.switching_since: dict[str, float] = {}

    def is_busy(self) -> bool:
        return bool(self.switching_since) and self.is_running()

    def elect(self, database: Json, pods: list[Json], instances: int) -> str:
        """Returns the primary's name, after any failover or switchover that is due."""
        name = key(database)
        ready = {pod["metadata"]["name"]: pod for pod in pods if is_ready(pod)}
        candidates = [pod for pod in ready if not self.is_cordoned(node_of(ready[pod]))]
        primary = self.primaries.get(name, "")
        if primary not in ready:
            primary = next(iter(candidates or ready), primary)
        if primary in candidates or not candidates or len(ready) < instances:
            self.switching_since.pop(name, None)
        elif time.monotonic() - self.switching_since.setdefault(name, time.monotonic()) > SWITCHOVER_SECONDS:
            primary = candidates[0]
        self.primaries[name] = primary
        return primary

    def assign_roles(self, pods: list[Json], primary: str, labels: list[str], role: str) -> None:
        # Demoting comes first, so that there are never two primaries.
        for pod in sorted(pods, key=lambda pod: pod["metadata"]["name"] == primary):
            self.label(pod, dict.fromkeys(labels, role if pod["metadata"]["name"] == primary else "replica"))


class CloudNativePg(PostgresOperator):
    LABELS = {"app.kubernetes.io/name": "cloudnative-pg"}
    ROLE_LABELS = ["cnpg.io/instanceRole", "role"]

    def reconcile(self) -> None:
        for database in self.manifests.of_kind("Cluster"):
            published = self.published_pods(database)
            first = next(pod for pod in published if pod["metadata"]["labels"]["role"] == "primary")
            self.primaries.setdefault(key(database), first["metadata"]["name"])

            pods = self.pods({"cnpg.io/cluster": database["metadata"]["name"]})
            primary = self.elect(database, pods, len(published))
            self.assign_roles(pods, primary, self.ROLE_LABELS, "primary")
            for pod in published:
                roles = dict.fromkeys(self.ROLE_LABELS, "primary" if pod["metadata"]["name"] == primary else "replica")
                self.keep(pod | {"metadata": pod["metadata"] | {"labels": pod["metadata"]["labels"] | roles}})

            ready = sum(map(is_ready, pods))
            phase = "Cluster in healthy state" if ready == len(published) else "Waiting for the instances to become active"
            if key(database) in self.switching_since:
                phase = "Switchover in progress"
            self.report(database, {"instances": len(published), "readyInstances": ready, "phase": phase, "currentPrimary": primary})


class Zalando(PostgresOperator):
    LABELS = {"app.kubernetes.io/name": "postgres-operator"}

    def reconcile(self) -> None:
        for database in self.manifests.of_kind("postgresql"):
            pods = self.pods({"application": "spilo", "cluster-name": database["metadata"]["name"]})
            primary = self.elect(database, pods, database["spec"]["numberOfInstances"])
            # A pod has no role until it has started.
            self.assign_roles([pod for pod in pods if pod["status"]["phase"] == "Running"], primary, ["spilo-role"], "master")
