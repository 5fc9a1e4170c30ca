"""Imitates how Rook lets one host go down at a time."""

import time

from ...api import Json, is_ready, key, new, node_of, url_of
from .base import Operator, labels_of

# How long the data takes to become clean after the last OSD is back.
RECOVERY_SECONDS = 10
DAEMON_TYPE = "ceph_daemon_type"
HOST = "topology-location-host"
HELPERS = ("rook-ceph-crashcollector", "rook-ceph-exporter")


def host_budget(host: str, default: Json) -> Json:
    spec = {"selector": {"matchLabels": {HOST: host}}, "maxUnavailable": 0}
    budget = new("PodDisruptionBudget", f"rook-ceph-osd-host-{host}", spec=spec)
    budget["metadata"] = default["metadata"] | {"name": budget["metadata"]["name"]}
    return budget


class Rook(Operator):
    LABELS = {"app": "rook-ceph-operator"}

    # The host whose OSDs may be down. It stays set until the data is clean.
    draining = ""
    clean_at = 0.0

    def reconcile(self) -> None:
        self.follow_osds()
        self.guard_osds()
        has_all_monitors = not self.daemons_down("mon")
        self.guard_monitors(1 if has_all_monitors else 0)
        self.place_helpers()
        health = "HEALTH_OK" if has_all_monitors and not self.draining else "HEALTH_WARN"
        for cluster in self.manifests.of_kind("CephCluster"):
            self.report(cluster, {"phase": "Ready", "message": "Cluster created successfully", "ceph": {"health": health}})

    def is_busy(self) -> bool:
        return bool(self.draining) and self.is_running() and not self.daemons_down("osd")

    def daemons(self, kind: str) -> list[Json]:
        return [item for item in self.manifests.of_kind("Deployment") if labels_of(item).get(DAEMON_TYPE) == kind]

    def daemons_down(self, kind: str) -> list[Json]:
        up = {labels_of(pod)[kind] for pod in self.pods({DAEMON_TYPE: kind}) if is_ready(pod)}
        return [daemon for daemon in self.daemons(kind) if labels_of(daemon)[kind] not in up]

    def budget(self, name: str) -> Json:
        return next(item for item in self.manifests.of_kind("PodDisruptionBudget") if item["metadata"]["name"] == name)

    def follow_osds(self) -> None:
        if hosts := [labels_of(osd)[HOST] for osd in self.daemons_down("osd")]:
            self.draining = self.draining if self.draining in hosts else hosts[0]
            self.clean_at = time.monotonic() + RECOVERY_SECONDS
        elif time.monotonic() > self.clean_at:
            self.draining = ""

    def guard_osds(self) -> None:
        default = self.budget("rook-ceph-osd")
        hosts = sorted({labels_of(osd)[HOST] for osd in self.daemons("osd")})
        budgets = [(default, not self.draining)] + [(host_budget(host, default), self.draining not in ("", host)) for host in hosts]
        # Creating comes first, so that no OSD is unguarded in between.
        for budget, is_wanted in sorted(budgets, key=lambda entry: not entry[1]):
            self.keep(budget, is_wanted)

    def guard_monitors(self, allowed: int) -> None:
        budget = self.mirror.get("PodDisruptionBudget", key(self.budget("rook-ceph-mon-pdb")))
        if budget and budget["spec"].get("maxUnavailable") != allowed:
            self.api.call("PATCH", url_of(budget), {"spec": {"maxUnavailable": allowed}})

    def place_helpers(self) -> None:
        """Runs a crash collector and an exporter on each node that has another daemon."""
        in_use = {node_of(pod) for pod in self.mirror.items("Pod") if DAEMON_TYPE in labels_of(pod)}
        for item in self.manifests.of_kind("Deployment"):
            if labels_of(item).get("app") in HELPERS:
                self.keep(item, labels_of(item)["node_name"] in in_use)
