"""Tells where the pods run, so that a drain can be undone."""

from collections import Counter
from dataclasses import dataclass

from ..api import Json, is_deleting, is_ready, key, node_of

# The owners that replace their pods. The last two are CloudNativePG's and Strimzi's.
CONTROLLERS = ("ReplicaSet", "StatefulSet", "Cluster", "StrimziPodSet")
# These serve only their own node, so they are expected to stop with it.
NODE_DAEMONS = ("rook-ceph-osd", "rook-ceph-crashcollector", "rook-ceph-exporter")
SPARK_OWNERS = ("SparkApplication", "Pod")
KEPT_METADATA = ("name", "namespace", "labels", "annotations", "ownerReferences")


def application(pod: Json) -> str | None:
    """Returns `NAMESPACE/NAME` for a pod that its owner would replace, unless it is a node's daemon."""
    metadata = pod["metadata"]
    if metadata.get("labels", {}).get("app") in NODE_DAEMONS:
        return None
    for owner in metadata.get("ownerReferences", []):
        if owner["kind"] in CONTROLLERS:
            return f"{metadata['namespace']}/{owner['name'].removesuffix('-' + metadata['labels'].get('pod-template-hash', ''))}"
    return None


def serving(pods: list[Json]) -> set[str]:
    return {app for pod in pods if is_ready(pod) and (app := application(pod))}


def count_replicas(pods: list[Json]) -> Counter[tuple[str, str]]:
    """Counts the pods of each node and application."""
    return Counter((node_of(pod), app) for pod in pods if not is_deleting(pod) and (app := application(pod)))


def loose_pods(pods: list[Json]) -> dict[str, Json]:
    """Returns the manifests of the pods that may be gone for good after a drain, with their nodes. Owners come first."""
    loose = {}
    for pod in sorted(pods, key=lambda pod: [owner["kind"] == "Pod" for owner in pod["metadata"].get("ownerReferences", [])]):
        metadata = pod["metadata"]
        if all(owner["kind"] in SPARK_OWNERS for owner in metadata.get("ownerReferences", [])):
            kept = {field: metadata[field] for field in KEPT_METADATA if field in metadata}
            loose[key(pod)] = {"apiVersion": "v1", "kind": "Pod", "metadata": kept, "spec": pod["spec"]}
    return loose


@dataclass
class Placement:
    replicas: Counter[tuple[str, str]]
    loose: dict[str, Json]
    # The primaries of each Postgres operator.
    primaries: list[dict[str, str]]
