"""Replays clusters of published manifests, and compares pitstop's plans and drains with kubectl's."""

import argparse
import functools
import os
import shlex
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from ..product import Pitstop
from .cluster import Cluster, replay
from .drains import all_output, compare, count_rows
from .provider import replace_workers

WORKERS = "!node-role.kubernetes.io/control-plane"
HEADER = """| Node | Plan rows | pitstop | Seconds | Interrupted | Down | Rows | kubectl | Seconds | Interrupted | Down | Rows |
| --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |"""


def log(directory: Path, subject: str, command: str, text: str) -> None:
    (directory / f"{subject}.{command}.txt").write_text(text)


def compare_drains(cluster: Cluster, pitstop: Pitstop, logs: Path, flags: list[str]) -> bool:
    print(HEADER)
    faults = []
    for node in cluster.nodes:
        result = compare(cluster, pitstop, node, flags, functools.partial(log, logs, node))
        print(f"| {node} | {result.plan_rows} | {result.pitstop.describe()} | {result.kubectl.describe()} |", flush=True)
        faults += [f"FAILED: {node}: {fault}" for fault in result.faults()]
    print("\n".join(faults))
    return not faults


def roll(pitstop: Pitstop, logs: Path, flags: list[str]) -> bool:
    code = pitstop.start("roll", "-l", WORKERS, "--node-interval=1s", "--yes", *flags).wait(3600)
    log(logs, "workers", "roll", all_output(pitstop))
    print(f"The roll of the workers exited {code}, and printed {count_rows(all_output(pitstop))} rows.", flush=True)
    return code == 0


def serve(cluster: Cluster, directory: Path) -> bool:
    print(f"export KUBECONFIG={directory / 'kubeconfig'} PITSTOP_CONFIG={cluster.configuration}", flush=True)
    try:
        signal.pause()
    except KeyboardInterrupt:
        pass
    return True


def run_first(command: list[str], cluster: Cluster, directory: Path) -> bool:
    kubeconfig = str(directory / "kubeconfig")
    variables = {"KUBECONFIG": kubeconfig, "PITSTOP_TEST_KUBECONFIG": kubeconfig, "PITSTOP_CONFIG": str(cluster.configuration)}
    return subprocess.run(command, env=os.environ | variables, check=False).returncode == 0


def run(file: Path, options: argparse.Namespace) -> bool:
    print(f"== {file.stem}", flush=True)
    logs = options.keep / file.stem
    logs.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as name, replay(file, Path(name)) as cluster:
        pitstop = Pitstop(options.pitstop, Path(name), configuration=cluster.configuration)
        if options.serve:
            return serve(cluster, Path(name))
        has_passed = not options.first or run_first(options.first, cluster, Path(name))
        if options.replace:
            has_passed = replace_workers(cluster, pitstop) and has_passed
            log(logs, "workers", "watch", all_output(pitstop))
            return has_passed
        if options.roll:
            return roll(pitstop, logs, options.flags) and has_passed
        return compare_drains(cluster, pitstop, logs, options.flags) and has_passed


def main() -> int:
    parser = argparse.ArgumentParser("tests/ordinary", description=__doc__)
    parser.add_argument("--pitstop", type=lambda path: Path(path).resolve(), required=True, help=argparse.SUPPRESS)
    parser.add_argument("directory", type=Path, metavar="DIR", help="a folder of JSON files, each a v1 List with its Nodes")
    parser.add_argument("names", nargs="*", metavar="NAME", help="the start of a file's name (default: all files)")
    parser.add_argument("--flags", type=shlex.split, default=[], help="further flags for pitstop, as in --flags=--surge")
    parser.add_argument("--first", type=shlex.split, metavar="COMMAND", help="run a command against each cluster before the drains")
    parser.add_argument("--keep", type=Path, default=Path("target/ordinary"), metavar="DIR", help="where to save pitstop's output")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--roll", action="store_true", help="roll the workers, with imitated reboots")
    mode.add_argument("--replace", action="store_true", help="replace the workers as a provider does, beside watch --resolve")
    mode.add_argument("--serve", action="store_true", help="run until interrupted, and print the variables that select the cluster")
    options = parser.parse_args()

    files = [file for file in sorted(options.directory.glob("*.json")) if file.name.startswith(tuple(options.names or [""]))]
    if not files:
        parser.error(f"no such cluster in {options.directory}")
    if options.serve and len(files) > 1:
        parser.error("--serve needs the name of one cluster")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    results = [run(file, options) for file in files]
    return 0 if all(results) else 1


sys.exit(main())
