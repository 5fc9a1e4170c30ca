"""Imitates how Longhorn guards each node's instance manager with a PDB."""

import contextlib

from ..api import ApiError, Json, key, url_of
from ..mirror import Mirror
from .manifests import Manifests

NODE_LABEL = "longhorn.io/node"


def guarded_node(item: Json) -> str:
    if item["kind"] == "PodDisruptionBudget":
        return item["spec"]["selector"].get("matchLabels", {}).get(NODE_LABEL, "")
    return item["metadata"].get("labels", {}).get(NODE_LABEL, "")


def sync(manifests: Manifests, mirror: Mirror) -> None:
    """Deletes the PDB of a cordoned node that has no attached volume, and recreates pod and PDB after the uncordon."""
    in_use = {item["spec"]["nodeName"] for item in mirror.items("VolumeAttachment")}
    for item in manifests.of_kind("Pod") + manifests.of_kind("PodDisruptionBudget"):
        node = mirror.get("Node", f"/{guarded_node(item)}")
        if not node:
            continue
        exists = bool(mirror.get(item["kind"], key(item)))
        is_cordoned = node["spec"].get("unschedulable", False)
        with contextlib.suppress(ApiError):
            if not exists and not is_cordoned:
                manifests.create(item)
            elif exists and is_cordoned and item["kind"] != "Pod" and guarded_node(item) not in in_use:
                manifests.api.call("DELETE", url_of(item))
