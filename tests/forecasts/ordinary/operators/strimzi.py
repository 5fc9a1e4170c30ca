"""Imitates Strimzi, which recreates the missing pods of a pod set."""

from ...api import is_ready
from .base import Operator


class Strimzi(Operator):
    LABELS = {"strimzi.io/kind": "cluster-operator"}

    def reconcile(self) -> None:
        for pod_set in self.manifests.of_kind("StrimziPodSet"):
            published = self.published_pods(pod_set)
            for pod in published:
                self.keep(pod)
            pods = self.pods(pod_set["spec"]["selector"]["matchLabels"])
            self.report(pod_set, {"pods": len(published), "currentPods": len(pods), "readyPods": sum(map(is_ready, pods))})
