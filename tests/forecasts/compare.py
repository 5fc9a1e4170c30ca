"""Compares predictions with what was observed."""

import json
from collections import Counter
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from .api import Json


class Ending(Enum):
    """How a block ends for a user who follows the recommendations."""

    DRAINED = "The pods left the node"
    OUTAGE = "Postponed; going on takes the application down"
    BELOW_HALF = "Postponed; going on leaves less than half of its copies"
    SECOND_MEMBER = "Postponed; going on takes a second member"
    OTHER_BLOCK = "Postponed with another PDB of the node, for one of these reasons"
    BYSTANDER = "Postponed; going on only preempts another pod"
    UNFOUNDED = "Postponed, although the drain could go on"
    FAILED = "A recommended command failed"
    CIRCLES = "The advice did not end the block"

    @property
    def is_good(self) -> bool:
        return self in (Ending.DRAINED, Ending.OUTAGE, Ending.BELOW_HALF, Ending.SECOND_MEMBER, Ending.OTHER_BLOCK)


@dataclass
class Score:
    # The number of each (prediction, result) pair.
    counts: Counter[tuple[str, str]] = field(default_factory=Counter)
    endings: Counter[Ending] = field(default_factory=Counter)
    disagreements: list[str] = field(default_factory=list)

    def add(self, prediction: str, result: str, detail: str = "", count: int = 1) -> None:
        """`result` is `right`, `unclear`, `optimistic` or `pessimistic`."""
        self.counts[prediction, result] += count
        if count and result in ("optimistic", "pessimistic"):
            self.disagreements.append(f"{prediction} too {result}: {detail}")

    def judge(self, prediction: str, expected_well: bool, went_well: bool, detail: str) -> None:
        self.add(prediction, "right" if expected_well == went_well else "optimistic" if expected_well else "pessimistic", detail)

    def merge(self, other: "Score") -> None:
        self.counts += other.counts
        self.disagreements += other.disagreements
        self.endings += other.endings

    def keep(self, file: Path, observed: Json, objects: list[Json]) -> None:
        """Saves the cluster of a disagreement, because the scheduler breaks ties at random."""
        if self.disagreements:
            file.write_text("".join(json.dumps(item, separators=(",", ":")) + "\n" for item in [observed, *objects]))


def compare_drain(plan: Json, observed: Json) -> Score:
    score, forecast = Score(), plan["forecast"]
    pods = {f"{pod['namespace']}/{pod['name']}": pod for pod in forecast["nodes"][0]["pods"]}
    if forecast["verdict"] == "unclear":
        score.add("drain", "unclear")
    else:
        score.judge("drain", forecast["verdict"] != "blocked", not observed["remaining"], f"{observed['remaining']} remain")

    # The pods of a Deployment are interchangeable, so replacements are compared by count.
    for app, outcome in observed["apps"].items():
        predicted = Counter(pods[name]["replacement"] for name in outcome["evicted"])
        certain, unclear = predicted["elsewhere"] + predicted["returns"], predicted["unclear"]
        too_many, too_few = max(certain - outcome["replaced"], 0), max(outcome["replaced"] - certain - unclear, 0)
        detail = f"{app}: predicted {dict(predicted)}, and {outcome['replaced']} became Ready"
        score.add("replacement", "optimistic", detail, too_many)
        score.add("replacement", "pessimistic", detail, too_few)
        score.add("replacement", "unclear", count=unclear)
        score.add("replacement", "right", count=predicted.total() - too_many - too_few - unclear)

    named = {victim["pod"] for pod in pods.values() for victim in pod.get("preempts", [])}
    for victim in observed["preempted_past_budget"]:
        is_stopped = victim in named and plan["result"] in ("stops", "refused")
        score.judge("preemption", not is_stopped, False, f"{victim} was preempted past its PDB")
    return score


def compare_remedy(offer: Json, observed: Json) -> Score:
    before = observed["ready_before"]
    # A remedy without a forecast promises a full recovery.
    takes_one = offer["remedy"] in ("relax", "delete-healthy")
    promise = offer.get("forecast", {"lowest_ready": before - takes_one, "ready_after": before, "preempts": []})
    unannounced = set(observed["bystanders"]) - {"{namespace}/{name}".format(**victim["pod"]) for victim in promise["preempts"]}
    checks = {
        "stalled or failed": observed["completed"],
        f"fell to {observed['lowest_ready']} Ready": observed["lowest_ready"] >= promise["lowest_ready"],
        f"ended with {observed['ready_after']} Ready": observed["ready_after"] >= promise["ready_after"],
        f"disrupted {sorted(unannounced)}": not unannounced,
        "left a spec changed": observed["is_restored"],
    }
    broken = [what for what, holds in checks.items() if not holds]
    score = Score()
    score.judge("remedy", True, not broken, f"{offer['remedy']} of {observed['budget']} {', '.join(broken)}")
    return score
