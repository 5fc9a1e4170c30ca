"""The only fake parts: the kubelets and the storage driver."""

import contextlib

from .api import Api, ApiError, Json, is_deleting, new, node_of, url_of
from .generate import DRIVER, HOST, ZONE
from .mirror import Mirror


def sync(api: Api, mirror: Mirror) -> None:
    """Acts once on every object that waits for a kubelet or the driver."""
    for kind, act in [("PersistentVolumeClaim", provision), ("VolumeAttachment", attach), ("Pod", run_pod)]:
        for item in mirror.items(kind):
            # The mirror can lag behind, so the object may be gone or already handled.
            with contextlib.suppress(ApiError):
                act(api, mirror, item)


def provision(api: Api, mirror: Mirror, claim: Json) -> None:
    metadata, spec = claim["metadata"], claim["spec"]
    node = mirror.get("Node", "/" + metadata.get("annotations", {}).get("volume.kubernetes.io/selected-node", ""))
    name = f"pv-{metadata['uid']}"
    if not node or mirror.get("PersistentVolume", f"/{name}"):
        return
    volume = {
        "accessModes": spec["accessModes"],
        "capacity": spec["resources"]["requests"],
        "storageClassName": spec["storageClassName"],
        "csi": {"driver": DRIVER, "volumeHandle": name},
        "claimRef": {field: metadata[field] for field in ["namespace", "name", "uid"]},
    }
    if label := {"local": HOST, "zonal": ZONE}.get(spec["storageClassName"]):
        term = {"matchExpressions": [{"key": label, "operator": "In", "values": [node["metadata"]["labels"][label]]}]}
        volume["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
    api.create(new("PersistentVolume", name, spec=volume))


def attach(api: Api, _mirror: Mirror, attachment: Json) -> None:
    if not attachment["status"]["attached"]:
        api.call("PATCH", url_of(attachment) + "/status", {"status": {"attached": True}})


def run_pod(api: Api, mirror: Mirror, pod: Json) -> None:
    """Starts a pod once its volumes are attached. The image tag `crash` keeps it from becoming Ready."""
    uid = pod["metadata"]["uid"]
    if mirror.is_stranded(pod):
        return
    if is_deleting(pod):
        api.call("DELETE", url_of(pod), {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})
        return
    if not node_of(pod) or pod["status"]["phase"] != "Pending" or not mirror.has_volumes_attached(pod):
        return
    is_healthy = not pod["spec"]["containers"][0]["image"].endswith(":crash")
    api.call("PATCH", url_of(pod) + "/status", {"metadata": {"uid": uid}, "status": running_status(is_healthy)})


def running_status(is_healthy: bool) -> Json:
    state = {"running": {}} if is_healthy else {"waiting": {"reason": "CrashLoopBackOff"}}
    container = {"name": "main", "ready": is_healthy, "restartCount": 0 if is_healthy else 7, "state": state}
    return {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_healthy)}], "containerStatuses": [container]}
