"""Drains each node with pitstop and with kubectl, from the same placement."""

import subprocess
import textwrap
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from ..api import key
from ..product import Pitstop
from .cluster import Cluster
from .placement import application, serving

KUBECTL_FLAGS = ["--ignore-daemonsets", "--delete-emptydir-data"]
TIMEOUT = "--timeout=120s"
COLUMNS = 80


@dataclass
class Drain:
    exit_code: int
    seconds: float
    # The applications that had no Ready pod at some time, and those that have none at the end.
    interrupted: set[str]
    down: set[str]
    has_cordoned: bool
    rows: int

    def describe(self) -> str:
        ending = "finishes" if self.exit_code == 0 else "fails" if self.has_cordoned else "refuses"
        if self.exit_code != 0:
            ending += f" ({self.exit_code})"
        return f"{ending} | {self.seconds:.0f} | {len(self.interrupted)} | {len(self.down)} | {self.rows}"


@dataclass
class Comparison:
    node: str
    plan_rows: int
    # The applications whose outage the plan shows.
    shown: set[str]
    pitstop: Drain
    kubectl: Drain
    # Those that kubectl leaves down, although they are not tied to the node.
    homeless: set[str]

    def faults(self) -> Iterator[str]:
        if unshown := self.pitstop.interrupted - self.shown:
            yield f"the plan did not show the outage of {', '.join(sorted(unshown))}"
        if self.pitstop.exit_code != 0 and self.kubectl.exit_code == 0:
            if self.pitstop.has_cordoned:
                yield "pitstop failed after the cordon, and kubectl finished"
            elif not self.homeless:
                yield "pitstop refused a drain that kubectl finished without harm"


def count_rows(text: str) -> int:
    return sum(max(1, len(textwrap.wrap(line, COLUMNS))) for line in text.splitlines())


def all_output(pitstop: Pitstop) -> str:
    return pitstop.output() + pitstop.output("stderr")


def observe(cluster: Cluster, pitstop: Pitstop, node: str, start: Callable[[], subprocess.Popen[bytes]]) -> Drain:
    before, placement = serving(cluster.pods()), cluster.placement()
    cluster.mirror.history.clear()
    started = time.monotonic()
    exit_code = start().wait(600)
    seconds = time.monotonic() - started
    cluster.settle()

    interrupted = {app for pods in cluster.mirror.history.copy() for app in before - serving(pods)}
    has_cordoned = cluster.mirror.get("Node", f"/{node}")["spec"].get("unschedulable", False)
    drain = Drain(exit_code, seconds, interrupted, before - serving(cluster.pods()), has_cordoned, count_rows(all_output(pitstop)))
    if has_cordoned:
        cluster.restore(placement, node)
    return drain


def compare(cluster: Cluster, pitstop: Pitstop, node: str, flags: list[str], log: Callable[[str, str], None]) -> Comparison:
    pitstop.start("plan", "drain", node).wait(300)
    log("plan", all_output(pitstop))
    plan_rows = count_rows(all_output(pitstop))

    arguments = ["drain", node, *KUBECTL_FLAGS, TIMEOUT]
    forecasts = pitstop.query("plan", *arguments, *flags)["forecast"]["nodes"][0]["pods"]
    apps = {key(pod): app for pod in cluster.pods() if (app := application(pod))}
    by_app = [(apps[name], pod) for pod in forecasts if (name := f"{pod['namespace']}/{pod['name']}") in apps]
    shown = {app for app, pod in by_app if pod["downtime"]}
    shown |= {apps[victim["pod"]] for pod in forecasts for victim in pod["preempts"] if victim["pod"] in apps}

    own = observe(cluster, pitstop, node, lambda: pitstop.start(*arguments, *flags, "--yes"))
    log("drain", all_output(pitstop))
    # This also removes what a failed run has left.
    pitstop.start("runs", "abort", "--yes").wait(300)
    reference = observe(cluster, pitstop, node, lambda: pitstop.spawn(["kubectl", *arguments]))

    # On the only node, every pod is tied to it.
    tied = {app for app, pod in by_app if len(cluster.nodes) == 1 or pod.get("tied_to")}
    return Comparison(node, plan_rows, shown, own, reference, reference.down - tied)
