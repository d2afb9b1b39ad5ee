#!/usr/bin/env python3
"""Checks the links of the documentation, without using the network.

In tracked Markdown files, every relative link must lead to a tracked file or folder, and its anchor to a heading. In all other
tracked text files, the same holds for every mention of a page under docs/. The exit code is 1 if a link is broken.
"""

import functools
import posixpath
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from urllib.parse import unquote

ROOT = Path(__file__).resolve().parent.parent
CODE_BLOCK = re.compile(r"^ *(`{3,}|~{3,}).*?^ *\1", re.DOTALL | re.MULTILINE)
CODE_SPAN = re.compile(r"(`+)[^\n]+?\1")
HEADING = re.compile(r"^#{1,6} +(.*?) *$", re.MULTILINE)
# An inline link or image, or the definition of a reference.
LINK = re.compile(r"\]\(([^)\s]+)[^)]*\)|^\[[^\]^]+\]: +(\S+)", re.MULTILINE)
MENTION = re.compile(r"(?<![\w/.-])(?:\.\./)*(docs/[\w/-]+\.md(?:#[\w-]+)?)")
ABSOLUTE_URL = re.compile(r"[a-z][a-z0-9+.-]*:|//", re.IGNORECASE)


def read(file: str) -> str:
    """Returns the text of a file, or nothing if it is binary."""
    content = (ROOT / file).read_bytes()
    return "" if b"\0" in content else content.decode(errors="replace")


def without(code: re.Pattern[str], text: str) -> str:
    """Removes code from Markdown, and keeps the line numbers."""
    return code.sub(lambda match: "\n" * match[0].count("\n"), text)


@functools.cache
def anchors(page: str) -> set[str]:
    """Returns the anchors of a page's headings, as GitHub derives them."""
    found: set[str] = set()
    for heading in HEADING.findall(without(CODE_BLOCK, read(page))):
        title = LINK.sub("", heading).lower()
        anchor = first = re.sub(r"[^\w -]", "", title).replace(" ", "-")
        repeats = 0
        while anchor in found:
            repeats += 1
            anchor = f"{first}-{repeats}"
        found.add(anchor)
    return found


def links(file: str) -> Iterator[tuple[int, str, str]]:
    """Yields the line of each link in a file, the path of its target from the root, and its anchor."""
    is_page = file.endswith(".md")
    text = without(CODE_SPAN, without(CODE_BLOCK, read(file))) if is_page else read(file)
    for match in (LINK if is_page else MENTION).finditer(text):
        target = match[1] or match[2]
        if ABSOLUTE_URL.match(target):
            continue
        path, _, anchor = target.partition("#")
        if is_page:
            path = posixpath.normpath(posixpath.join(posixpath.dirname(file), unquote(path))) if path else file
        yield text.count("\n", 0, match.start()) + 1, path, unquote(anchor)


def main() -> int:
    listing = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, check=True, capture_output=True, text=True).stdout
    files = [file for file in listing.split("\0") if (ROOT / file).is_file()]
    paths = {*files, *(str(folder) for file in files for folder in PurePosixPath(file).parents)}
    checked = 0
    broken = []
    for file in files:
        for line, path, anchor in links(file):
            checked += 1
            if path not in paths:
                broken.append(f"{file}:{line}: {path} does not exist, or is not tracked")
            elif anchor and path.endswith(".md") and anchor not in anchors(path):
                broken.append(f"{file}:{line}: {path} has no heading #{anchor}")
    print(*broken, f"{checked} links, {len(broken)} broken", sep="\n")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
