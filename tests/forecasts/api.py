"""A small Kubernetes client, and accessors for the objects that it returns."""

import http.client
import json
import ssl
import threading
from collections.abc import Iterator
from typing import Any

Json = dict[str, Any]

STRATEGIC_PATCH = "application/strategic-merge-patch+json"
# A custom resource accepts no strategic patch.
MERGE_PATCH = "application/merge-patch+json"

# The API version and resource of each kind.
KINDS = {
    "HorizontalPodAutoscaler": ("autoscaling/v2", "horizontalpodautoscalers"),
    "PodDisruptionBudget": ("policy/v1", "poddisruptionbudgets"),
    "Deployment": ("apps/v1", "deployments"),
    "StatefulSet": ("apps/v1", "statefulsets"),
    "ReplicaSet": ("apps/v1", "replicasets"),
    "Job": ("batch/v1", "jobs"),
    "ControllerRevision": ("apps/v1", "controllerrevisions"),
    "ResourceQuota": ("v1", "resourcequotas"),
    "Pod": ("v1", "pods"),
    "PersistentVolumeClaim": ("v1", "persistentvolumeclaims"),
    "Event": ("v1", "events"),
    "PersistentVolume": ("v1", "persistentvolumes"),
    "VolumeAttachment": ("storage.k8s.io/v1", "volumeattachments"),
    "Node": ("v1", "nodes"),
    "Namespace": ("v1", "namespaces"),
    "ServiceAccount": ("v1", "serviceaccounts"),
    "Lease": ("coordination.k8s.io/v1", "leases"),
    "StorageClass": ("storage.k8s.io/v1", "storageclasses"),
    "PriorityClass": ("scheduling.k8s.io/v1", "priorityclasses"),
}


class ApiError(Exception):
    def __init__(self, code: int, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code


def url(kind: str, namespace: str = "", name: str = "") -> str:
    version, resource = KINDS[kind]
    parts = ["api" if version == "v1" else "apis", version, namespace and f"namespaces/{namespace}", resource, name]
    return "/" + "/".join(part for part in parts if part)


def url_of(item: Json) -> str:
    return url(item["kind"], item["metadata"].get("namespace", ""), item["metadata"]["name"])


def new(kind: str, name: str, namespace: str = "", **fields: object) -> Json:
    return {"apiVersion": KINDS[kind][0], "kind": kind, "metadata": {"name": name, "namespace": namespace}, **fields}


def key(item: Json) -> str:
    return f"{item['metadata'].get('namespace', '')}/{item['metadata']['name']}"


def condition(pod: Json, kind: str) -> Json:
    return next((entry for entry in pod["status"].get("conditions", []) if entry["type"] == kind), {})


def is_deleting(item: Json) -> bool:
    return "deletionTimestamp" in item["metadata"]


def is_ready(pod: Json) -> bool:
    return condition(pod, "Ready").get("status") == "True" and not is_deleting(pod)


def node_of(pod: Json) -> str:
    return pod["spec"].get("nodeName", "")


def app_of(pod: Json) -> str:
    return pod["metadata"]["labels"]["app"]


def budget_of(pod: Json) -> str:
    return f"{pod['metadata']['namespace']}/{app_of(pod)}"


def count_ready(pods: list[Json], app: str) -> int:
    return sum(is_ready(pod) and app_of(pod) == app for pod in pods)


class Api:
    """Keeps one connection for each thread."""

    def __init__(self, port: int, certificate: str, token: str) -> None:
        self.port = port
        self.tls = ssl.create_default_context(cafile=certificate)
        self.headers = {"Authorization": f"Bearer {token}"}
        self.local = threading.local()

    def connect(self, timeout: float | None) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection("127.0.0.1", self.port, context=self.tls, timeout=timeout)

    def call(self, method: str, path: str, body: Json | None = None, patch_type: str = STRATEGIC_PATCH) -> Json:
        content_type = patch_type if method == "PATCH" else "application/json"
        headers = {**self.headers, "Content-Type": content_type}
        while True:
            is_reused = hasattr(self.local, "connection")
            if not is_reused:
                self.local.connection = self.connect(120)
            try:
                self.local.connection.request(method, path, body and json.dumps(body), headers)
                response = self.local.connection.getresponse()
                break
            except (OSError, http.client.HTTPException):
                # The server closes idle connections.
                del self.local.connection
                if not is_reused:
                    raise
        text = response.read().decode()
        if response.status >= 300:
            raise ApiError(response.status, f"{method} {path}: {text}")
        return json.loads(text) if text.startswith("{") else {}

    def create(self, item: Json) -> Json:
        return self.call("POST", url(item["kind"], item["metadata"]["namespace"]), item)

    def items(self, kind: str) -> list[Json]:
        return [{"apiVersion": KINDS[kind][0], "kind": kind, **item} for item in self.call("GET", url(kind))["items"]]

    def watch(self, kind: str) -> Iterator[Json]:
        connection = self.connect(None)
        connection.request("GET", url(kind) + "?watch=true&resourceVersion=0&timeoutSeconds=604800", headers=self.headers)
        for line in connection.getresponse():
            yield json.loads(line)
