#!/usr/bin/env python3
"""Writes a .tar.gz that depends only on the names, contents and executable bits of its files, on any system.

Usage: archive.py ARCHIVE DIRECTORY NAME. DIRECTORY is stored as NAME, without links, which krew cannot extract.
SOURCE_DATE_EPOCH is the time of every entry.
"""

from __future__ import annotations

import gzip
import os
import sys
import tarfile


def normalize(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    if entry.issym():
        return None
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = ""
    entry.mtime = int(os.environ["SOURCE_DATE_EPOCH"])
    entry.mode = 0o755 if entry.mode & 0o100 else 0o644
    return entry


def main(path: str, directory: str, name: str) -> None:
    with open(path, "wb") as file, gzip.GzipFile(filename="", mode="wb", fileobj=file, mtime=0) as compressed:
        with tarfile.open(fileobj=compressed, mode="w", format=tarfile.GNU_FORMAT) as archive:
            # tarfile adds the entries of a directory in sorted order.
            archive.add(directory, name, filter=normalize)


if __name__ == "__main__":
    main(*sys.argv[1:])
