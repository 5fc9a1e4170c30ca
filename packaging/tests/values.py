#!/usr/bin/env python3
"""Tests that the chart reads every value as it was meant, or refuses it with the cause.

Usage: values.py BINARY [CHART]. Needs Helm and PyYAML.
"""

import copy
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Any

import yaml

ROOT = Path(__file__).resolve().parents[2]
BINARY = sys.argv[1]
CHART = Path(sys.argv[2]) if len(sys.argv) > 2 else ROOT / "packaging/chart"
DEFAULTS = yaml.safe_load((CHART / "values.yaml").read_text())
# Go prints this number with an exponent unless a template converts it.
NUMBER = 20261227

KeyPath = tuple[str | int, ...]
Case = tuple[str, Callable[[], None]]

# Values whose default an empty key removes, as is usual with Helm.
REMOVABLE = {
    "timeZone", "ttlSecondsAfterFinished", "resources", "tolerations", "nodeSelector", "podAnnotations",
    "podSecurityContext", "securityContext",
}
# Maps whose keys the user chooses.
FREE_MAPS = {"nodeSelector", "commonLabels", "podLabels", "podAnnotations", "annotations", "labels", "matchLabels"}


@dataclass
class Rendering:
    text: str
    error: str

    def objects(self) -> list[dict[str, Any]]:
        assert not self.error, f"refused: {self.error}"
        loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
        return [document for document in yaml.load_all(self.text, loader) if document]

    def find(self, kind: str) -> dict[str, Any]:
        return next(document for document in self.objects() if document["kind"] == kind)

    def pod(self) -> dict[str, Any]:
        return self.find("CronJob")["spec"]["jobTemplate"]["spec"]["template"]["spec"]

    def config(self) -> dict[str, Any]:
        return tomllib.loads(self.find("ConfigMap")["data"]["config.toml"])

    def assert_refused(self, *causes: str) -> None:
        assert self.error, "accepted"
        assert not re.search(r"nil pointer|wrong type for value|error calling (?!include)|can't evaluate|YAML parse", self.error), self.error
        # Schema errors have JSON pointers, which escape a slash.
        assert all(cause in self.error.replace("~1", "/") for cause in causes), f"does not name {causes}: {self.error}"


@cache
def render(values: str = "", config: bytes | None = None, namespace: str = "ops", chart: Path = CHART) -> Rendering:
    with tempfile.NamedTemporaryFile() as file:
        command = ["helm", "template", "nightly", str(chart), "--namespace", namespace, "--kube-version", "1.34.0", "--values", "-"]
        if config is not None:
            Path(file.name).write_bytes(config)
            command += ["--set-file", f"config={file.name}"]
        result = subprocess.run(command, input=values, capture_output=True, text=True, check=False, env=os.environ | {"GOGC": "off"})
    return Rendering(result.stdout, result.stderr if result.returncode else "")


def walk(value: Any, path: KeyPath = ()) -> Iterator[tuple[KeyPath, Any]]:
    """Yields every nested value with its path. Of a list, it yields only the last item."""
    children = value.items() if isinstance(value, dict) else list(enumerate(value))[-1:] if isinstance(value, list) else []
    for key, child in children:
        yield (*path, key), child
        yield from walk(child, (*path, key))


def merged(base: Any, override: Any) -> Any:
    if not (isinstance(base, dict) and isinstance(override, dict)):
        return override
    return base | {key: merged(base.get(key), value) for key, value in override.items()}


VALUES = merged(DEFAULTS, yaml.safe_load((ROOT / "packaging/tests/values.yaml").read_text()))
DEFAULT_AT = dict(walk(DEFAULTS))


def render_with(path: KeyPath, value: Any, key: str | None = None) -> Rendering:
    """Renders VALUES with `value` at `path`, optionally under another key."""
    values = parent = copy.deepcopy(VALUES)
    for step in path[:-1]:
        parent = parent[step]
    if key:
        del parent[path[-1]]
    parent[key or path[-1]] = value
    return render(yaml.safe_dump(values))


def name_of(path: KeyPath) -> str:
    return next(step for step in reversed(path) if isinstance(step, str))


def check_null(path: KeyPath) -> None:
    result = render_with(path, None)
    if result.error:
        result.assert_refused(name_of(path))
    elif path[0] in REMOVABLE and path in DEFAULT_AT and name_of(path) == path[-1]:
        key = "securityContext" if path[-1] == "podSecurityContext" else "annotations" if path[-1] == "podAnnotations" else path[-1]
        count = lambda rendering: rendering.text.count(f" {key}:")
        # The watchdog's pod has the runner's settings, and tolerations of its own.
        copies = 1 if path[0] in ("timeZone", "ttlSecondsAfterFinished", "tolerations") else 2
        assert count(result) == count(render(yaml.safe_dump(VALUES))) - copies, "not removed"
    elif path[0] in ("affinity", "extraEnvVars") and path not in DEFAULT_AT:
        assert len(path) == 2 or path[-1] == "value", "accepted, although it removes a constraint"
    else:
        assert path in DEFAULT_AT, "accepted, although it has no default"
        assert result.objects() == render_with(path, DEFAULT_AT[path]).objects(), "differs from the default"


def check_number(path: KeyPath, number: float) -> None:
    result = render_with(path, number)
    if result.error:
        result.assert_refused(name_of(path))
        return
    original = dict(walk(VALUES))[path]
    if isinstance(original, (int, float)) and not isinstance(original, bool) and path[0] not in ("extraArgs", "image") or path[0] == "resources":
        assert re.search(rf"[ :]{number}\b", result.text), "the number is lost"
    else:
        assert number == NUMBER, "accepted, although 1.1 may have been written as 1.10"
        assert result.objects() == render_with(path, str(number)).objects(), "differs from the quoted number"


def check_wrong_type(path: KeyPath, original: Any) -> None:
    wrong = ["text"] if not isinstance(original, list) else "text"
    render_with(path, wrong).assert_refused(name_of(path))


def check_misspelled(path: KeyPath, original: Any) -> None:
    name = name_of(path)
    key = name[:-1] if name.endswith("s") else name + "s"
    render_with(path, original, key).assert_refused(key)


def generated_cases() -> Iterator[Case]:
    for path, original in walk(VALUES):
        label = ".".join(map(str, path))
        yield f"{label}: null", partial(check_null, path)
        yield f"{label}: {NUMBER}", partial(check_number, path, NUMBER)
        yield f"{label}: wrong type", partial(check_wrong_type, path, original)
        is_free = len(path) > 1 and path[-2] in FREE_MAPS
        if is_free or path[-1] == "tag" or path[0] in ("args", "extraArgs"):
            yield f"{label}: 1.1", partial(check_number, path, 1.1)
        is_context = path[:-1] == ("config", "cluster")
        if isinstance(path[-1], str) and not is_free and not is_context:
            yield f"{label}: misspelled", partial(check_misspelled, path, original)


def check_equal(read: Callable[[], Any], expected: Any) -> None:
    actual = read()
    assert actual == expected, f"got {actual!r}, expected {expected!r}"


def refused(values: str, *causes: str, config: str | None = None) -> Case:
    return f"{values} {config or ''}", lambda: render(values, config.encode() if config else None).assert_refused(*causes)


def renders(values: str, read: Callable[[Rendering], Any], expected: Any, config: str | None = None) -> Case:
    return f"{values} {config or ''}", partial(check_equal, lambda: read(render(values, config.encode() if config else None)), expected)


def yaml_cases() -> Iterator[Case]:
    """Values that YAML 1.1 or Helm reads differently from how they look."""
    image = lambda rendering: rendering.pod()["containers"][0]["image"]
    digest = "sha256:" + "a" * 64
    yield renders("image: {tag: 42}", image, "pitstop:42")
    for tag in ["1.10", "1234e56"]:
        yield refused(f"image: {{tag: {tag}}}", "tag")
    for tag in ["1.0", "0123456", "1234e05"]:
        yield renders(f"image: {{tag: {tag}}}", lambda rendering: "WARNING: image.tag" in rendering.text, True)
        yield renders(f"image: {{tag: '{tag}'}}", image, f"pitstop:{tag}")
    for repository in ["host/pitstop:0.3.0", f"host/pitstop@{digest}", "https://host/pitstop", "host/pitstop/"]:
        yield refused(f"image: {{repository: '{repository}'}}", "image.repository")
    yield renders("image: {repository: 'host:5000/pitstop', tag: v1}", image, "host:5000/pitstop:v1")
    yield renders(f"image: {{repository: 'host/pitstop:v1', digest: '{digest}'}}", image, f"host/pitstop:v1@{digest}")
    yield refused("podLabels: {id: 12345678901234567890}", "id", "quote")
    yield refused("nodeSelector: {on: prem}", "nodeSelector")
    for args in ["args: []", "extraArgs: [--selector, '']", "extraArgs: [--selector=]"]:
        yield refused(args, args.split(":")[0])
    last_args = lambda rendering: rendering.pod()["containers"][0]["args"][-2:]
    yield renders("extraArgs: [--selector, worker=]", last_args, ["--selector", "worker="])
    yield renders("extraArgs: [--patch-command=]", last_args, ["--if-needed", "--patch-command="])
    secret = lambda rendering: rendering.pod()["containers"][0]["env"][-1]["valueFrom"]["secretKeyRef"]["name"]
    yield renders("webhook: {existingSecret: '123'}", secret, "123")
    yield renders("config: {notify: {on: [failed], desktop: off}}", lambda it: it.config()["notify"], {"on": ["failed"], "desktop": "off"})
    yield refused("config: {health_check: [{name: a, command: [true]}]}", "command", "quote")
    bound = lambda rendering: rendering.config()["health_check"][0]["at_most"]
    yield renders("config: {health_check: [{name: a, promql: up, at_most: 1.0e+30}]}", bound, 1e30)

    def names() -> set[type]:
        values = "{fullnameOverride: '123', rbac: {userRoles: true}, config: {cluster: {'*': {maintenance_namespace: 'no'}}}}"
        objects = render(values, namespace="2026").objects()
        return {type(value) for path, value in walk(dict(enumerate(objects))) if path[-1] in ("name", "namespace", "serviceAccountName")}

    yield "names that look like numbers", partial(check_equal, names, {str})


WINDOW = "window = [{from = '02:00', to = '02:05', zone = 'UTC'}]"
SAFEGUARDS = [
    WINDOW,
    "health_check = [{name = 'a', command = ['false']}]",
    "probe = [{url = 'http://web'}]",
    "component = [{name = 'a', selector = 'a=b', expected = 1}]",
    "around.before_node = ['noout']",
    "monitoring = {prometheus = 'http://p', block_on = ['a=\"b\"']}",
    "etcd.backup.max_age = '25h'",
    "replace.check = ['false']",
    "move.check = ['false']",
    "command.x = {argv = ['true'], before = ['false']}",
]


def context_cases() -> Iterator[Case]:
    """The runner decides what applies, which tests/processes/safeguards/contexts.rs covers."""
    warns = lambda rendering: "WARNING" in rendering.text
    for safeguard in SAFEGUARDS:
        yield refused("clusterName: staging", "prod-eu", "clusterName", config=f"[cluster.prod-eu]\n{safeguard}")
        yield renders("clusterName: staging", warns, True, f"[cluster.staging]\n[cluster.'*']\n{safeguard}")
        yield renders("clusterName: staging", warns, False, f"[cluster.staging]\n{safeguard}\n[cluster.'*']\n{safeguard}")
    for own, hidden, expected in [
        ("", "snapshot.keep = 3", True),
        ("snapshot.keep = 5", "snapshot.keep = 3", False),
        ("around.before = ['true']", "around.before = ['false']", True),
    ]:
        yield renders("clusterName: staging", warns, expected, f"[cluster.staging]\n{own}\n[cluster.'*']\n{hidden}")
    yield renders("", warns, True, "read_only = ['prod-*']")
    yield renders("", warns, True, f"[cluster.'*']\n[cluster.prod-eu]\n{WINDOW}")
    yield renders("clusterName: staging", lambda it: set(it.config()["cluster"]), {"*", "prod-eu"}, "[cluster.prod-eu.ssh]\nuser = 'ops'")
    yield refused("clusterName: staging", "windows", config="[[cluster.prod-eu.windows]]\n[cluster.staging]")

    names = ["prod-eu", "PROD-e?", "prod-e*", "prod-*", "*-eu", "*"]
    tables = [f"[cluster.'{name}']\nmaintenance_namespace = 'lock{rank}'\n" for rank, name in enumerate(names)]
    locks = lambda rendering: set(re.findall(r"namespace: (lock\d)", rendering.text))
    for rank in range(len(names)):
        yield renders("clusterName: prod-eu", locks, {f"lock{rank}"}, "".join(tables[rank:]))


def file_cases() -> Iterator[Case]:
    clean = "[[health_check]]\nname = 'a'\ncommand = ['sh', '-c', '''\ntest -e /a &&\necho ok\n''', \"\"\"\na \\\n  b\nc\"\"\"]\n"
    for name, text in [("CRLF", clean.replace("\n", "\r\n")), ("BOM", "\ufeff" + clean)]:
        yield name, lambda text=text: check_equal(render("", text.encode()).config, render("", clean.encode()).config())
    yield "UTF-16", lambda: render("", clean.encode("utf-16")).assert_refused("UTF-8")
    yield refused("", "config", config="[[health_check]]\nname = 'a'\npromql = 'up'\nat_most = nan")
    # The sample with its commented keys enabled, which therefore has every key.
    sample = re.sub(r"(?m)^# (?=\[|[\w-]+ = )", "", (ROOT / "assets/config.toml").read_text())
    yield "every key of the sample", lambda: render("clusterName: prod", sample.encode()).config() and None


def check_reused(values: dict[str, Any]) -> None:
    """With --reuse-values, the last release's merged values replace the defaults, so Helm no longer deletes a null."""

    def without_nulls(value: Any) -> Any:
        return {key: without_nulls(item) for key, item in value.items() if item is not None} if isinstance(value, dict) else value

    with tempfile.TemporaryDirectory() as scratch:
        chart = Path(shutil.copytree(CHART, f"{scratch}/chart"))
        (chart / "values.yaml").write_text(yaml.safe_dump(without_nulls(merged(DEFAULTS, values))))
        reused = render(yaml.safe_dump(values), chart=chart)
    for key in ["securityContext", "nodeSelector"]:
        expected = render(yaml.safe_dump(values)).pod().get(key, {})
        assert without_nulls(reused.pod().get(key, {})) == expected, f"{key} differs"


def reuse_cases() -> Iterator[Case]:
    yield "reusing removed values", partial(check_reused, dict.fromkeys(REMOVABLE) | {"image": {"tag": None}, "volumes": None})
    maps = {key: dict.fromkeys(DEFAULTS[key]) for key in REMOVABLE if isinstance(DEFAULTS[key], dict)}
    yield "reusing removed entries", partial(check_reused, maps)


def check_keys(header: str, keys: set[str]) -> None:
    """Compares the keys that the chart knows in a table with those that pitstop lists in its error."""
    with tempfile.TemporaryDirectory() as scratch:
        Path(scratch, "config.toml").write_text(f"{header}\nzzzzzzzz = 1\n")
        command = [BINARY, "--config", f"{scratch}/config.toml", "--kubeconfig", f"{scratch}/none", "check"]
        error = subprocess.run(command, capture_output=True, text=True, check=False, env=os.environ | {"XDG_STATE_HOME": scratch}).stderr
    known = set(re.findall(r"`(\w+)`", error)) - {"zzzzzzzz"}
    assert known == keys, f"files/config-keys.yaml and pitstop differ in {known ^ keys}: {error}"


def key_cases() -> Iterator[Case]:
    file = CHART / "files/config-keys.yaml"
    if not file.exists():
        return
    tables = yaml.safe_load(file.read_text())
    for path, table in [((), tables), *walk(tables)]:
        if isinstance(table, dict) and "NAME" not in table:
            name = ".".join(step for step in path if isinstance(step, str))
            header = "" if not path else f"[[{name}]]" if path[-1] == 0 else f"[{name}]"
            yield f"keys of {header or 'the top level'}", partial(check_keys, header, set(table))


def run(case: Case) -> str | None:
    name, check = case
    try:
        check()
    except AssertionError as error:
        return f"{' '.join(name.split())}\n    {' '.join(str(error).split())[:400]}"
    return None


def main() -> int:
    cases = [*yaml_cases(), *context_cases(), *file_cases(), *reuse_cases(), *key_cases(), *generated_cases()]
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        failures = [failure for failure in pool.map(run, cases) if failure]
    for failure in failures:
        print(failure, file=sys.stderr)
    print(f"{len(cases) - len(failures)} of {len(cases)} cases of chart values passed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
