"""Runs pitstop as a user would."""

import json
import os
import shlex
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from .api import Json

WATCH_TIMEOUT = 40
# The options that describe the reference drain, which keeps no pod for its application's sake.
EVICT_ALL = ["--force", "--accept=last-replica=not under test"]


@dataclass
class Pitstop:
    program: Path
    # Holds the kubeconfig.
    directory: Path
    state: str = "state"
    configuration: Path | None = None

    def start(self, *arguments: str) -> subprocess.Popen[bytes]:
        return self.spawn([str(self.program), *arguments])

    def paste(self, command: str) -> subprocess.Popen[bytes]:
        """Starts a command that pitstop has printed, and confirms it."""
        program, *arguments = shlex.split(command, comments=True)
        return self.start(*arguments, "--yes") if program == "pitstop" else self.spawn([program, *arguments])

    def spawn(self, command: list[str]) -> subprocess.Popen[bytes]:
        home = self.directory / self.state
        environment = {"PATH": os.environ["PATH"], "HOME": str(home), "USER": "test", "KUBECONFIG": str(self.directory / "kubeconfig")}
        if self.configuration:
            environment["PITSTOP_CONFIG"] = str(self.configuration)
        with open(self.directory / "stdout", "w") as out, open(self.directory / "stderr", "w") as errors:
            return subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=out, stderr=errors)

    def output(self, stream: str = "stdout") -> str:
        return (self.directory / stream).read_text()

    def query(self, *arguments: str) -> Json:
        code = self.start(*arguments, "-o", "json").wait(300)
        if not self.output():
            raise RuntimeError(f"pitstop {' '.join(arguments)} exited {code}: {self.output('stderr')}")
        return {**json.loads(self.output()), "exit": code}

    def unannounced_blocks(self, node: str, plan: Json) -> list[str]:
        """Returns the PDBs that block the plan for `node`, and that `pitstop watch` does not announce for it."""
        missing = blocking_budgets(plan)
        if not missing:
            return []
        with self.start("watch", "--to-version", "v1.99.0", "-o", "json") as process:
            deadline = time.monotonic() + WATCH_TIMEOUT
            while missing and time.monotonic() < deadline:
                time.sleep(0.1)
                events = [json.loads(line) for line in self.output().split("\n")[:-1]]
                blocks = [block for event in events for block in event.get("will_block", []) if node in block["nodes"]]
                missing -= {"{namespace}/{name}".format(**block["budget"]) for block in blocks}
            process.kill()
        return sorted(missing)


def blocking_budgets(plan: Json) -> set[str]:
    return {block["budget"] for block in plan["forecast"]["blocks"] if block["budget"]}


def recommended(diagnosis: Json) -> Json | None:
    """Returns the offer of the remedy that pitstop recommends."""
    remedy = (diagnosis["recommended"] or {}).get("remedy")
    return next((offer for offer in diagnosis["remedies"] if offer["remedy"] == remedy), None)
