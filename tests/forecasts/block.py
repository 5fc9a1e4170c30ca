"""A user who follows pitstop's recommendations for one PDB, until its pods have left the node."""

import json
import signal
import time
from pathlib import Path

from .api import Json, app_of, budget_of, count_ready, is_ready, key, node_of, url_of
from .cluster import Cluster
from .compare import Ending, Score, compare_remedy
from .product import Pitstop, recommended

# A remedy has stalled if nothing changes for this many seconds.
STALL = 40
# After a repair, a controller may still be in a backoff.
BACKOFF = 6
# Advice that has not emptied the node after this many rounds is going in circles.
MAX_ROUNDS = 8


class Block:
    def __init__(self, cluster: Cluster, pitstop: Pitstop, budget: str, pods: list[Json], keep_in: Path) -> None:
        self.cluster, self.pitstop, self.budget, self.pods = cluster, pitstop, budget, pods
        self.app, self.node = app_of(pods[0]), node_of(pods[0])
        self.file = keep_in / self.app
        self.score = Score()
        self.ending = Ending.CIRCLES
        self.log: list[str] = []

    def follow_advice(self) -> None:
        self.ending = Ending.CIRCLES
        for _ in range(MAX_ROUNDS):
            self.pods = self.cluster.drain(self.node, self.pods)
            if not self.pods:
                self.ending = Ending.DRAINED
                return

            diagnosis = self.pitstop.query("resolve", self.budget, "--node", self.node, "--context", "test")
            self.log.append(json.dumps(diagnosis))
            offer = recommended(diagnosis)
            if not offer:
                self.cluster.settle(BACKOFF)
                continue

            commands = diagnosis["recommended"]["commands"]
            if all(command.startswith("pitstop plan resolve") for command in commands) and commands:
                self.ending = Ending.OTHER_BLOCK
                return
            if all(map(self.postpones, commands)):
                self.ending = Ending.UNFOUNDED
                return

            self.score.counts[f"times {diagnosis['recommended']['action']}", ""] += 1
            if not self.follow(offer, commands):
                self.ending = Ending.FAILED
                return

    def postpones(self, command: str) -> bool:
        words = set(command.split())
        return bool({"describe", "logs"} & words) or {"uncordon", self.node} <= words

    def go_on(self) -> Ending:
        """Deletes the pods in turn, against the advice, and returns the harm that the cluster then shows."""
        cluster = self.cluster
        before = cluster.pods()
        lowest = count_ready(before, self.app)
        for pod in filter(cluster.is_running, self.pods):
            others = [other for other in cluster.pods() if key(other) != key(pod)]
            lowest = min(lowest, count_ready(others, self.app))
            cluster.api.call("DELETE", url_of(pod))
            cluster.settle()

        victims = {budget_of(pod): app_of(pod) for pod in before if is_ready(pod) and not cluster.is_running(pod)}
        victims.pop(self.budget, None)
        harms = [self.harm(self.budget, lowest), *(self.harm(name, count_ready(cluster.pods(), app)) for name, app in victims.items())]
        return next(filter(None, harms), Ending.BYSTANDER if victims else Ending.UNFOUNDED)

    def harm(self, name: str, ready: int) -> Ending | None:
        deployment = self.cluster.mirror.get("Deployment", name)
        owner = deployment or self.cluster.mirror.get("StatefulSet", name)
        if not ready:
            return Ending.OUTAGE
        if not owner:
            return None

        replicas, volumes = owner["spec"]["replicas"], owner["spec"]["template"]["spec"].get("volumes", [])
        if deployment and not any("persistentVolumeClaim" in volume for volume in volumes):
            return Ending.BELOW_HALF if ready * 2 < replicas else None
        return Ending.SECOND_MEMBER if replicas - ready > 1 else None

    def finish(self, is_node_held: bool) -> Score:
        """Counts the block. `is_node_held` means that another one on the node was rightly postponed."""
        if self.ending == Ending.UNFOUNDED or (self.ending == Ending.OTHER_BLOCK and not is_node_held):
            self.ending = self.go_on()

        self.score.endings[self.ending] += 1
        if not self.ending.is_good:
            self.score.disagreements.append(f"{self.budget}: {self.ending.value}")
        if self.ending != Ending.DRAINED or self.score.disagreements:
            self.file.with_suffix(".log").write_text("\n".join([self.ending.value, *self.log]))
        return self.score

    def follow(self, offer: Json, commands: list[str]) -> bool:
        """Runs the commands, and compares their effect with the announcement. Returns whether they succeeded."""
        cluster = self.cluster
        if offer["remedy"] == "wait":
            cluster.finish_jobs(self.pods)
        if offer["remedy"] == "out-of-service":
            # pitstop cannot verify that a fake machine is off, so it would require a typed confirmation.
            commands = offer["commands"]

        objects, before, original = cluster.dump(), cluster.pods(), specs(cluster)
        cluster.mirror.history.clear()
        has_succeeded = all(map(self.apply, commands))
        self.log.append(self.pitstop.output() + self.pitstop.output("stderr"))
        moves_pods = "forecast" in offer
        cluster.settle(0 if moves_pods else BACKOFF)

        gone = [pod for pod in before if not cluster.is_running(pod)]
        has_moved = any(app_of(pod) == self.app and node_of(pod) == self.node for pod in gone)
        observed = {
            "budget": self.budget,
            "node": self.node,
            "remedy": offer["remedy"],
            "completed": has_succeeded and (has_moved or not moves_pods),
            "ready_before": count_ready(before, self.app),
            "lowest_ready": cluster.lowest_ready(self.app),
            "ready_after": count_ready(cluster.pods(), self.app),
            "bystanders": [key(pod) for pod in gone if is_ready(pod) and app_of(pod) != self.app],
            "is_restored": specs(cluster) == original,
        }
        score = compare_remedy(offer, observed)
        score.keep(self.file.with_suffix(".jsonl"), observed, objects)
        self.score.merge(score)
        return has_succeeded

    def apply(self, command: str) -> bool:
        if command.startswith("argocd "):
            self.cluster.suspend_gitops(self.budget)
            return True

        process = self.pitstop.paste(command)
        self.cluster.mirror.changed_at = time.monotonic()
        while process.poll() is None and self.cluster.mirror.quiet_for() < STALL:
            self.cluster.tick()
        if process.poll() is not None:
            return process.returncode == 0
        process.send_signal(signal.SIGINT)
        process.wait(120)
        return False


def specs(cluster: Cluster) -> Json:
    """Returns what a remedy or a surge may change only temporarily. Without metrics, an autoscaler never scales down."""
    autoscalers = {key(item): item["spec"] for item in cluster.api.items("HorizontalPodAutoscaler")}
    replicas = {key(item): item["spec"]["replicas"] for item in cluster.mirror.items("Deployment")}
    budgets = {key(item): item["spec"] for item in cluster.mirror.items("PodDisruptionBudget")}
    return {"scale": replicas | autoscalers, "budgets": budgets}
