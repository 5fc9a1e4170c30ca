"""Runs pitstop's own drain: no application may lose every Ready pod, unless the plan has shown that."""

import signal
import time
from pathlib import Path

from .api import Json, app_of, is_ready, key
from .block import STALL
from .cluster import Cluster
from .compare import Score
from .product import Pitstop

# A PDB can block the drain for good.
TIMEOUT = "25s"


def check_outages(cluster: Cluster, pitstop: Pitstop, node: str, file: Path) -> Score:
    objects, before = cluster.dump(), cluster.pods()
    arguments = ["drain", node, "--force", "--timeout", TIMEOUT]
    # Whatever the plan names is accepted, so that the drain starts.
    gates = pitstop.query("plan", *arguments)["gates"]
    arguments += [f"--accept={gate['name']}=shown" for gate in gates if gate["verdict"] in ("failed", "unknown")]
    shown = shown_outages(pitstop.query("plan", *arguments), before)

    cluster.mirror.history.clear()
    process = pitstop.start(*arguments, "--yes")
    cluster.mirror.changed_at = time.monotonic()
    while process.poll() is None and cluster.mirror.quiet_for() < STALL:
        cluster.tick()
    if process.poll() is None:
        process.send_signal(signal.SIGINT)
        process.wait(120)
    cluster.settle()

    score = Score()
    has_started = any(not cluster.is_running(pod) for pod in before if is_ready(pod))
    score.counts["drains by pitstop that evicted pods", ""] += has_started
    for app in sorted({app_of(pod) for pod in before if is_ready(pod) and is_served(pod)}):
        is_down = cluster.lowest_ready(app) == 0
        score.counts["applications that went down", ""] += is_down
        score.add("outage", "optimistic" if is_down and app not in shown else "right", f"{app} lost every Ready pod")
    score.keep(file, {"node": node, "shown": sorted(shown)}, objects)
    if score.disagreements:
        file.with_suffix(".log").write_text(pitstop.output() + pitstop.output("stderr"))
    return score


def is_served(pod: Json) -> bool:
    return any(owner["kind"] in ("ReplicaSet", "StatefulSet") for owner in pod["metadata"].get("ownerReferences", []))


def shown_outages(plan: Json, pods: list[Json]) -> set[str]:
    """Returns the applications that the plan lists under `Downtime` or `Preempts`."""
    names = set()
    for pod in plan["forecast"]["nodes"][0]["pods"]:
        names |= {victim["pod"] for victim in pod["preempts"]}
        if pod["downtime"]:
            names.add(f"{pod['namespace']}/{pod['name']}")
    return {app_of(pod) for pod in pods if key(pod) in names}
