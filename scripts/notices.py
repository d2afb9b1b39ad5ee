#!/usr/bin/env python3
"""Prints the licenses of the program and of all that is in it, for the files of a release.

    scripts/notices.py > NOTICES
"""

import json
import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
NOTICE = re.compile(r"(licen[sc]e|copying|copyright|notice)(?!.*\.(rs|c|h|py|js|html)$)", re.IGNORECASE)
# The libraries that the linker may add, with the Debian packages that have their notices.
C_LIBRARIES = {"musl, if the program was linked with it": "musl", "the GNU C library, if the program was linked with it": "libc6"}


def output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True).stdout


def texts_in(crate: Path) -> list[str]:
    """Also finds the licenses of the C code that a crate brings along. Lua has its license at the end of its header."""
    texts = [file.read_text(errors="replace") for file in sorted(crate.rglob("*")) if file.is_file() and NOTICE.match(file.name)]
    headers = (header.read_text() for header in sorted(crate.rglob("lua.h")))
    return [text.strip() for text in (*texts, *(header[header.rindex("/*****") :] for header in headers))]


def notices() -> dict[str, list[str]]:
    """Returns each text, with the parts of the program that it belongs to."""
    host = output("rustc", "--print", "host-tuple").strip()
    # Build dependencies count, since some consist of C code that is linked in.
    used = output("cargo", "tree", "--locked", "--package", "gramme", "--edges", "normal,build", "--prefix", "none", "--format", "{p}")
    names = {" ".join(line.split()[:2]) for line in used.splitlines()}
    packages = json.loads(output("cargo", "metadata", "--locked", "--format-version", "1", "--filter-platform", host))["packages"]
    parts: dict[str, list[str]] = {}
    for package in packages:
        if package["source"] and (name := f"{package['name']} v{package['version']}") in names:
            origin = ", ".join(package["authors"]) or package["repository"]
            without_file = f"By {origin}, under {package['license']}. The crate has no copy of that text; other crates here have."
            for text in dict.fromkeys(texts_in(Path(package["manifest_path"]).parent)) or [without_file]:
                parts.setdefault(text, []).append(f"{name} ({package['license']})")
    parts["Copyright (c) The Rust Project Contributors, under MIT OR Apache-2.0."] = ["the Rust standard library"]
    for library, package in C_LIBRARIES.items():
        if (file := Path(f"/usr/share/doc/{package}/copyright")).exists():
            parts[file.read_text().strip()] = [library]
    return parts


def main() -> None:
    print(f"Gramme is under this license. The licenses of what the program contains follow it.\n\n{(ROOT / 'LICENSE').read_text()}")
    for text, parts in notices().items():
        print(80 * "=", *parts, "", text, "", sep="\n")


if __name__ == "__main__":
    main()
