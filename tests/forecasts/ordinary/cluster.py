"""One replayed cluster, whose imitated parts work in the background."""

import contextlib
import json
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from ..api import Api, ApiError, Json, is_deleting, node_of, url, url_of
from ..control_plane import CONTROLLERS, control_plane
from ..mirror import Mirror
from .machines import START_SECONDS, Machines
from .manifests import Manifests
from .operators.istio import Istio
from .operators.longhorn import Longhorn
from .operators.nfs import NfsProvisioner
from .operators.postgres import CloudNativePg, PostgresOperator, Zalando
from .operators.rook import Rook
from .operators.spark import Spark
from .operators.strimzi import Strimzi
from .placement import Placement, application, count_replicas, loose_pods

OPERATORS = [CloudNativePg, Istio, Longhorn, NfsProvisioner, Rook, Spark, Strimzi, Zalando]
SETTLE_TIMEOUT = 240
CONFIGURATION = """[cluster."*"]
ssh.enabled = false
etcd.access = "none"
reboot = {{executor = "command", command = ["touch", "{reboots}/{{node}}"]}}
timing.load_balancer = "1s"
"""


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
        self.operators = [operator for kind in OPERATORS if (operator := kind(self.manifests, self.mirror)).is_installed()]
        self.databases = [operator for operator in self.operators if isinstance(operator, PostgresOperator)]
        # Holding this pauses the operators.
        self.operating = threading.Lock()
        self.stopped = threading.Event()

    def work(self) -> None:
        while not self.stopped.wait(0.2):
            self.machines.sync()
            if self.operating.acquire(blocking=False):
                for operator in self.operators:
                    with contextlib.suppress(ApiError):
                        operator.sync()
                self.operating.release()

    def settle(self, timeout: float = SETTLE_TIMEOUT) -> None:
        started = busy_at = time.monotonic()
        while min(self.mirror.quiet_for(), time.monotonic() - busy_at) < START_SECONDS + 1:
            if time.monotonic() - started > timeout:
                raise TimeoutError("the cluster did not settle")
            if self.machines.is_busy() or any(operator.is_busy() for operator in self.operators):
                busy_at = time.monotonic()
            time.sleep(0.1)

    def pods(self) -> list[Json]:
        return self.mirror.items("Pod")

    def placement(self) -> Placement:
        return Placement(count_replicas(self.pods()), loose_pods(self.pods()), [operator.primaries.copy() for operator in self.databases])

    def cordon_all_but(self, schedulable: list[str]) -> None:
        for node in self.nodes:
            self.api.call("PATCH", url("Node", name=node), {"spec": {"unschedulable": node not in schedulable}})

    def restore(self, placement: Placement, node: str) -> None:
        """Moves the pods back that have left `node`, so that the next drain starts as the last one did."""
        self.cordon_all_but([node])
        current = count_replicas(self.pods())
        surplus, missing = current - placement.replicas, placement.replicas - current
        for pod in self.pods():
            app = application(pod) or ""
            if node_of(pod) and surplus[node_of(pod), app] > 0 and missing[node, app] > 0 and not is_deleting(pod):
                surplus[node_of(pod), app] -= 1
                missing[node, app] -= 1
                self.api.call("DELETE", url_of(pod))
        self.settle()
        self.cordon_all_but(self.nodes)
        self.settle()
        if (self.placement().loose.keys(), self.placement().primaries) != (placement.loose.keys(), placement.primaries):
            self.restore_roles(placement)

    def restore_roles(self, placement: Placement) -> None:
        """Brings back the primaries, and the pods that no controller has replaced under their names."""
        with self.operating:
            for operator, primaries in zip(self.databases, placement.primaries, strict=True):
                operator.primaries = primaries.copy()
            present = loose_pods(self.pods())
            for name in present.keys() - placement.loose.keys():
                self.api.call("DELETE", url_of(present[name]))
            for name, pod in placement.loose.items():
                if name not in present:
                    self.manifests.create(pod)
            # The mirror must have these pods before an operator looks for them.
            time.sleep(1)
        self.settle()


@contextlib.contextmanager
def replay(file: Path, directory: Path) -> Iterator[Cluster]:
    with control_plane(directory, f"{CONTROLLERS},daemonset,endpointslice,garbagecollector") as api, contextlib.ExitStack() as stack:
        cluster = Cluster(api, file, directory)
        for operator in cluster.operators:
            if isinstance(operator, Istio):
                stack.enter_context(operator.serve(directory))
        worker = threading.Thread(target=cluster.work)
        with cluster.operating:
            worker.start()
            stack.callback(worker.join)
            stack.callback(cluster.stopped.set)
            cluster.manifests.create_all()
        cluster.settle()
        yield cluster
