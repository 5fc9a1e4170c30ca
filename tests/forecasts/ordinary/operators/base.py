"""What the imitated operators have in common."""

from ...api import MERGE_PATCH, Json, is_ready, key, url_of
from ...mirror import Mirror
from ..manifests import Manifests


def labels_of(item: Json) -> dict[str, str]:
    return item["metadata"].get("labels", {})


def is_owned_by(item: Json, owner: Json) -> bool:
    references = [(reference["kind"], reference["name"]) for reference in item["metadata"].get("ownerReferences", [])]
    is_neighbor = item["metadata"].get("namespace") == owner["metadata"]["namespace"]
    return is_neighbor and (owner["kind"], owner["metadata"]["name"]) in references


class Operator:
    # These select the operator's own pods.
    LABELS: dict[str, str]

    def __init__(self, manifests: Manifests, mirror: Mirror) -> None:
        self.api = manifests.api
        self.manifests = manifests
        self.mirror = mirror
        self.reported: dict[str, Json] = {}

    def reconcile(self) -> None:
        """Acts once. The mirror can lag behind, so this may raise an ApiError."""
        raise NotImplementedError

    def sync(self) -> None:
        if self.is_running():
            self.reconcile()

    def is_busy(self) -> bool:
        """Returns whether a change is to come, even if the cluster is quiet."""
        return False

    def is_installed(self) -> bool:
        workloads = self.manifests.of_kind("Deployment") + self.manifests.of_kind("DaemonSet")
        return any(self.LABELS.items() <= labels_of(item["spec"]["template"]).items() for item in workloads)

    def is_running(self) -> bool:
        return any(is_ready(pod) for pod in self.pods(self.LABELS))

    def pods(self, labels: dict[str, str]) -> list[Json]:
        return sorted((pod for pod in self.mirror.items("Pod") if labels.items() <= labels_of(pod).items()), key=key)

    def published_pods(self, owner: Json) -> list[Json]:
        return [pod for pod in self.manifests.of_kind("Pod") if is_owned_by(pod, owner)]

    def is_cordoned(self, node: str) -> bool:
        return self.mirror.get("Node", f"/{node}").get("spec", {}).get("unschedulable", False)

    def keep(self, item: Json, is_wanted: bool = True) -> None:
        """Creates or deletes `item`, whose kind must be in the mirror."""
        exists = bool(self.mirror.get(item["kind"], key(item)))
        if is_wanted and not exists:
            self.manifests.create(item)
        elif exists and not is_wanted:
            self.api.call("DELETE", url_of(item))

    def label(self, pod: Json, labels: dict[str, str]) -> None:
        if not labels.items() <= labels_of(pod).items():
            self.api.call("PATCH", url_of(pod), {"metadata": {"labels": labels}})

    def report(self, resource: Json, status: Json) -> None:
        """Sets the status of a custom resource."""
        path = f"{self.manifests.collection(resource)}/{resource['metadata']['name']}"
        if self.reported.get(path) != status:
            self.api.call("PATCH", path, {"status": status}, MERGE_PATCH)
            self.reported[path] = status
