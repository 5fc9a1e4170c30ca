"""A user who follows pitstop's recommendations for one PDB, until its pods have left the node."""

import json
import signal
import time
from pathlib import Path

from .api import Json, app_of, count_ready, is_deleting, is_ready, key, node_of, url_of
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
            if all(map(self.postpones, commands)):
                self.ending = self.reason_to_postpone()
                return

            self.score.counts[f"times {diagnosis['recommended']['action']}", ""] += 1
            if not self.follow(offer, commands):
                self.ending = Ending.FAILED
                return

    def postpones(self, command: str) -> bool:
        words = set(command.split())
        return bool({"describe", "logs"} & words) or {"uncordon", self.node} <= words

    def reason_to_postpone(self) -> Ending:
        """Takes the reason from the cluster, whatever pitstop says."""
        pods = [pod for pod in self.cluster.pods() if app_of(pod) == self.app]
        if any(not node_of(pod) and not is_deleting(pod) for pod in pods):
            return Ending.NO_CAPACITY
        owner = self.cluster.mirror.get("Deployment", self.budget) or self.cluster.mirror.get("StatefulSet", self.budget)
        if owner and count_ready(pods, self.app) < owner["spec"]["replicas"]:
            return Ending.MEMBER_DOWN
        return Ending.UNFOUNDED

    def finish(self) -> Score:
        """Counts the block. If it was postponed although the application is whole, tries whether its pods have a place to go."""
        if self.ending == Ending.UNFOUNDED:
            bystanders = [pod for pod in self.cluster.pods() if is_ready(pod) and app_of(pod) != self.app]
            for pod in filter(self.cluster.is_running, self.pods):
                self.cluster.api.call("DELETE", url_of(pod))
            self.cluster.settle()
            has_preempted = not all(map(self.cluster.is_running, bystanders))
            reason = Ending.NO_CAPACITY if has_preempted else self.reason_to_postpone()
            self.ending = Ending.CANNOT_RESTART if reason == Ending.MEMBER_DOWN else reason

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

        objects, before, specs = cluster.dump(), cluster.pods(), self.specs()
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
            "is_restored": self.specs() == specs,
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

    def specs(self) -> Json:
        """Returns what a remedy may change only temporarily. Without metrics, an autoscaler never scales down."""
        autoscalers = {key(item): item["spec"] for item in self.cluster.api.items("HorizontalPodAutoscaler")}
        replicas = {key(item): item["spec"]["replicas"] for item in self.cluster.mirror.items("Deployment")}
        budgets = {key(item): item["spec"] for item in self.cluster.mirror.items("PodDisruptionBudget")}
        return {"scale": replicas | autoscalers, "budgets": budgets}
