"""A live copy of the cluster, which tells when the controllers have finished."""

import contextlib
import http.client
import threading
import time

from .api import Api, Json, condition, is_deleting, key, node_of

OWNERS = ["Deployment", "ReplicaSet", "StatefulSet", "PodDisruptionBudget"]
WATCHED = [*OWNERS, "Pod", "Node", "PersistentVolumeClaim", "PersistentVolume", "VolumeAttachment", "ResourceQuota"]


class Mirror:
    def __init__(self, api: Api) -> None:
        self.objects: dict[str, dict[str, Json]] = {kind: {} for kind in WATCHED}
        self.changed_at = time.monotonic()
        # The pods after each change to any of them.
        self.history: list[list[Json]] = []
        self.keeps_history = True
        for kind in WATCHED:
            threading.Thread(target=self.follow, args=(api, kind), daemon=True).start()

    def follow(self, api: Api, kind: str) -> None:
        with contextlib.suppress(OSError, http.client.HTTPException):
            while True:
                self.objects[kind] = {}
                for event in api.watch(kind):
                    if event.get("type") == "DELETED":
                        self.objects[kind].pop(key(event["object"]), None)
                    elif event.get("type") in ("ADDED", "MODIFIED"):
                        self.objects[kind][key(event["object"])] = event["object"]
                    if kind == "Pod" and self.keeps_history:
                        self.history.append(self.items(kind))
                    self.changed_at = time.monotonic()
                time.sleep(0.2)

    def items(self, kind: str) -> list[Json]:
        return list(self.objects[kind].copy().values())

    def get(self, kind: str, name: str) -> Json:
        return self.objects[kind].get(name, {})

    def quiet_for(self) -> float:
        return time.monotonic() - self.changed_at

    def volumes_of(self, pod: Json) -> set[str]:
        names = [v["persistentVolumeClaim"]["claimName"] for v in pod["spec"].get("volumes", []) if "persistentVolumeClaim" in v]
        claims = [self.get("PersistentVolumeClaim", f"{pod['metadata']['namespace']}/{name}") for name in names]
        return {claim.get("spec", {}).get("volumeName", "") for claim in claims}

    def is_stranded(self, pod: Json) -> bool:
        """Returns whether the pod's node is dead, and has not been marked out of service."""
        node = self.get("Node", f"/{node_of(pod)}")
        return bool(node) and condition(node, "Ready").get("status") == "Unknown" and "out-of-service" not in str(node["spec"])

    def has_volumes_attached(self, pod: Json) -> bool:
        attached = [item["spec"] for item in self.items("VolumeAttachment") if item["status"]["attached"]]
        return self.volumes_of(pod) <= {spec["source"]["persistentVolumeName"] for spec in attached if spec["nodeName"] == node_of(pod)}

    def required_quiet(self) -> float:
        """Returns for how many seconds nothing must change before the current state counts as final."""
        owners = [item for kind in OWNERS for item in self.items(kind)]
        pods = [pod for pod in self.items("Pod") if not self.is_stranded(pod)]
        if any(item["status"].get("observedGeneration", 0) < item["metadata"]["generation"] for item in owners):
            # The disruption controller does not record a generation that it fails to compute.
            return 5
        if any(is_deleting(pod) or not (node_of(pod) or condition(pod, "PodScheduled")) for pod in pods):
            return 10
        pending = [pod for pod in pods if pod["status"]["phase"] == "Pending"]
        if any(node_of(pod) or pod["status"].get("nominatedNodeName") for pod in pending):
            return 3.5
        # The scheduler retries after a backoff of 1s, which it checks once a second.
        return 2.2 if pending or self.items("ResourceQuota") else 0.6
