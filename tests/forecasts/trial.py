"""One case: records the predictions, drains the node, applies the recommended remedies, and compares."""

import json
import signal
import time
from pathlib import Path

from .api import Json, app_of, condition, is_ready, key, node_of
from .cluster import Cluster
from .compare import Score, compare_drain, compare_remedy
from .generate import generate
from .product import Pitstop, blocking_budgets, recommended

# A remedy has stalled if nothing changes for this many seconds.
STALL = 20
# A disagreement counts only if it lasts this long, because a controller may be in a backoff.
RECHECK = 6
MAX_REMEDIES = 2


class Trial:
    def __init__(self, cluster: Cluster, pitstop: Pitstop, seed: int, keep_in: Path) -> None:
        self.cluster, self.pitstop, self.seed, self.keep_in = cluster, pitstop, seed, keep_in
        self.score = Score()

    def run(self) -> Score:
        case = generate(self.seed)
        self.cluster.load(case)
        busy = sorted(node_of(pod) for pod in self.cluster.pods() if node_of(pod))
        node = case.random.choice(busy) if busy else case.nodes[0]["metadata"]["name"]
        blocked_apps = sorted({f"{pod['metadata']['namespace']}/{app_of(pod)}" for pod in self.drain(node)})
        # Each PDB is named after its application.
        for budget in blocked_apps[:MAX_REMEDIES]:
            if not self.remedy(budget, node):
                break
        return self.score

    def record(self, name: str, score: Score, objects: list[Json], observed: Json) -> None:
        """Adds `score`, and keeps the cluster of a disagreement, because the scheduler breaks ties at random."""
        self.score.merge(score)
        if score.disagreements:
            lines = [json.dumps(item, separators=(",", ":")) + "\n" for item in [observed, *objects]]
            (self.keep_in / f"{self.seed}-{name}.jsonl").write_text("".join(lines))

    def drain(self, node: str) -> list[Json]:
        cluster = self.cluster
        objects, before = cluster.dump(), cluster.pods()
        plan = self.pitstop.query("plan", "drain", node)
        missed = self.pitstop.unannounced_blocks(node, plan)
        rehearsal = self.pitstop.query("rehearse", "drain", node, "--timeout", "3m")
        cluster.mirror.history.clear()
        remaining = cluster.drain(node, cluster.pods_on(node))
        if compare_drain(plan, self.observe_drain(node, before)).disagreements:
            cluster.settle(RECHECK)
            remaining = cluster.drain(node, remaining)
        observed = self.observe_drain(node, before)
        score = compare_drain(plan, observed)
        for budget in blocking_budgets(plan):
            score.judge("watch", budget in missed, False, f"{budget} was not announced")
        drains = [step for step in rehearsal["play"]["steps"] if step["step"] == "drain"]
        # A run can stop before its evictions, which tells nothing about the simulated cluster.
        is_blocked = any(not block["ended"] for block in rehearsal["play"]["blocks"])
        if is_blocked or (drains and drains[0]["well"]):
            score.judge("simulator", not is_blocked, not remaining, f"{observed['remaining']} remain")
        else:
            score.add("simulator", "unclear")
        if plan["forecast"]["verdict"] == "blocked":
            score.judge("rehearse", rehearsal["exit"] == 0, False, "it passed a drain that the forecast calls blocked")
        self.record("drain", score, objects, observed)
        return remaining

    def observe_drain(self, node: str, before: list[Json]) -> Json:
        cluster = self.cluster
        gone = [pod for pod in before if is_ready(pod) and not cluster.is_running(pod)]
        was_ready = {pod["metadata"]["uid"] for pod in before if is_ready(pod)}
        newly_ready = [app_of(pod) for pod in cluster.pods() if is_ready(pod) and pod["metadata"]["uid"] not in was_ready]
        apps = {}
        for app in sorted({app_of(pod) for pod in gone if node_of(pod) == node}):
            evicted = [key(pod) for pod in gone if app_of(pod) == app and node_of(pod) == node]
            apps[app] = {"evicted": evicted, "replaced": min(newly_ready.count(app), len(evicted))}
        return {
            "node": node,
            "remaining": [key(pod) for pod in before if node_of(pod) == node and cluster.is_running(pod)],
            "apps": apps,
            "preempted_past_budget": [key(pod) for pod in gone if node_of(pod) != node and self.was_preempted_past_budget(pod)],
        }

    def was_preempted_past_budget(self, victim: Json) -> bool:
        mirror = self.cluster.mirror
        versions = [pod for pods in mirror.history for pod in pods if pod["metadata"]["uid"] == victim["metadata"]["uid"]]
        if not any(condition(pod, "DisruptionTarget").get("reason") == "PreemptionByScheduler" for pod in versions):
            return False
        budget = mirror.get("PodDisruptionBudget", f"{victim['metadata']['namespace']}/{app_of(victim)}")
        return bool(budget) and self.lowest_ready(app_of(victim)) < budget["status"]["desiredHealthy"]

    def lowest_ready(self, app: str) -> int:
        return min(count_ready(pods, app) for pods in [*self.cluster.mirror.history, self.cluster.pods()])

    def remedy(self, budget: str, node: str) -> bool:
        """Applies the recommended remedy, if there is one. Returns whether the case can continue."""
        cluster, app = self.cluster, budget.split("/")[1]
        offer = recommended(self.pitstop.query("plan", "resolve", budget))
        if not offer or "forecast" not in offer:
            self.score.counts["blocks without a remedy", ""] += 1
            return True
        objects, before, specs = cluster.dump(), cluster.pods(), self.specs()
        cluster.mirror.history.clear()
        has_succeeded = self.apply(budget, offer["remedy"])
        cluster.settle()
        gone = [pod for pod in before if not cluster.is_running(pod)]
        observed = {
            "budget": budget,
            "remedy": offer["remedy"],
            "completed": has_succeeded and any(app_of(pod) == app and node_of(pod) == node for pod in gone),
            "ready_before": count_ready(before, app),
            "lowest_ready": self.lowest_ready(app),
            "ready_after": count_ready(cluster.pods(), app),
            "bystanders": [key(pod) for pod in gone if is_ready(pod) and app_of(pod) != app],
            "is_restored": self.specs() == specs,
        }
        score = compare_remedy(offer, observed)
        self.record(app.split("-")[0], score, objects, observed)
        self.score.counts[f"runs of {offer['remedy']}", ""] += 1
        if score.disagreements:
            (self.keep_in / f"{self.seed}-remedy.log").write_text(self.pitstop.output() + self.pitstop.output("stderr"))
        return has_succeeded

    def apply(self, budget: str, remedy: str) -> bool:
        process = self.pitstop.start("resolve", budget, "--remedy", remedy, "--yes", "--context", "test")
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


def count_ready(pods: list[Json], app: str) -> int:
    return sum(is_ready(pod) and app_of(pod) == app for pod in pods)
