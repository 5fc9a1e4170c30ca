"""Compares pitstop's forecasts and remedies with a real control plane."""

import argparse
import math
import signal
import sys
import tempfile
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .cluster import Cluster
from .compare import Ending, Score
from .control_plane import control_plane
from .operators import check_advice
from .product import Pitstop
from .replay import replay
from .surge import SurgeTrial
from .trial import Trial
from .webhook import check_dry_runs

RESULTS = ["right", "optimistic", "pessimistic", "unclear"]
TITLES = {
    "drain": "The drain finishes",
    "replacement": "A Ready pod's replacement",
    "preemption": "A preemption past a PDB stops `--yes`",
    "remedy": "The recommended remedy keeps its promise",
    "watch": "`watch` announces the plan's block",
    "rehearse": "`rehearse` reports the plan's block",
    "simulator": "The simulated drain finishes",
    "outage": "An application keeps a Ready pod, or the plan shows its outage",
    "surge": "Surges that are forecast to fit move their pods without downtime",
}
# A prediction, some of its results, and the largest share that they may have together.
LIMITS = [
    ("drain", ["optimistic"], 0),
    ("outage", ["optimistic"], 0),
    ("surge", ["optimistic"], 0),
    ("watch", ["optimistic"], 0),
    ("rehearse", ["optimistic"], 0),
    ("preemption", ["optimistic"], 0.03),
    ("remedy", ["optimistic"], 0.03),
    ("replacement", ["optimistic", "pessimistic"], 0.03),
    ("replacement", ["unclear"], 0.05),
    ("simulator", ["optimistic", "pessimistic"], 0.05),
]
# With fewer seeds, a share may exceed its limit by three standard deviations, because the scheduler breaks ties at random.
FULL_SAMPLE = 200
MAX_BAD_ENDINGS = 0.05


def work(seeds: deque[int], options: argparse.Namespace) -> Score:
    total = Score()
    with tempfile.TemporaryDirectory() as name, control_plane(Path(name)) as api:
        cluster = Cluster(api)
        while seeds:
            seed = seeds.popleft()
            try:
                trial = SurgeTrial if options.surge else Trial
                score = trial(cluster, Pitstop(options.pitstop, Path(name), str(seed)), seed, options.keep).run()
            except Exception as error:
                score = Score(disagreements=[f"did not run: {error!r}"])
                score.counts["cases that did not run", ""] += 1
            print(f"seed {seed}: {'; '.join(score.disagreements) or 'ok'}", flush=True)
            total.merge(score)
    return total


def allowance(expected: float, seeds: int) -> float:
    return expected if seeds >= FULL_SAMPLE else math.ceil(expected + 3 * math.sqrt(expected))


def report_blocks(score: Score, seeds: int) -> bool:
    """Prints how the blocks ended, and returns whether enough of them ended well."""
    print("\n| End of the block | Blocks |\n| --- | --- |")
    for ending in Ending:
        print(f"| {ending.value} | {score.endings[ending]} |")

    bad = sum(count for ending, count in score.endings.items() if not ending.is_good)
    if bad > allowance(MAX_BAD_ENDINGS * score.endings.total(), seeds):
        print(f"FAILED: more than {MAX_BAD_ENDINGS:.0%} of the blocks were neither drained nor rightly postponed")
        return False
    return True


def report(score: Score, seeds: int) -> bool:
    """Prints the table, and returns whether it is within the limits."""
    print("\n| Prediction | Tried | Right | Too optimistic | Too pessimistic | Unclear |\n" + "| --- " * 6 + "|")
    for prediction, title in TITLES.items():
        counts = [score.counts[prediction, result] for result in RESULTS]
        if sum(counts):
            print(f"| {title} | {sum(counts)} | {' | '.join(map(str, counts))} |")
    print("\n" + ", ".join(f"{count} {what}" for (what, result), count in sorted(score.counts.items()) if not result))
    has_passed = not score.counts["cases that did not run", ""]
    for prediction, results, share in LIMITS:
        limit = allowance(share * sum(score.counts[prediction, result] for result in RESULTS), seeds)
        if sum(score.counts[prediction, result] for result in results) > limit:
            print(f"FAILED: more than {share:.0%} of {prediction} predictions are {' or '.join(results)}")
            has_passed = False
    return has_passed


def run_seeds(options: argparse.Namespace) -> bool:
    options.keep.mkdir(parents=True, exist_ok=True)
    seeds, total = deque(range(options.seed, options.seed + options.seeds)), Score()
    with ThreadPoolExecutor(options.jobs) as pool:
        try:
            for worker in [pool.submit(work, seeds, options) for _ in range(min(options.jobs, options.seeds))]:
                total.merge(worker.result())
        finally:
            # After an interruption, each worker finishes its case and stops its control plane.
            seeds.clear()
    if total.disagreements:
        print(f"\nThe clusters are in {options.keep}. To make one a test, move its file to tests/forecasts/saved.")
    return report(total, options.seeds) & report_blocks(total, options.seeds)


def run_saved(options: argparse.Namespace) -> bool:
    has_passed = True
    for file in options.saved or sorted(Path(__file__).with_name("saved").iterdir()):
        with tempfile.TemporaryDirectory() as name:
            disagreements = replay(file, Pitstop(options.pitstop, Path(name))).disagreements
        print(f"{file.stem}: {'; '.join(disagreements) or 'ok'}", flush=True)
        has_passed &= not disagreements
    return has_passed


def run_operators(options: argparse.Namespace) -> bool:
    has_passed = True
    with tempfile.TemporaryDirectory() as name, control_plane(Path(name)) as api:
        cluster = Cluster(api)
        for check in [check_advice, check_dry_runs]:
            for seen, is_expected in check(cluster, Pitstop(options.pitstop, Path(name))):
                print(f"{'ok' if is_expected else 'FAILED'}: {seen}", flush=True)
                has_passed &= is_expected
    return has_passed


def main() -> int:
    parser = argparse.ArgumentParser("tests/differential", description=__doc__)
    parser.add_argument("--pitstop", type=lambda path: Path(path).resolve(), required=True, help=argparse.SUPPRESS)
    parser.add_argument("--seeds", type=int, metavar="N", help="the number of clusters (default: 12, or 1 with --seed)")
    parser.add_argument("--seed", type=int, metavar="S", help="the first seed (default: 1)")
    parser.add_argument("--jobs", type=int, default=3, metavar="N", help="the number of control planes (default: 3)")
    parser.add_argument("--keep", type=Path, default=Path("target/differential"), metavar="DIR", help="where to save disagreements")
    parser.add_argument("--saved", type=Path, nargs="*", metavar="FILE", help="check saved cases instead (default: all)")
    parser.add_argument("--operators", action="store_true", help="check imitated operators and an eviction webhook instead")
    parser.add_argument("--surge", action="store_true", help="drain each cluster with --surge instead")
    options = parser.parse_args()
    options.seeds = options.seeds or (12 if options.seed is None else 1)
    options.seed = 1 if options.seed is None else options.seed
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if options.operators:
        return 0 if run_operators(options) else 1
    has_passed = run_seeds(options) if options.saved is None else run_saved(options)
    return 0 if has_passed else 1


sys.exit(main())
