"""Writes the initial corpus and the dictionary of a fuzz target from pitstop's own samples."""

import base64
import gzip
import json
import re
import sys
from pathlib import Path
from typing import Any

TESTS = Path(__file__).resolve().parent.parent
WORDS = ["null", "true", "[]", "{}", "\\u001b", "18446744073709551615", '"imported":true', '"approved":["0"]']
MATCHER_WORDS = ["=", "!=", "=~", "!~", '"', "{node}", "{address}", "severity", "alertname", ".*", "\\p{L}", "“"]
MAX_CHARS = 24


def shrink(value: Any) -> Any:
    """Shortens lists and sentences, because small inputs run faster and most mutations of them hit the structure."""
    if isinstance(value, dict):
        return {key: shrink(field) for key, field in value.items()}
    if isinstance(value, list):
        is_tuple = len(value) == 2 and (type(value[0]) is not type(value[1]) or "secs" in str(value[1])[:30])
        return [shrink(item) for item in value[: 2 if is_tuple else 1]]
    return value[:MAX_CHARS] if isinstance(value, str) and " " in value else value


def encode(*values: Any) -> bytes:
    return "".join(json.dumps(value, separators=(",", ":")) + "\n" for value in values).encode()


def sample_copy() -> list[Any]:
    return [json.loads(line) for line in (TESTS / "parsers/samples/copy.jsonl").read_text().splitlines()]


def one_line_of_each_kind() -> list[Any]:
    """Collects lines from the released journals and copies."""
    texts = [gzip.decompress(path.read_bytes()) for path in sorted(TESTS.glob("released/*/runs/*.gz"))]
    for path in sorted(TESTS.glob("released/*/configmaps/*.json")):
        entries = json.loads(path.read_text())["binaryData"].values()
        texts += [gzip.decompress(base64.b64decode(entry)) for entry in entries]
    kinds = {}
    for line in [json.loads(line) for text in texts for line in text.splitlines()] + sample_copy():
        event, change = line.get("event", {}), line.get("what") or ""
        variant = next(iter(change)) if isinstance(change, dict) else change
        kinds[line["line"], event.get("event"), *event.get("outcome", []), variant] = shrink(line)
    return list(kinds.values())


def journals() -> list[bytes]:
    """Returns the start of a roll followed by each kind of line, and a roll with a node run."""
    lines = sample_copy()
    header, planned = shrink(lines[0]), lines[1]
    plan = planned["event"]["plan"]
    plan["steps"] = [step for step in plan["steps"] if step["kind"] == "turn"]
    planned, short = shrink(planned), {key: value for key, value in header.items() if key != "spec"}
    began = next(line for line in lines if line.get("event", {}).get("event") == "turn_began")
    began["event"]["step"] = 0
    child = max(index for index, line in enumerate(lines) if line["line"] == "header")
    seeds = [encode(short, planned, line) for line in one_line_of_each_kind()]
    seeds.append(encode(short, planned, began, *map(shrink, lines[child : child + 2])))
    return seeds + [encode(header), encode(short, short | {"approved": ["0"], "imported": False})]


def statuses() -> list[bytes]:
    """Returns a small status for each kind of event."""
    status = json.loads((TESTS / "parsers/samples/status.json").read_text())
    events = [shrink(event) for _, event in status["events"]]
    events += [line["event"] for line in one_line_of_each_kind() if "event" in line]
    status = shrink(status)
    roll = status["view"]["roll"]
    roll["turns"][0]["step"], roll["queue"], roll["next"] = 0, [0], None
    return [encode(status | {"events": [[0, event]]}) for event in events]


def matchers() -> list[bytes]:
    """Returns the matchers in the tests."""
    return [text.encode() for text in re.findall(r'r#"(.*?)"#', (TESTS / "parsers/matchers.rs").read_text())]


def compressed() -> list[bytes]:
    return [gzip.compress(seed, mtime=0) for seed in journals()[::8] + statuses()[::8]]


def main(target: str, directory: Path) -> None:
    seeds = {"journal": journals, "status": statuses, "gzip": compressed, "matchers": matchers}[target]()
    for index, seed in enumerate(seeds):
        (directory / "corpus" / f"seed-{index}").write_bytes(seed)
    # Field and variant names that no sample has are taken from the types.
    sources = list(TESTS.glob("../crates/engine/src/store/spec/*.rs"))
    sources += TESTS.glob("../crates/domain/src/run*/*.rs")
    sources += [TESTS / "../crates/domain/src" / name for name in ["run.rs", "change.rs", "roll/view.rs"]]
    code = "".join(path.read_text() for path in sources)
    names = re.findall(r"^ +(?:pub\S* )?(\w+)(?::| \{|\(|,)", code, re.MULTILINE)
    names = [re.sub(r"(?<=[a-z])(?=[A-Z])", "_", name).lower() for name in names]
    words = MATCHER_WORDS if target == "matchers" else WORDS + [f'"{name}"' for name in sorted(set(names))]
    escaped = ("".join(f"\\x{byte:02x}" for byte in word.encode()) for word in words)
    (directory / "dictionary").write_text("".join(f'"{word}"\n' for word in escaped))


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
