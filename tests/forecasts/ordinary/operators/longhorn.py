"""Imitates how Longhorn guards each node's instance manager with a PDB."""

from ...api import Json
from .base import Operator, labels_of

NODE_LABEL = "longhorn.io/node"


def guarded_node(item: Json) -> str:
    if item["kind"] == "PodDisruptionBudget":
        return item["spec"]["selector"].get("matchLabels", {}).get(NODE_LABEL, "")
    return labels_of(item).get(NODE_LABEL, "")


class Longhorn(Operator):
    LABELS = {"app": "longhorn-manager"}

    def reconcile(self) -> None:
        """Deletes the PDB of a cordoned node that has no attached volume, and recreates pod and PDB after the uncordon."""
        in_use = {item["spec"]["nodeName"] for item in self.mirror.items("VolumeAttachment")}
        for item in self.manifests.of_kind("Pod") + self.manifests.of_kind("PodDisruptionBudget"):
            node = guarded_node(item)
            if not self.mirror.get("Node", f"/{node}"):
                continue
            if not self.is_cordoned(node):
                self.keep(item)
            elif item["kind"] != "Pod" and node not in in_use:
                self.keep(item, is_wanted=False)
