#!/usr/bin/env python3
"""Builds the manual with mdBook, into target/manual/book. Open index.html there.

The chapters are those of the README's table of pages, in its order. The exit code is 1 if that table omits a page under docs/,
or if a link is broken in the book.
"""

import re
import shutil
import subprocess
import sys
from html import unescape
from pathlib import Path
from urllib.parse import unquote

from links import ABSOLUTE_URL, ROOT, links, read

OUT = ROOT / "target/manual"
FORMATS = "docs/format/README.md"
SETTINGS = """\
[book]
title = "Gramme"

[build]
# One of them renames README.md to index.html, but not the links to it.
use-default-preprocessors = false

[output.html]
no-section-label = true
smart-punctuation = false
print.enable = false
"""


def pages_in(markdown: str, folder: str = "") -> list[str]:
    return [folder + page for page in re.findall(r"\]\(([\w/-]+\.md)\)", markdown)]


def chapters() -> dict[str, list[str]]:
    """Returns the pages of each part of the book."""
    table = read("README.md").partition("## Documentation")[2]
    parts = {part: pages_in(cell) for part, cell in re.findall(r"^\| (\w+) \|(.*)$", table, re.MULTILINE)}
    parts["Formats"] = [FORMATS, *dict.fromkeys(pages_in(read(FORMATS), "docs/format/"))]
    parts["Internals"].remove(FORMATS)
    return parts


def summary(parts: dict[str, list[str]]) -> str:
    lines = ["[Gramme](README.md)"]
    for part, pages in parts.items():
        lines += ["", f"# {part}", ""]
        lines += [f"- [{read(page).splitlines()[0].removeprefix('# ')}]({page})" for page in pages]
    return "\n".join(lines) + "\n"


def copy_sources(pages: list[str]) -> None:
    """Copies the pages, and the files to which they link. Of those, Markdown files stay plain text."""
    linked = {path for page in pages for _, path, _ in links(page) if (ROOT / path).is_file()}
    for file in linked.union(pages):
        target = OUT / "src" / file
        target.parent.mkdir(parents=True, exist_ok=True)
        if file in pages:
            target.write_text(re.sub(r"\]\(([^)]*(?:cases|scripts)/[^)]*)\.md\)", r"](\1.txt)", read(file)))
        else:
            shutil.copy(ROOT / file, target.with_suffix(".txt") if target.suffix == ".md" else target)


def broken_links(page: Path) -> list[str]:
    broken = []
    content = page.read_text().partition("<main>")[2].partition("</main>")[0]
    for link in map(unescape, re.findall(r' (?:href|src)="([^"]+)"', content)):
        path, _, anchor = unquote(link).partition("#")
        target = page.parent / path if path else page
        if not ABSOLUTE_URL.match(link) and (not target.is_file() or anchor and f'id="{anchor}"' not in target.read_text()):
            broken.append(f"{page.relative_to(ROOT)}: {link} is broken")
    return broken


def main() -> int:
    if not shutil.which("mdbook"):
        print("mdbook is missing: install it with `cargo install mdbook`", file=sys.stderr)
        return 1
    parts = chapters()
    pages = ["README.md", *(page for part in parts.values() for page in part)]
    shutil.rmtree(OUT, ignore_errors=True)
    copy_sources(pages)
    (OUT / "src/SUMMARY.md").write_text(summary(parts))
    (OUT / "book.toml").write_text(SETTINGS)
    subprocess.run(["mdbook", "build", OUT], check=True)
    unlisted = {str(page.relative_to(ROOT)) for page in ROOT.glob("docs/**/*.md")}.difference(pages)
    faults = [f"{page} is not in the README's table of pages" for page in sorted(unlisted)]
    faults += [fault for page in pages for fault in broken_links(OUT / "book" / Path(page).with_suffix(".html"))]
    print(*faults, f"{len(pages)} pages in {OUT.relative_to(ROOT)}/book", sep="\n")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
