#!/usr/bin/env python3
"""Uses the dashboard's data as a person does, in a real browser without a window, at a cluster on this machine.

    scripts/ui.py                     all parts
    scripts/ui.py mend                only some, which are described below
    scripts/ui.py mend-tls            a part with the page loaded through TLS
    scripts/ui.py --quick             what the gate runs: journey, cluster and console-tls
    scripts/ui.py --sources           with the page's files as they are in the sources, not those in the program

mend makes conflicts through two nodes and resolves them on the page, with the mouse, the keyboard, and on a narrow screen.
live changes keys while the page shows them, and looks for the latencies from before it was opened.
hostile stores names and values that would be markup, scripts or unreadable, and looks whether any of it is more than text.
rights uses the page as users who may do little.
journey creates a key, edits it, makes a conflict, merges it and deletes it, with nothing but the page, and edits a key that expires.
edit changes strings, counters and expiries while other clients write, and lists keys.
collections pages, searches and edits every type of collection, while other clients change it.
unchanged edits values, and checks that their expiries, types, bytes and scores stay.
verdict pauses and kills the node that serves the page.
cluster makes requests fail and kills a zone, and reads the first screen.
console types Redis commands, and reads the list of the slowest ones.

The browser is Chromium: the path in CHROMIUM, or chromium or google-chrome on PATH. playwright-core, which drives it, comes from the
npm registry into target/ui. If the browser, node, npm or redis-cli is missing, the script says so and tries nothing. GRAMME names the
program to test: target/release/gramme if not set, or target/debug/gramme if that is missing.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
from unittest.mock import patch

from local import ROOT, Local, program

FROM = ROOT / "scripts/ui"
MADE = ROOT / "target/ui"
PAGE = ROOT / "crates/gramme-server/src/doors/http/admin/ui"
PARTS = ["mend", "live", "hostile", "rights", "journey", "edit", "collections", "unchanged", "verdict", "cluster", "console"]
ALL = [*PARTS, "unchanged-tls", "verdict-tls", "console-tls"]
QUICK = ["journey", "cluster", "console-tls"]


def browser():
    names = [os.environ.get("CHROMIUM"), "chromium", "google-chrome", "chromium-browser"]
    return next(filter(None, map(shutil.which, filter(None, names))), None)


def install():
    """Copies the programs to target/ui, and installs what they need beside them."""
    lock = MADE / "package-lock.json"
    is_installed = (MADE / "node_modules").is_dir() and lock.exists() and lock.read_bytes() == (FROM / "package-lock.json").read_bytes()
    shutil.copytree(FROM, MADE, dirs_exist_ok=True)
    if not is_installed:
        subprocess.run(["npm", "ci", "--loglevel=error", "--no-audit", "--no-fund"], cwd=MADE, check=True)


def tls_settings(directory: str) -> dict[str, str]:
    """Returns the variables that give all nodes one certificate. On this machine, they still serve clients without TLS too."""
    # This only writes files. A cluster on loopback would get no certificate, but every certificate is valid there.
    subprocess.run([program(), "cluster", "init", "node.invalid", "--n", "1", "--out", f"{directory}/tls"], check=True, capture_output=True)
    files = {"CERT": "node.pem", "KEY": "node.key", "CA": "ca.pem"}
    return {f"GRAMME_TLS__{name}": f"{directory}/tls/n1/{file}" for name, file in files.items()}


def run(part, chromium, sources):
    """Runs a part at a cluster of its own, and returns whether all was well."""
    part, _, tls = part.partition("-")
    with (
        tempfile.TemporaryDirectory() as directory,
        patch.dict(os.environ, tls_settings(directory) if tls else {}),
        Local(6 if part == "cluster" else 3) as cluster,
    ):
        environment = {**os.environ, "CHROMIUM": chromium, "GRAMME": cluster.gramme, "NODES": json.dumps(cluster.nodes), "SOURCES": sources}
        environment.update(CLUSTER_DIR=str(cluster.directory), REDIS_PORT=str(cluster.redis[0]), TLS=tls)
        file = next(FROM.glob(f"{part}.*mjs")).name
        return subprocess.run(["node", "--test", "--test-reporter=spec", file], cwd=MADE, env=environment).returncode == 0


def main():
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("parts", nargs="*", metavar="part", help=", ".join(PARTS))
    options.add_argument("--sources", action="store_true")
    options.add_argument("--quick", action="store_true")
    given = options.parse_args()
    unknown = {part.removesuffix("-tls") for part in given.parts} - set(PARTS)
    if unknown:
        options.error(f"there is no part {', '.join(sorted(unknown))}: name some of {', '.join(PARTS)}")
    chromium = browser()
    missing = ([] if chromium else ["Chromium"]) + [name for name in ["node", "npm", "redis-cli"] if not shutil.which(name)]
    if missing:
        print(f"skipped the dashboard's tests: {' and '.join(missing)} must be installed")
        return
    install()
    bad = [part for part in given.parts or (QUICK if given.quick else ALL) if not run(part, chromium, str(PAGE) if given.sources else "")]
    if bad:
        sys.exit(f"the dashboard does not do all it should: {', '.join(bad)}")


if __name__ == "__main__":
    main()
