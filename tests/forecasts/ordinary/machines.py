"""Imitates the kubelets, the storage drivers and the reboots."""

import contextlib
import itertools
import time
import uuid
from datetime import UTC, datetime
from pathlib import Path

from ..api import Api, ApiError, Json, condition, is_deleting, new, node_of, url, url_of
from ..generate import HOST, ZONE
from ..kubelet import attach
from ..mirror import Mirror
from .operators import nfs
from .volumes import new_volume, volume_name

# The annotation `lab/start` overrides this for a pod.
START_SECONDS = 1.5
STOP_SECONDS = 0.5
BOOT_SECONDS = 6
HEARTBEAT_SECONDS = 5
LOCAL_PROVISIONER = "rancher.io/local-path"
LEASES = "kube-node-lease"


def timestamp(precision: str = "seconds") -> str:
    return datetime.now(UTC).isoformat(timespec=precision).replace("+00:00", "Z")


def ready_condition(status: str) -> Json:
    return {"type": "Ready", "status": status, "lastTransitionTime": timestamp()}


class Machines:
    def __init__(self, api: Api, mirror: Mirror, classes: list[Json], reboots: Path) -> None:
        self.api = api
        self.mirror = mirror
        self.provisioners = {item["metadata"]["name"]: item["provisioner"] for item in classes}
        self.binds_at_once = {item["metadata"]["name"] for item in classes if item.get("volumeBindingMode") != "WaitForFirstConsumer"}
        # A file in this directory requests the reboot of the node with its name.
        self.reboots = reboots
        self.down_since: dict[str, float] = {}
        self.seen_at: dict[tuple[str, str], float] = {}
        self.stop_seconds = STOP_SECONDS
        self.heartbeat_at = 0.0
        self.addresses = itertools.count(1)

    def sync(self) -> None:
        is_heartbeat_due = time.monotonic() - self.heartbeat_at > HEARTBEAT_SECONDS
        if is_heartbeat_due:
            self.heartbeat_at = time.monotonic()
        actions = [("Node", self.run_node), ("PersistentVolumeClaim", self.provision), ("VolumeAttachment", self.attach)]
        actions += [("Pod", self.run_pod)] + ([("Node", self.renew_lease)] if is_heartbeat_due else [])
        for kind, act in actions:
            for item in self.mirror.items(kind):
                # The mirror can lag behind, so the object may be gone or already handled.
                with contextlib.suppress(ApiError):
                    act(item)

    def is_busy(self) -> bool:
        """Returns whether a pod is starting."""
        return any(pod["status"]["phase"] == "Pending" and node_of(pod) and self.has_volumes(pod) for pod in self.mirror.items("Pod"))

    def has_waited(self, pod: Json, what: str, seconds: float) -> bool:
        return time.monotonic() - self.seen_at.setdefault((pod["metadata"]["uid"], what), time.monotonic()) >= seconds

    def run_node(self, node: Json) -> None:
        name = node["metadata"]["name"]
        request = self.reboots / name
        if name in self.down_since:
            if time.monotonic() - self.down_since[name] > BOOT_SECONDS:
                del self.down_since[name]
                self.report(node, "True", {"nodeInfo": {"bootID": str(uuid.uuid4())}})
                for pod in self.running_on(name):
                    self.report_running(pod, is_ready=True, restarts=1)
        elif request.exists():
            request.unlink()
            self.down_since[name] = time.monotonic()
            self.report(node, "Unknown", {})
            for pod in self.running_on(name):
                self.report_running(pod, is_ready=False, restarts=0)
        elif not condition(node, "Ready"):
            self.report(node, "True", {})

    def running_on(self, node: str) -> list[Json]:
        return [pod for pod in self.mirror.items("Pod") if node_of(pod) == node and pod["status"]["phase"] == "Running"]

    def report(self, node: Json, readiness: str, status: Json) -> None:
        ready = ready_condition(readiness) | {"lastHeartbeatTime": timestamp()}
        self.api.call("PATCH", url("Node", name=node["metadata"]["name"]) + "/status", {"status": status | {"conditions": [ready]}})

    def renew_lease(self, node: Json) -> None:
        name = node["metadata"]["name"]
        if name in self.down_since:
            return
        spec = {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": timestamp("microseconds")}
        try:
            self.api.call("PATCH", url("Lease", LEASES, name), {"spec": spec})
        except ApiError:
            self.api.create(new("Lease", name, LEASES, spec=spec))

    def provision(self, claim: Json) -> None:
        name, storage_class = volume_name(claim), claim["spec"].get("storageClassName")
        node = self.mirror.get("Node", "/" + claim["metadata"].get("annotations", {}).get("volume.kubernetes.io/selected-node", ""))
        if self.mirror.get("PersistentVolume", f"/{name}") or not (node or storage_class in self.binds_at_once):
            return
        provisioner = self.provisioners[storage_class]
        if provisioner.endswith(nfs.PROVISIONER):
            return

        source: Json
        if provisioner == LOCAL_PROVISIONER:
            source, tie = {"local": {"path": f"/var/lib/volumes/{name}"}}, HOST
        else:
            source, tie = {"csi": {"driver": provisioner, "volumeHandle": name}}, ZONE
        if node and tie in node["metadata"]["labels"]:
            term = {"matchExpressions": [{"key": tie, "operator": "In", "values": [node["metadata"]["labels"][tie]]}]}
            source["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
        self.api.create(new_volume(claim, source))

    def attach(self, attachment: Json) -> None:
        attach(self.api, self.mirror, attachment)

    def has_volumes(self, pod: Json) -> bool:
        volumes = [self.mirror.get("PersistentVolume", f"/{name}") for name in self.mirror.volumes_of(pod)]
        needed = {volume["metadata"]["name"] for volume in volumes if volume and "csi" in volume["spec"]}
        attached = [item["spec"] for item in self.mirror.items("VolumeAttachment") if item["status"]["attached"]]
        return needed <= {spec["source"]["persistentVolumeName"] for spec in attached if spec["nodeName"] == node_of(pod)}

    def run_pod(self, pod: Json) -> None:
        metadata = pod["metadata"]
        if not node_of(pod) or node_of(pod) in self.down_since:
            return
        if is_deleting(pod):
            if self.has_waited(pod, "stop", self.stop_seconds):
                self.api.call("DELETE", url_of(pod), {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}})
        elif pod["status"]["phase"] != "Pending" or not self.has_volumes(pod):
            return
        elif "lab/finish" in metadata.get("annotations", {}):
            self.api.call("PATCH", url_of(pod) + "/status", {"status": {"phase": "Succeeded"}})
        elif self.has_waited(pod, "start", float(metadata.get("annotations", {}).get("lab/start", START_SECONDS))):
            self.report_running(pod, is_ready=True, restarts=0)

    def report_running(self, pod: Json, is_ready: bool, restarts: int) -> None:
        """`restarts` is added to the count of each container."""
        before = max((status["restartCount"] for status in pod["status"].get("containerStatuses", [])), default=0)
        state = {"ready": is_ready, "restartCount": before + restarts, "state": {"running": {"startedAt": timestamp()}}}
        number = next(self.addresses)
        status = {
            "phase": "Running",
            "conditions": [ready_condition(str(is_ready))],
            "containerStatuses": [{"name": container["name"], **state} for container in pod["spec"]["containers"]],
            # An endpoint needs an address. This range is reserved for tests, and nothing connects to it.
            "podIP": pod["status"].get("podIP", f"198.18.{number // 250}.{number % 250 + 1}"),
        }
        self.api.call("PATCH", url_of(pod) + "/status", {"metadata": {"uid": pod["metadata"]["uid"]}, "status": status})
