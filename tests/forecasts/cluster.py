"""Loads a generated case into the control plane, and drains a node without pitstop."""

import time

from . import kubelet
from .api import KINDS, Api, ApiError, Json, count_ready, is_deleting, is_ready, key, new, node_of, url, url_of
from .generate import NAMESPACES, Case, shared_objects
from .mirror import WATCHED, Mirror

SETTLE_TIMEOUT = 120
NOT_READY = {"conditions": [{"type": "Ready", "status": "False"}]}
AS_GITOPS = "?fieldManager=argocd-controller"
# Owners come first, so that they do not recreate their pods.
NAMESPACED = [
    *["HorizontalPodAutoscaler", "PodDisruptionBudget", "ResourceQuota", "Deployment", "StatefulSet", "ReplicaSet"],
    *["Job", "ControllerRevision", "Pod", "PersistentVolumeClaim", "Event"],
]


class Cluster:
    def __init__(self, api: Api) -> None:
        self.api = api
        self.mirror = Mirror(api)
        self.synced_at = 0.0
        self.reconciled: list[Json] = []
        for item in shared_objects():
            api.create(item)
        deadline = time.monotonic() + SETTLE_TIMEOUT
        while not set(NAMESPACES) <= {account["metadata"]["namespace"] for account in api.items("ServiceAccount")}:
            if time.monotonic() > deadline:
                raise TimeoutError("kube-controller-manager did not start")
            time.sleep(0.3)

    def tick(self) -> None:
        """Gives the kubelets one turn. They do nothing between calls."""
        time.sleep(0.1)
        if self.synced_at != self.mirror.changed_at:
            self.synced_at = self.mirror.changed_at
            kubelet.sync(self.api, self.mirror)
            self.reconcile()

    def reconcile(self) -> None:
        """Reverts changes to replica counts and PDBs, as Argo CD does with self-heal."""
        for item in self.reconciled:
            wanted = {name: value for name, value in item["spec"].items() if name in ("replicas", "minAvailable", "maxUnavailable")}
            current = self.mirror.get(item["kind"], key(item))
            if current and any(current["spec"].get(name) != value for name, value in wanted.items()):
                self.api.call("PATCH", url_of(item) + AS_GITOPS, {"spec": wanted})

    def suspend_gitops(self, app: str) -> None:
        self.reconciled = [item for item in self.reconciled if key(item) != app]

    def settle(self, at_least: float = 0) -> None:
        started = self.mirror.changed_at = time.monotonic()
        while self.mirror.quiet_for() < max(at_least, self.mirror.required_quiet()):
            if time.monotonic() - started > SETTLE_TIMEOUT:
                raise TimeoutError("the cluster did not settle")
            self.tick()

    def pods(self) -> list[Json]:
        return sorted(self.mirror.items("Pod"), key=key)

    def lowest_ready(self, app: str) -> int:
        return min(count_ready(pods, app) for pods in [*self.mirror.history, self.pods()])

    def clear(self) -> None:
        now = {"gracePeriodSeconds": 0, "propagationPolicy": "Background"}
        while any(self.mirror.items(kind) for kind in WATCHED):
            paths = [url(kind, namespace) for kind in NAMESPACED for namespace in NAMESPACES]
            for path in paths + [url(kind) for kind in ["PersistentVolume", "VolumeAttachment", "Node"]]:
                self.api.call("DELETE", path, now)
            time.sleep(0.2)
        for lease in self.api.items("Lease"):
            if lease["metadata"]["name"] == "pitstop":
                self.api.call("DELETE", url_of(lease))

    def load(self, case: Case) -> None:
        self.clear()
        # Git leaves the replica count to an autoscaler.
        autoscaled = {key(item) for item in case.others if item["kind"] == "HorizontalPodAutoscaler"}
        self.reconciled = [item for item in case.reconciled if key(item) not in autoscaled]
        for item in case.nodes + case.others + case.workloads:
            if item in self.reconciled:
                self.api.call("POST", url(item["kind"], item["metadata"]["namespace"]) + AS_GITOPS, item)
            else:
                self.api.create(item)
        self.settle()
        if case.quota:
            self.add_quota(*case.quota)
        for path, patch in case.patches:
            self.api.call("PATCH", path, patch)
        ready = [pod for pod in self.pods() if is_ready(pod)]
        if case.crashes_a_pod and ready:
            self.api.call("PATCH", url_of(case.random.choice(ready)) + "/status", {"status": kubelet.running_status(False)})
        if case.quota or case.patches or case.crashes_a_pod:
            self.settle()
        if case.dead_node:
            self.kill(case.dead_node)

    def kill(self, node: str) -> None:
        """Leaves `node` as Kubernetes does five minutes after its last heartbeat."""
        self.api.call("PATCH", url("Node", name=node) + "/status", {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}})
        self.settle()
        for pod in self.pods_on(node):
            self.api.call("PATCH", url_of(pod) + "/status", {"status": NOT_READY})
            self.api.call("DELETE", url_of(pod))
        self.settle()

    def finish_jobs(self, pods: list[Json]) -> None:
        for pod in pods:
            if "job-name" in pod["metadata"]["labels"]:
                self.api.call("PATCH", url_of(pod) + "/status", {"status": {"phase": "Succeeded", **NOT_READY}})
        self.settle()

    def add_quota(self, namespace: str, resource: str, spare: int) -> None:
        def millicores(container: Json) -> int:
            cpu = container["resources"]["requests"]["cpu"]
            return int(cpu[:-1]) if cpu.endswith("m") else int(cpu) * 1000

        specs = [pod["spec"] for pod in self.pods() if pod["metadata"]["namespace"] == namespace]
        cpu = sum(max(map(millicores, spec["containers"] + spec.get("initContainers", []))) for spec in specs)
        hard = str(max(len(specs) + spare, 0)) if resource == "pods" else f"{max(cpu + spare * 1000, 0)}m"
        self.api.create(new("ResourceQuota", "team", namespace, spec={"hard": {resource: hard}}))

    def dump(self) -> list[Json]:
        items = [item for kind in KINDS if kind not in ("Event", "Lease", "ControllerRevision") for item in self.api.items(kind)]
        for item in items:
            item["metadata"].pop("managedFields", None)
        return items

    def drain(self, node: str, pods: list[Json]) -> list[Json]:
        """Evicts `pods` in rounds until a round evicts nothing, and returns those that remain."""
        self.api.call("PATCH", url("Node", name=node), {"spec": {"unschedulable": True}})
        while "unschedulable" not in str(self.mirror.get("Node", f"/{node}")["spec"].get("taints")):
            time.sleep(0.05)
        while True:
            remaining = [pod for pod in pods if not self.evict(pod)]
            if len(remaining) == len(pods):
                return remaining
            pods = remaining
            self.settle()

    def evict(self, pod: Json) -> bool:
        metadata = pod["metadata"]
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": metadata["name"]}}
        try:
            self.api.call("POST", url_of(pod) + "/eviction", {**eviction, "deleteOptions": {"preconditions": {"uid": metadata["uid"]}}})
        except ApiError:
            return not self.is_running(pod)
        return True

    def is_running(self, pod: Json) -> bool:
        current = self.mirror.get("Pod", key(pod))
        return bool(current) and current["metadata"]["uid"] == pod["metadata"]["uid"] and not is_deleting(current)

    def pods_on(self, node: str) -> list[Json]:
        return [pod for pod in self.pods() if node_of(pod) == node]
