"""An mdBook preprocessor that adds the files outside docs/ that the manual links to, so that the site is self-contained.

Images are embedded. Every other file becomes a page under files/. book.toml runs this in the repository root.
"""

import base64
import json
import mimetypes
import posixpath
import re
import sys
from pathlib import Path

# Code is matched first, so that text in it is never taken for a link.
CODE_OR_LINK = re.compile(r"(?s:```.*?```)|`[^`\n]*`|\]\((?P<file>[^)#:\s]+)(?P<anchor>#[^)\s]*)?\)")


def page_of(file: str) -> str:
    """Returns the path in the book of a file in the repository."""
    if file.startswith("docs/"):
        return file.removeprefix("docs/").replace("README.md", "index.md")
    return f"files/{file.removesuffix('.md')}.md"


def rewrite_links(text: str, source: str, linked: list[str]) -> str:
    """Points the links in the file `source` at pages of the book, and appends the files outside docs/ to `linked`."""

    def rewrite(match: re.Match[str]) -> str:
        if not match["file"]:
            return match[0]
        file = posixpath.normpath(posixpath.join(posixpath.dirname(source), match["file"]))
        if not Path(file).is_file():
            sys.exit(f"{source} links to {file}, which is not a file")
        media_type = mimetypes.guess_type(file)[0] or ""
        if media_type.startswith("image/"):
            return f"](data:{media_type};base64,{base64.b64encode(Path(file).read_bytes()).decode()})"
        if not file.startswith("docs/") and file not in linked:
            linked.append(file)
        target = posixpath.relpath(page_of(file), posixpath.dirname(page_of(source)) or ".")
        return f"]({target}{match['anchor'] or ''})"

    return CODE_OR_LINK.sub(rewrite, text)


def rewrite_chapters(items: list[dict], linked: list[str]) -> None:
    for chapter in (item["Chapter"] for item in items if "Chapter" in item):
        chapter["content"] = rewrite_links(chapter["content"], f"docs/{chapter['source_path']}", linked)
        rewrite_chapters(chapter["sub_items"], linked)


def file_chapter(file: str, linked: list[str]) -> dict[str, object]:
    text = Path(file).read_text(encoding="utf-8")
    if file.endswith(".md"):
        content = rewrite_links(text, file, linked)
    else:
        content = f"# {file}\n\n````{Path(file).suffix[1:] or 'text'}\n{text}````\n"
    return {"name": file, "content": content, "path": page_of(file), "sub_items": [], "parent_names": []}


def main() -> None:
    if sys.argv[1:2] == ["supports"]:
        return
    _, book = json.load(sys.stdin.buffer)
    linked = []
    rewrite_chapters(book["items"], linked)
    # The list grows during this loop if a linked page has links of its own.
    chapters = [file_chapter(file, linked) for file in linked]
    book["items"].append({"PartTitle": "Files"})
    book["items"].extend({"Chapter": chapter} for chapter in sorted(chapters, key=lambda it: it["name"]))
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
