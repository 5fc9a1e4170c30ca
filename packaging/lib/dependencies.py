#!/usr/bin/env python3
"""Describes the crates that are compiled into the binary for one target.

Usage, in the repository root:
    dependencies.py sbom TARGET       prints a CycloneDX bill of materials
    dependencies.py notices TARGET    prints their licenses and copyright notices
"""

import json
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

NOTICE_FILE = re.compile(r"licen[cs]e|unlicense|copying|copyright|notice", re.IGNORECASE)


@dataclass(frozen=True, order=True)
class Crate:
    name: str
    version: str
    license: str
    repository: str
    authors: tuple[str, ...]
    directory: Path
    is_own: bool

    @property
    def purl(self) -> str:
        return f"pkg:cargo/{self.name}@{self.version.replace('+', '%2B')}"


def cargo(*arguments: str) -> str:
    return subprocess.run(["cargo", *arguments, "--locked"], check=True, stdout=subprocess.PIPE, text=True).stdout


def find_crates(target: str) -> list[Crate]:
    # Unlike cargo metadata, cargo tree leaves out the features that only tests and build scripts enable.
    tree = cargo("tree", "--package=pitstop", f"--target={target}", "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    packages = json.loads(cargo("metadata", "--format-version=1", f"--filter-platform={target}"))["packages"]
    return sorted(
        Crate(
            name=package["name"],
            version=package["version"],
            # Older crates separate alternatives with a slash.
            license=re.sub(r"\s*/\s*", " OR ", package["license"] or ""),
            repository=package["repository"] or "",
            authors=tuple(package["authors"]),
            directory=Path(package["manifest_path"]).parent,
            is_own=package["source"] is None,
        )
        for package in packages
        if (package["name"], f"v{package['version']}") in linked
    )


def component(crate: Crate, kind: str) -> dict[str, object]:
    fields: dict[str, object] = {"type": kind, "bom-ref": crate.purl, "name": crate.name, "version": crate.version}
    if not crate.is_own:
        fields["purl"] = crate.purl
    if crate.license:
        fields["licenses"] = [{"expression": crate.license}]
    if crate.repository:
        fields["externalReferences"] = [{"type": "vcs", "url": crate.repository}]
    return fields


def sbom(crates: list[Crate]) -> str:
    program = next(crate for crate in crates if crate.name == "pitstop")
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": component(program, "application")},
        "components": [component(crate, "library") for crate in crates if not crate.is_own],
    }
    return json.dumps(document, indent=2)


def notice_texts(crate: Crate) -> list[str]:
    # A crate can bundle code of others, with their licenses in subdirectories.
    files = [file for file in crate.directory.rglob("*") if NOTICE_FILE.match(file.name) and file.suffix != ".rs"]
    texts = [file.read_text(encoding="utf-8", errors="replace").strip() for file in sorted(files) if file.is_file()]
    if not texts and not crate.license:
        sys.exit(f"{crate.name} {crate.version} states no license; find out whether it may be distributed")
    return texts or [f"This crate contains no license text. It states {crate.license}. Authors: {', '.join(crate.authors) or 'not named'}"]


def notices(crates: list[Crate]) -> str:
    users: dict[str, list[str]] = {}
    for crate in (crate for crate in crates if not crate.is_own):
        for text in dict.fromkeys(notice_texts(crate)):
            users.setdefault(text, []).append(f"{crate.name} {crate.version} ({crate.license}) {crate.repository}".strip())
    rule = "=" * 80
    sections = ["\n".join([rule, *names, rule, "", text]) for text, names in users.items()]
    introduction = "pitstop contains the Rust standard library (MIT OR Apache-2.0) and the following crates."
    return "\n\n".join([introduction, *sections])


def main(kind: str, target: str) -> None:
    describe = {"sbom": sbom, "notices": notices}[kind]
    sys.stdout.buffer.write(f"{describe(find_crates(target))}\n".encode())


if __name__ == "__main__":
    main(*sys.argv[1:])
