"""Times pitstop beside kubectl over distant links, on an ordinary cluster that is padded with pods."""

import argparse
import contextlib
import signal
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from ...product import Pitstop
from ..cluster import Cluster, replay
from .commands import COMMANDS, Commands, Pair, Sample
from .link import Link, proxy
from .padding import churn, pad
from .subject import choose

LINKS = {"near": Link("80ms", 0.08), "far": Link("200ms, 2 MB/s", 0.2, 2e6)}
HEADER = """| Link | Command | pitstop | kubectl | Ratio | pitstop's download | kubectl's download |
| --- | --- | --- | --- | --- | --- | --- |"""


def median(samples: list[Sample]) -> tuple[float, float]:
    """Returns seconds and megabytes."""
    return statistics.median(sample.seconds for sample in samples), statistics.median(sample.downloaded for sample in samples) / 1e6


def cells(pairs: list[Pair]) -> str:
    seconds, megabytes = median([own for own, _ in pairs])
    references = [reference for _, reference in pairs if reference]
    if not references:
        return f"{seconds:.1f}s | | | {megabytes:.2f} MB |"
    their_seconds, their_megabytes = median(references)
    return f"{seconds:.2f}s | {their_seconds:.2f}s | {seconds / their_seconds:.2f} | {megabytes:.2f} MB | {their_megabytes:.2f} MB"


def first_line(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.splitlines()[0]


def benchmark(cluster: Cluster, pitstop: Pitstop, options: argparse.Namespace) -> None:
    subject = choose(cluster)
    print(f"{first_line(str(pitstop.program), '--version')}; kubectl's {first_line('kubectl', 'version', '--client')}")
    print(f"The cluster has {len(cluster.pods())} pods. {subject.describe()} Each cell is the median of {options.repetitions}.\n")
    print(HEADER, flush=True)
    for link in (LINKS[name] for name in options.links):
        with proxy(link, cluster.api.port) as server:
            commands = Commands(cluster, subject.node, pitstop, server)
            # This fills both programs' caches.
            commands.plan()
            for name in options.commands:
                pairs = [COMMANDS[name](commands) for _ in range(options.repetitions)]
                print(f"| {link.name} | `{name}` | {cells(pairs)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser("benches/ordinary", description=__doc__)
    parser.add_argument("--pitstop", type=lambda path: Path(path).resolve(), required=True, help=argparse.SUPPRESS)
    parser.add_argument("directory", type=Path, metavar="DIR", help="the folder of clusters, as for tests/ordinary")
    parser.add_argument("name", metavar="NAME", help="the start of one file's name")
    parser.add_argument("--commands", nargs="+", choices=COMMANDS, default=list(COMMANDS), help="what to time (default: all)")
    parser.add_argument("--links", nargs="+", choices=LINKS, default=list(LINKS), help="80ms, and 200ms with 2 MB/s (default: both)")
    parser.add_argument("--repetitions", type=int, default=3, metavar="N", help="how often to run each command (default: 3)")
    parser.add_argument("--pods", type=int, default=2600, metavar="N", help="the size of the padded cluster (default: 2600)")
    parser.add_argument("--serve", type=float, metavar="MINUTES", help="time nothing, and replace two pods a second for that long")
    options = parser.parse_args()

    files = list(options.directory.glob(f"{options.name}*.json"))
    if len(files) != 1:
        parser.error(f"{options.name} matches {len(files)} clusters in {options.directory}")
    if options.repetitions < 1:
        parser.error("--repetitions must be at least 1")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory() as name, replay(files[0], Path(name)) as cluster:
        cluster.mirror.keeps_history = False
        cluster.machines.stop_seconds = 0
        print(f"Padding {files[0].stem} to {options.pods} pods", file=sys.stderr)
        pad(cluster, options.pods)
        if options.serve is None:
            benchmark(cluster, Pitstop(options.pitstop, Path(name), configuration=cluster.configuration), options)
            return
        print(f"export KUBECONFIG={name}/kubeconfig PITSTOP_CONFIG={cluster.configuration}", flush=True)
        with contextlib.suppress(KeyboardInterrupt):
            churn(cluster, options.serve * 60)


main()
