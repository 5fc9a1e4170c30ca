"""A provider that replaces the workers one at a time, while pitstop watch --resolve runs."""

import copy
import json
import signal
import subprocess
import time
import uuid
from collections import Counter
from pathlib import Path

from ..api import Json, url
from ..product import Pitstop
from .cluster import Cluster

DRAIN = ["--ignore-daemonsets", "--delete-emptydir-data", "--force", "--timeout=90s"]
MAX_SURGE = 2


def successor(node: Json) -> Json:
    new = copy.deepcopy(node)
    name = node["metadata"]["name"] + "-new"
    new["metadata"]["name"] = name
    new["metadata"]["labels"]["kubernetes.io/hostname"] = name
    new["status"].setdefault("nodeInfo", {})["bootID"] = str(uuid.uuid4())
    return new


def counts(cluster: Cluster) -> Counter[str]:
    deployments = cluster.api.call("GET", "/apis/apps/v1/deployments")["items"]
    return Counter({f"{item['metadata']['namespace']}/{item['metadata']['name']}": item["spec"]["replicas"] for item in deployments})


def replace(cluster: Cluster, node: Json, kubeconfig: Path) -> Counter[str]:
    """Replaces one node, and returns the highest count that each Deployment had meanwhile."""
    name = node["metadata"]["name"]
    cluster.manifests.items.append(successor(node))
    cluster.manifests.create(cluster.manifests.items[-1])
    cluster.settle()

    highest: Counter[str] = Counter()
    command = ["kubectl", "--kubeconfig", str(kubeconfig), "drain", name, *DRAIN]
    drain = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    while drain.poll() is None:
        highest |= counts(cluster)
        time.sleep(0.5)
    print(f"The drain of {name} exited {drain.returncode}.", flush=True)

    # A provider removes the node even if its drain has timed out.
    cluster.api.call("DELETE", url("Node", name=name))
    cluster.settle()
    return highest


def replace_workers(cluster: Cluster, pitstop: Pitstop) -> bool:
    """Returns whether no count has risen too far, and all are restored."""
    before = counts(cluster)
    highest: Counter[str] = Counter()
    watch = pitstop.start("watch", "--resolve", "--yes", "-o", "json")
    try:
        while "covered" not in pitstop.output() and watch.poll() is None:
            time.sleep(0.5)
        for node in cluster.manifests.of_kind("Node"):
            if "node-role.kubernetes.io/control-plane" not in node["metadata"]["labels"]:
                highest |= replace(cluster, node, pitstop.directory / "kubeconfig")
    finally:
        watch.send_signal(signal.SIGINT)
        watch.wait(120)

    for event in map(json.loads, pitstop.output().splitlines()):
        if event["event"].startswith("remedy_"):
            print(f"{event['event']}: {event['text']}")
    return counts(cluster) == before and max((highest - before).values(), default=0) <= MAX_SURGE
