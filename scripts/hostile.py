#!/usr/bin/env python3
"""Stores texts that would give orders to a terminal, forge lines of a log, or run in a spreadsheet, as keys, values and metadata. Then it
looks whether they stay text wherever Gramme writes them, and whether programs still get them as they are.

    scripts/hostile.py            all texts, with logs as text and as JSON
    scripts/hostile.py --quick    every fifth text, with logs as text

scripts/ui.py does the same for the dashboard. GRAMME names the program to test: target/release/gramme if not set, or target/debug/gramme
if that is missing.
"""

import argparse
import csv
import http.client
import json
import os
import pty
import re
import socket
import subprocess
import sys
import time
import tty
from urllib.parse import quote

from local import Local

# Each order has a form of seven bits, and one of eight.
ORDERS = ["[2J", "[H", "[1A", "[2K", "[8m", "[31m", "[?1049h", "[?25l", "[6n", "[21t", "[201~", "[999999999b", "]0;title\a", "]52;c;cGVu\a",
          "]8;;file:///x\a", "P$qm", "_x", "^x", "M", "E"]
SIGNS = "\0\x03\x04\x05\a\b\v\f\r\x0e\x13\x1a\x7f\x85\u2028\u2029\u202a\u202b\u202d\u202e\u2066\u2067\u2068"
TERMINAL = [form for order in ORDERS for form in ("\x1b" + order, chr(ord(order[0]) + 64) + order[1:])] + [f"a{sign}b" for sign in SIGNS]
LOG = [f"x{end}FORGED audit: admin command" for end in ("\n", "\r\n", '"\n', '"}\n', "\\\n")]
LOG += ["%s%n{}", "$(x) `x`; x", '","level":"ERROR']
FORMULAS = [before + sign + rest for before in ("", " ", '"') for sign in "=+-@" for rest in ("1+1", "SUM(A1:A9)", "x|'y'!A0", "B2")]
OBEYED = re.compile("[\0-\b\v\f\x0e-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\udc80-\udcff]|\r(?!\n)")


class Trial:
    def __init__(self, cluster):
        self.cluster = cluster
        self.wrong = []

    def look(self, place, written):
        text = written.decode(errors="surrogateescape")
        if found := OBEYED.search(text):
            self.wrong.append(f"{place} has {ascii(text[max(0, found.start() - 60):found.end() + 20])}")

    def send(self, method, path, body="", headers=()):
        """Sends a request, again while the cluster is too busy. Returns the status."""
        headers = {"Idempotency-Key": os.urandom(16).hex(), **dict(headers)}
        for _ in range(100):
            line = http.client.HTTPConnection(self.cluster.nodes[0].removeprefix("http://"), timeout=60)
            line.request(method, path, body.encode(), headers)
            status = line.getresponse().status
            line.close()
            if status != 503:
                break
            time.sleep(0.1)
        return status

    def put(self, bucket, key, value, headers=()):
        status = self.send("PUT", f"/v1/kv/{bucket}?key={quote(key, safe='')}", value, {"Gramme-Consistency": "timeout=20s", **dict(headers)})
        if status != 204:
            self.wrong.append(f"a put of {ascii(key)} has the status {status}")

    def terminal(self, *words):
        """Runs a command with a terminal as stdout. Its stderr is a file, so that it draws no bars."""
        ours, theirs = pty.openpty()
        tty.setraw(theirs)
        remarks, shown = self.cluster.directory / "remarks", b""
        with remarks.open("wb") as stderr, open(ours, "rb", buffering=0) as screen:
            environment = {**os.environ, "GRAMME_NODE": self.cluster.nodes[0]}
            command = subprocess.Popen([self.cluster.gramme, *words], cwd=self.cluster.directory, env=environment, stdout=theirs, stderr=stderr)
            os.close(theirs)
            try:
                while part := screen.read(1 << 16):
                    shown += part
            except OSError:
                pass  # the command has closed the terminal
            if command.wait() not in (0, 1, 3, 4):
                self.wrong.append(f"gramme {ascii(words)} ends with {command.returncode}: {remarks.read_bytes()}")
        self.look(f"gramme {ascii(words)}", shown + remarks.read_bytes())

    def terminals(self, texts):
        for text in texts:
            sendable = re.sub("[\0-\x1f\x7f]", "", text).encode()
            headers = {"Gramme-Meta-Note": sendable}
            self.put("one", text, text, headers)
            self.put("two", text, text, headers)
            self.put("two", text, text + "2", headers)
            self.put("columns", text, json.dumps({text: text}, ensure_ascii=False))
            for words in (["get", "one"], ["get", "two"], ["get", "two", "--json"], ["get", "none", "--explain"], ["ring", "two"], ["del", "none"]):
                self.terminal(*words, "--percent", "--", quote(text, safe=""))
            (self.cluster.directory / "odd.tsv").write_text(f"{text}\tb\n{text}\n", encoding="utf-8")
            self.terminal("import", "odd.tsv", "--bucket", "odd", "--key", "id")
        for bucket in ("one", "two", "columns"):
            for words in (["ls"], ["ls", "--json"], ["export", "--json"], *(["export", "--format", it] for it in ("csv", "tsv", "jsonl"))):
                self.terminal(*words, bucket)
        self.terminal("status", "--load")
        self.terminal("doctor")

    def exports(self, texts):
        def rows(bucket):
            lines = self.cluster.order("export", bucket, "--format", "jsonl").rstrip("\n").split("\n")
            return sorted(map(json.loads, lines), key=lambda row: row["id"])

        for form, separator, unfit in (("csv", ",", "\0"), ("tsv", "\t", "\0\r\n")):
            stored = [{"id": f"{at:03}", "=1+2": text} for at, text in enumerate(texts) if not set(text) & set(unfit)]
            for row in stored:
                self.put(form, row["id"], json.dumps(row))
            self.cluster.order("export", form, "--format", form, "--out", f"rows.{form}")
            with (self.cluster.directory / f"rows.{form}").open(encoding="utf-8", newline="") as file:
                cells = [cell for row in csv.reader(file, delimiter=separator) for cell in row]
            self.wrong += [f"{form} has the formula {ascii(cell[:60])}" for cell in cells if cell.strip().startswith(tuple("=+-@"))]
            self.cluster.order("import", f"rows.{form}", "--bucket", f"from-{form}", "--key", "id")
            if rows(f"from-{form}") != stored:
                self.wrong.append(f"the rows do not come back from {form} as they were")

    def logs(self, texts):
        """Has the nodes log the texts, as parts of orders and of logins that fail."""
        for text in texts:
            self.send("PUT", "/v1/buckets/odd", text)
            self.send("POST", "/v1/cluster/staged", json.dumps({"change": "leave", "node": text}, ensure_ascii=False))
            for command in (["AUTH", text, text], ["ACL", "SETUSER", text, f"~{text}"], ["ACL", "DELUSER", text], [text, text]):
                with socket.create_connection(("127.0.0.1", self.cluster.redis[0]), timeout=60) as line:
                    line.sendall(b"*%d\r\n" % len(command) + b"".join(b"$%d\r\n%s\r\n" % (len(it), it) for it in map(str.encode, command)))
                    line.recv(1)
        log = b"".join(file.read_bytes() for file in self.cluster.directory.glob("gramme-dev/*/log"))
        self.look("the log", log)
        if b"\nFORGED" in log or b"FORGED" not in log:
            self.wrong.append("the log has a forged line, or none of the texts")


def main():
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--quick", action="store_true")
    is_quick = options.parse_args().quick
    texts, wrong = (TERMINAL + LOG + FORMULAS)[:: 5 if is_quick else 1], []
    for form in ["text"] if is_quick else ["text", "json"]:
        os.environ.update(GRAMME_LOG__FORMAT=form, GRAMME_LOG__LEVEL="debug")
        with Local() as cluster:
            trial = Trial(cluster)
            for part in (trial.terminals, trial.exports, trial.logs):
                before = len(trial.wrong)
                part(texts)
                print(f"{len(texts)} texts, {part.__name__}, logs as {form}: {len(trial.wrong) - before} faults", flush=True)
            wrong += trial.wrong
    if wrong:
        sys.exit("\n".join(wrong[:20]))


if __name__ == "__main__":
    main()
