"""One case: records the predictions, drains the node, follows the recommendations, and compares."""

from pathlib import Path

from .api import Json, app_of, budget_of, condition, is_ready, key, node_of
from .block import Block
from .cluster import Cluster
from .compare import Ending, Score, compare_drain
from .generate import generate
from .outage import check_outages
from .product import EVICT_ALL, Pitstop, blocking_budgets

# A disagreement counts only if it lasts this long, because a controller may be in a backoff.
RECHECK = 6


class Trial:
    def __init__(self, cluster: Cluster, pitstop: Pitstop, seed: int, keep_in: Path) -> None:
        self.cluster, self.pitstop, self.seed, self.keep_in = cluster, pitstop, seed, keep_in
        self.score = Score()

    def run(self) -> Score:
        case = generate(self.seed)
        self.cluster.load(case)
        busy = sorted(node_of(pod) for pod in self.cluster.pods() if node_of(pod) and node_of(pod) != case.dead_node)
        node = case.random.choice(busy) if busy else case.nodes[0]["metadata"]["name"]
        blocked = self.drain(node)
        # Each PDB is named after its application.
        blocks = [
            Block(self.cluster, self.pitstop, budget, [pod for pod in blocked if budget_of(pod) == budget], self.keep_in)
            for budget in sorted({budget_of(pod) for pod in blocked})
        ]
        for block in blocks:
            block.follow_advice()
        for block in blocks:
            if block.ending == Ending.OTHER_BLOCK:
                block.follow_advice()

        is_node_held = False
        for block in sorted(blocks, key=lambda block: block.ending == Ending.OTHER_BLOCK):
            self.score.merge(block.finish(is_node_held))
            is_node_held |= block.ending.is_good and block.ending != Ending.DRAINED

        self.cluster.load(generate(self.seed))
        self.pitstop.state += "-own"
        self.score.merge(check_outages(self.cluster, self.pitstop, node, self.keep_in / f"{self.seed}-outage.jsonl"))
        return self.score

    def drain(self, node: str) -> list[Json]:
        cluster = self.cluster
        objects, before = cluster.dump(), cluster.pods()
        plan = self.pitstop.query("plan", "drain", node, *EVICT_ALL)
        is_watched = are_all_nodes_in_service(objects)
        missed = self.pitstop.unannounced_blocks(node, plan) if is_watched else []
        rehearsal = self.pitstop.query("rehearse", "drain", node, *EVICT_ALL, "--timeout", "3m")
        cluster.mirror.history.clear()
        remaining = cluster.drain(node, cluster.pods_on(node))
        if compare_drain(plan, self.observe_drain(node, before)).disagreements:
            cluster.settle(RECHECK)
            remaining = cluster.drain(node, remaining)
        observed = self.observe_drain(node, before)
        score = compare_drain(plan, observed)
        for budget in blocking_budgets(plan) if is_watched else []:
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
        score.keep(self.keep_in / f"{self.seed}-drain.jsonl", observed, objects)
        self.score.merge(score)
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
        return bool(budget) and self.cluster.lowest_ready(app_of(victim)) < budget["status"]["desiredHealthy"]


def are_all_nodes_in_service(objects: list[Json]) -> bool:
    """Otherwise, `watch` takes the absent nodes for part of the update, and forecasts the time after their return."""
    nodes = [item for item in objects if item["kind"] == "Node"]
    return all(is_ready(node) and not node["spec"].get("unschedulable") for node in nodes)
