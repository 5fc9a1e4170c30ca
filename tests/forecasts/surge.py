"""One case of `--surge`: if the plan says that all surges fit, the drain must move each of those pods without downtime."""

import signal
import time
from pathlib import Path

from .api import Json, app_of, key, node_of
from .block import STALL, specs
from .cluster import Cluster
from .compare import Score
from .generate import generate
from .product import Pitstop

# Whatever else stands in the way of the drain is not under test.
ACCEPTED = ["drain-blocked", "no-node", "cannot-start", "job-fails", "behind-another", "preemption", "last-replica"]


class SurgeTrial:
    def __init__(self, cluster: Cluster, pitstop: Pitstop, seed: int, keep_in: Path) -> None:
        self.cluster, self.pitstop, self.seed, self.keep_in = cluster, pitstop, seed, keep_in
        self.score = Score()

    def run(self) -> Score:
        case = generate(self.seed)
        self.cluster.load(case)
        nodes = sorted({node_of(pod) for pod in self.cluster.pods() if node_of(pod) and node_of(pod) != case.dead_node})
        case.random.shuffle(nodes)
        for node in nodes:
            surges = self.forecast(node)
            planned = {pod for pod, surge in surges.items() if surge == "planned"}
            if planned and set(surges.values()) <= {"planned", "excluded"}:
                self.drain(node, [pod for pod in self.cluster.pods() if key(pod) in planned])
                return self.score

        self.score.counts["cases without a node whose surges all fit", ""] += 1
        return self.score

    def forecast(self, node: str) -> dict[str, str]:
        """Returns the forecast for each pod that needs a successor. One that would stay even so counts as unclear."""
        pods = self.pitstop.query("plan", "drain", node, "--force", "--surge")["forecast"]["nodes"][0]["pods"]
        surges = {}
        for pod in (pod for pod in pods if "surge" in pod):
            stays = pod["surge"]["is"] == "planned" and pod["expected"] not in ("moves", "waits")
            surges[f"{pod['namespace']}/{pod['name']}"] = "unclear" if stays else pod["surge"]["is"]
        return surges

    def drain(self, node: str, planned: list[Json]) -> None:
        cluster = self.cluster
        objects, before = cluster.dump(), specs(cluster)
        cluster.mirror.history.clear()

        accepted = [f"--accept={finding}=not under test" for finding in ACCEPTED]
        process = self.pitstop.start("drain", node, "--force", "--surge", "--yes", *accepted)
        cluster.mirror.changed_at = time.monotonic()
        # Another pod may block the drain for good.
        while process.poll() is None and any(map(cluster.is_running, planned)) and cluster.mirror.quiet_for() < STALL:
            cluster.tick()
        cluster.settle(3)
        if process.poll() is None:
            process.send_signal(signal.SIGINT)
            process.wait(120)
        cluster.settle()

        observed = {
            "node": node,
            "remaining": [key(pod) for pod in planned if cluster.is_running(pod)],
            "down": sorted({app_of(pod) for pod in planned if not cluster.lowest_ready(app_of(pod))}),
            "is_restored": specs(cluster) == before,
        }
        went_well = not observed["remaining"] and not observed["down"] and bool(observed["is_restored"])
        self.score.judge("surge", True, went_well, str(observed))
        self.score.keep(self.keep_in / f"{self.seed}-surge.jsonl", observed, objects)
        if not went_well:
            (self.keep_in / f"{self.seed}-surge.log").write_text(self.pitstop.output() + self.pitstop.output("stderr"))
