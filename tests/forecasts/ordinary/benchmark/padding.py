"""Pads a cluster with applications on tainted nodes, which take no part in its drains."""

import contextlib
import math
import random
import time

from ...api import ApiError, Json, is_ready, new, url_of
from ...generate import HOST
from ..cluster import Cluster

POOL = "padding"
PODS_PER_NODE = 100
REPLICAS = 10
NAMESPACES = 25
CHURN_SECONDS = 0.5


def deployment(namespace: str, name: str, replicas: int, **pod_spec: object) -> Json:
    container = {
        "name": "main",
        "image": f"{name}:1",
        "ports": [{"name": "http", "containerPort": 8080}],
        "resources": {"requests": {"cpu": "10m", "memory": "32Mi"}},
        "readinessProbe": {"httpGet": {"path": "/ready", "port": "http"}},
    }
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], **pod_spec}}
    return new("Deployment", name, namespace, spec={"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template})


def node(name: str, model: Json) -> Json:
    resources = {"cpu": "64", "memory": "256Gi", "pods": "250", "ephemeral-storage": "80Gi"}
    return model | {
        "metadata": model["metadata"] | {"name": name, "labels": model["metadata"]["labels"] | {HOST: name, "pool": POOL}},
        "spec": {"taints": [{"key": POOL, "effect": "NoSchedule"}]},
        "status": model["status"] | {"capacity": resources, "allocatable": resources},
    }


def pad(cluster: Cluster, total: int) -> None:
    """Adds nodes and Deployments until the cluster has `total` pods."""
    model = cluster.manifests.of_kind("Node")[-1]
    for number in range(math.ceil((total - len(cluster.pods())) / PODS_PER_NODE)):
        item = node(f"{POOL}-{number}", model)
        cluster.manifests.items.append(item)
        cluster.manifests.create(item)
    for number in range(NAMESPACES):
        cluster.api.create(new("Namespace", f"{POOL}-{number}"))
    # The DaemonSets' new pods count too.
    cluster.settle()

    missing = total - len(cluster.pods())
    on_pool = {"nodeSelector": {"pool": POOL}, "tolerations": [{"key": POOL, "operator": "Exists"}]}
    for number, created in enumerate(range(0, missing, REPLICAS)):
        cluster.api.create(deployment(f"{POOL}-{number % NAMESPACES}", f"app-{number}", min(REPLICAS, missing - created), **on_pool))
    cluster.settle(timeout=900)


def churn(cluster: Cluster, seconds: float) -> None:
    """Deletes two pods of the padding a second, which their ReplicaSets replace."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        pods = [pod for pod in cluster.pods() if pod["metadata"]["namespace"].startswith(POOL) and is_ready(pod)]
        with contextlib.suppress(ApiError):
            cluster.api.call("DELETE", url_of(random.choice(pods)))
        time.sleep(CHURN_SECONDS)
