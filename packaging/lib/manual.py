#!/usr/bin/env python3
"""Copies the manual and every file that it links to, so that no link is broken in a package.

Usage, in the repository root: manual.py DIRECTORY. Fails if a link has no target.
"""

import posixpath
import shutil
import sys
from pathlib import Path

from book import CODE_OR_LINK


def linked_files(page: str) -> list[str]:
    matches = CODE_OR_LINK.finditer(Path(page).read_text(encoding="utf-8"))
    targets = [match["file"] for match in matches if match["file"]]
    return [posixpath.normpath(posixpath.join(posixpath.dirname(page), target)) for target in targets]


def main(directory: str) -> None:
    files = ["README.md"]
    # The list grows during this loop.
    for file in files:
        copy = Path(directory, file)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, copy)
        for target in linked_files(file) if file.endswith(".md") else []:
            if not Path(target).is_file():
                sys.exit(f"{file} links to {target}, which is not a file")
            if target not in files:
                files.append(target)


if __name__ == "__main__":
    main(*sys.argv[1:])
