"""Times each command over one link, and then undoes it."""

import json
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

from ...api import new, node_of, url_of
from ...product import Pitstop
from ..cluster import Cluster
from ..drains import KUBECTL_FLAGS, all_output
from ..manifests import CONTROL_PLANE
from ..placement import application, count_replicas
from .link import Proxy
from .padding import deployment

TIMEOUT = 1800
ROLLED_WORKERS = 3
GUARDED = "ledger"


@dataclass
class Sample:
    seconds: float
    downloaded: int


# pitstop's sample, and kubectl's if it has such a command.
Pair = tuple[Sample, Sample | None]


def run(client: Pitstop, command: list[str]) -> None:
    process = client.spawn(command)
    # A wait with a timeout polls, which would add up to 50ms.
    watchdog = threading.Timer(TIMEOUT, process.kill)
    watchdog.start()
    try:
        code = process.wait()
    finally:
        watchdog.cancel()
        process.kill()
    if code != 0:
        raise SystemExit(f"{' '.join(command)} exited {code}:\n{all_output(client)}")


def through(proxy: Proxy, direct: Pitstop) -> Pitstop:
    """Returns a client with its own kubeconfig, caches and journals."""
    directory = direct.directory / f"link-{proxy.port}"
    directory.mkdir()
    config = json.loads((direct.directory / "kubeconfig").read_text())
    config["clusters"][0]["cluster"]["server"] = f"https://127.0.0.1:{proxy.port}"
    (directory / "kubeconfig").write_text(json.dumps(config))
    return Pitstop(direct.program, directory, configuration=direct.configuration)


class Commands:
    def __init__(self, cluster: Cluster, node: str, direct: Pitstop, proxy: Proxy) -> None:
        self.cluster = cluster
        self.node = node
        self.direct = direct
        self.distant = through(proxy, direct)
        self.proxy = proxy
        self.program = str(direct.program)
        self.placement = cluster.placement()

    def measure(self, *command: str) -> Sample:
        started, before = time.monotonic(), self.proxy.down.delivered
        run(self.distant, list(command))
        return Sample(time.monotonic() - started, self.proxy.down.delivered - before)

    def restore(self, nodes: list[str]) -> None:
        for node in nodes:
            self.cluster.restore(self.placement, node)
        if moved := self.placement.replicas - count_replicas(self.cluster.pods()):
            print(f"These pods did not return: {', '.join(f'{app} to {node}' for node, app in moved)}", flush=True)

    def uncordon(self) -> None:
        # This also removes what pitstop has recorded on the Node.
        run(self.direct, [self.program, "uncordon", self.node, "--yes"])

    def cordon(self) -> Pair:
        own = self.measure(self.program, "cordon", self.node, "--yes")
        self.uncordon()
        reference = self.measure("kubectl", "cordon", self.node)
        self.cluster.cordon_all_but(self.cluster.nodes)
        return own, reference

    def plan(self) -> Pair:
        own = self.measure(self.program, "plan", "drain", self.node, *KUBECTL_FLAGS)
        return own, self.measure("kubectl", "drain", self.node, *KUBECTL_FLAGS, "--dry-run=server")

    def drain(self) -> Pair:
        own = self.measure(self.program, "drain", self.node, *KUBECTL_FLAGS, "--yes")
        self.uncordon()
        self.restore([self.node])
        reference = self.measure("kubectl", "drain", self.node, *KUBECTL_FLAGS)
        self.restore([self.node])
        return own, reference

    def resolve(self) -> Pair:
        """Surges a single replica whose PDB blocks the drain of a cordoned node."""
        budget = new("PodDisruptionBudget", GUARDED, "default", spec={"minAvailable": 1, "selector": {"matchLabels": {"app": GUARDED}}})
        items = [deployment("default", GUARDED, 1), budget]
        for item in items:
            self.cluster.api.create(item)
        self.cluster.settle()
        host = next(node_of(pod) for pod in self.cluster.pods() if application(pod) == f"default/{GUARDED}")
        self.cluster.cordon_all_but([node for node in self.cluster.nodes if node != host])

        own = self.measure(self.program, "resolve", f"default/{GUARDED}", "--remedy=surge", "--yes")
        for item in items:
            self.cluster.api.call("DELETE", url_of(item))
        self.cluster.cordon_all_but(self.cluster.nodes)
        self.cluster.settle()
        return own, None

    def roll(self) -> Pair:
        nodes = [node["metadata"] for node in self.cluster.manifests.of_kind("Node")]
        workers = [node["name"] for node in nodes if CONTROL_PLANE not in node["labels"]]
        own = self.measure(self.program, "roll", *workers[:ROLLED_WORKERS], "--delete-emptydir-data", "--node-interval=1s", "--yes")
        self.restore(self.cluster.nodes)
        return own, None


COMMANDS: dict[str, Callable[[Commands], Pair]] = {
    "cordon": Commands.cordon,
    "plan": Commands.plan,
    "drain": Commands.drain,
    "resolve": Commands.resolve,
    "roll": Commands.roll,
}
