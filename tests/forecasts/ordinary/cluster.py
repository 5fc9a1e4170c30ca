"""One replayed cluster, whose imitated parts work in the background."""

import contextlib
import json
import threading
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from ..api import Api, Json, is_deleting, is_ready, node_of, url, url_of
from ..control_plane import CONTROLLERS, control_plane
from ..mirror import Mirror
from . import longhorn
from .machines import START_SECONDS, Machines
from .manifests import Manifests

SETTLE_TIMEOUT = 240
CONFIGURATION = """[cluster."*"]
ssh.enabled = false
etcd.access = "none"
reboot = {{executor = "command", command = ["touch", "{reboots}/{{node}}"]}}
timing.load_balancer = "1s"
"""


def application(pod: Json) -> str | None:
    """Returns `NAMESPACE/NAME` for a pod of a Deployment or StatefulSet."""
    metadata = pod["metadata"]
    for owner in metadata.get("ownerReferences", []):
        if owner["kind"] in ("ReplicaSet", "StatefulSet"):
            return f"{metadata['namespace']}/{owner['name'].removesuffix('-' + metadata['labels'].get('pod-template-hash', ''))}"
    return None


def serving(pods: list[Json]) -> set[str]:
    return {app for pod in pods if is_ready(pod) and (app := application(pod))}


class Cluster:
    def __init__(self, api: Api, file: Path, directory: Path) -> None:
        self.api = api
        self.mirror = Mirror(api)
        self.manifests = Manifests(api, json.loads(file.read_text())["items"])
        self.nodes = [node["metadata"]["name"] for node in self.manifests.of_kind("Node")]
        reboots = directory / "reboots"
        reboots.mkdir()
        self.configuration = directory / "config.toml"
        self.configuration.write_text(CONFIGURATION.format(reboots=reboots))
        self.machines = Machines(api, self.mirror, self.manifests.of_kind("StorageClass"), reboots)
        self.is_loaded = False
        self.stopped = threading.Event()

    def work(self) -> None:
        while not self.stopped.wait(0.2):
            self.machines.sync()
            if self.is_loaded:
                longhorn.sync(self.manifests, self.mirror)

    def settle(self) -> None:
        started = self.mirror.changed_at = time.monotonic()
        while self.mirror.quiet_for() < START_SECONDS + 1:
            if time.monotonic() - started > SETTLE_TIMEOUT:
                raise TimeoutError("the cluster did not settle")
            time.sleep(0.1)

    def pods(self) -> list[Json]:
        return self.mirror.items("Pod")

    def placement(self) -> Counter[tuple[str, str]]:
        """Counts the pods of each node and application."""
        return Counter((node_of(pod), app) for pod in self.pods() if not is_deleting(pod) and (app := application(pod)))

    def cordon_all_but(self, schedulable: list[str]) -> None:
        for node in self.nodes:
            self.api.call("PATCH", url("Node", name=node), {"spec": {"unschedulable": node not in schedulable}})

    def restore(self, placement: Counter[tuple[str, str]], node: str) -> None:
        """Moves the pods back that have left `node`, so that the next drain starts as the last one did."""
        self.cordon_all_but([node])
        surplus = self.placement() - placement
        for pod in self.pods():
            place = (node_of(pod), application(pod) or "")
            if node_of(pod) and surplus[place] > 0 and not is_deleting(pod):
                surplus[place] -= 1
                self.api.call("DELETE", url_of(pod))
        self.settle()
        self.cordon_all_but(self.nodes)
        self.settle()


@contextlib.contextmanager
def replay(file: Path, directory: Path) -> Iterator[Cluster]:
    with control_plane(directory, f"{CONTROLLERS},daemonset,endpointslice") as api:
        cluster = Cluster(api, file, directory)
        worker = threading.Thread(target=cluster.work)
        worker.start()
        try:
            cluster.manifests.create_all()
            cluster.is_loaded = True
            cluster.settle()
            yield cluster
        finally:
            cluster.stopped.set()
            worker.join()
