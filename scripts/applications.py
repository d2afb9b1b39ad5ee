#!/usr/bin/env python3
"""Runs the example applications as docs/applications.md tells it, on a cluster of `gramme dev`, and compares what they print.
Also runs the programs in docs/clients.md.

    scripts/applications.py            fails if a program or its output differs from the page
    scripts/applications.py --write    writes both into the page

A block below a link to a file in examples/ is that file. A block of console lines is a shell: the lines with $ are typed, and the
others are what comes back. Ports and times differ with each run, so they do not count. Without Node.js, the programs in JavaScript do not run,
and without Go, those in Go.

GRAMME names the program to test: target/release/gramme if not set, or target/debug/gramme if that is missing.
"""

import difflib
import os
import re
import shutil
import subprocess
import sys
import urllib.request

from local import ROOT, Local

PAGE = ROOT / "docs/applications.md"
FILE = re.compile(r"(\]\(\.\./(examples/[^)]+)\)[^\n]*\n+```\w+\n)(.*?)(?=^```$)", re.DOTALL | re.MULTILINE)
PROGRAM = re.compile(r"^```(python|js)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
CONSOLE = re.compile(r"(```console\n)(.*?)(?=^```$)", re.DOTALL | re.MULTILINE)


def shell(cluster, command):
    """Runs a command that finds the cluster."""
    environment = {
        **os.environ,
        "GRAMME_NODE": ",".join(cluster.nodes),
        "PATH": f"{os.path.dirname(cluster.gramme)}:{os.environ['PATH']}",
        "PYTHONDONTWRITEBYTECODE": "1",
    }
    where = {"cwd": cluster.directory, "env": environment}
    return subprocess.run(command, shell=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **where)


def typed(cluster, session):
    """Types the commands of a session, and returns it with what they print now."""
    lines = []
    for command, before in re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", session, re.MULTILINE):
        lines += [f"$ {command}\n", before if is_missing(command) else shell(cluster, command).stdout]
    ports = {node.rpartition(":")[2]: str(7400 + 10 * at) for at, node in enumerate(cluster.nodes)}
    text = re.sub("|".join(ports), lambda port: ports[port[0]], "".join(lines))
    # An error lists the nodes in the order in which the client has tried them, and that differs with each cluster.
    return re.sub(r"http://[\d.:]+\d(, http://[\d.:]+\d)+", lambda nodes: ", ".join(sorted(nodes[0].split(", "))), text)


def is_missing(command):
    """Returns whether a command needs a language that this machine lacks."""
    for tool, language in [("node", "JavaScript"), ("go", "Go")]:
        if re.search(rf"(^|&& ){tool} ", f"{command} ") and not shutil.which(tool):
            print(f"{tool} is missing, so a program in {language} did not run")
            return True
    return False


def fetch(cluster, client, place):
    """Gets a client from a node, and puts it beside the programs."""
    urllib.request.urlretrieve(f"{cluster.nodes[0]}/ui/{client}", place / client)


def without_times(text):
    return re.sub(r"\d+\.\d+ ms", "_ ms", text)


def main():
    page = PAGE.read_text()
    now = FILE.sub(lambda found: found[1] + (ROOT / found[2]).read_text(), page)
    with Local() as cluster:
        for folder in ["examples", "clients/go"]:
            shutil.copytree(ROOT / folder, cluster.directory / folder)
        for client, examples in [("gramme.py", "python"), ("gramme.mjs", "js")]:
            for place in [cluster.directory, cluster.directory / "examples" / examples]:
                fetch(cluster, client, place)
        for language, program in PROGRAM.findall((ROOT / "docs/clients.md").read_text()):
            command, file = {"python": ("python3", "cart.py"), "js": ("node", "cart.mjs")}[language]
            if is_missing(command):
                continue
            (cluster.directory / file).write_text(program)
            done = shell(cluster, f"{command} {file}")
            if done.returncode or not re.search(r"'pen'\s*}", done.stdout):
                sys.exit(f"the program for {command} in docs/clients.md does not print a cart with a pen:\n{done.stdout}")
        now = CONSOLE.sub(lambda found: found[1] + typed(cluster, found[2]), now)
    if "--write" in sys.argv[1:]:
        PAGE.write_text(now)
    elif without_times(now) != without_times(page):
        told = difflib.unified_diff(without_times(page).splitlines(), without_times(now).splitlines(), "the page", "now", lineterm="")
        sys.exit("\n".join([*told, f"{PAGE.relative_to(ROOT)} differs: correct it, or type {sys.argv[0]} --write"]))


if __name__ == "__main__":
    main()
