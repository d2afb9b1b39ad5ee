"""Runs the cases that hold the clients of all languages equal, each with both kinds of clients."""

import asyncio
import itertools
import json
import pathlib
import sys
import unittest

HERE = pathlib.Path(__file__).resolve().parent
CASES = HERE.parent.parent / "cases"
sys.path[:0] = [str(HERE.parent), str(CASES)]

import gramme  # noqa: E402
from nodes import BUCKET, Nodes  # noqa: E402


def union(a, b):
    return sorted({*a, *b})


class Caller:
    """Makes the calls of a case. `wait` gets what a call returns, which with asyncio is a promise."""

    def __init__(self, test, case, urls, connect, wait):
        self.test, self.wait, self.urls = test, wait, urls
        options = case.get("client", {})
        self.merge = union if case.get("merge") else None
        self.client = self.db = connect(
            [urls[name] for name in options.get("nodes", urls)],
            token=options.get("token"),
            timeout=options["timeout_ms"] / 1000 if "timeout_ms" in options else None,
            direct="ring" in case,
        )
        if case.get("session"):
            self.client = self.db.session()
        self.error = None

    @property
    def bucket(self):
        bucket = self.client.bucket(BUCKET, self.merge)
        if isinstance(bucket, gramme.AsyncBucket):
            bucket._bucket._caller = self  # a case is one caller, although `awaited` makes a task for each call
        return bucket

    def make(self, call):
        runs = []
        known = {"call", "key", "returns", "fails", "runs"}
        arguments = {name: value for name, value in call.items() if name not in known}
        if call["call"] == "update":
            add = arguments.pop("add")
            arguments["change"] = lambda value: runs.append(value) or (add and union(value or [], [add]))
        if call["call"] == "follow":
            arguments["count"] = len(call["returns"])
        try:
            returned = getattr(self, call["call"])(*([call["key"]] if "key" in call else []), **arguments)
        except gramme.Error as error:
            self.error = error
            self.test.assertIn("fails", call, f"{call} failed: {error}")
            self.compare(call["fails"], error)
        else:
            self.test.assertNotIn("fails", call, f"{call} returned {returned!r}")
            self.test.assertEqual(returned, call.get("returns"), call)
        if call["call"] == "update":
            self.test.assertEqual(len(runs), call.get("runs", 1), "how often the change ran")

    def compare(self, fails, error):
        for name in ("kind", "outcome", "status"):
            self.test.assertEqual(getattr(error, name), fails.get(name, getattr(error, name)), f"{name} of {error}")
        for words in fails.get("says", []):
            self.test.assertIn(self.urls[words[1:]] if words[0] == "$" else words, str(error))
        if "versions" in fails:
            self.test.assertEqual([version.value for version in error.versions], fails["versions"])

    def get(self, key):
        return self.wait(self.bucket.get(key))

    def put(self, key, value=None, letters=0, **options):
        return self.wait(self.bucket.put(key, value or letters * "x", **options))

    def replace(self, key, value):
        return self.wait(self.bucket.replace(key, value))

    def put_many(self, key, value):
        return self.wait(self.bucket.put_many({key: value}))

    def replace_many(self, key, value):
        return self.wait(self.bucket.replace_many({key: value}))

    def get_many(self, key):
        return self.wait(self.bucket.get_many([key]))[0]

    def get_ttl(self, key):
        return self.wait(self.bucket.get_ttl(key))

    def update(self, key, change):
        return self.wait(self.bucket.update(key, change))

    def add(self, key, by, name=""):
        return self.wait(self.bucket.add(key, by, name=name))

    def delete(self, key):
        return self.wait(self.bucket.delete(key))

    def put_if_absent(self, key, value, **options):
        return self.wait(self.bucket.put_if_absent(key, value, **options))

    def compare_and_set(self, key, expected, value):
        return self.wait(self.bucket.compare_and_set(key, expected, value))

    def delete_if(self, key, expected):
        return self.wait(self.bucket.delete_if(key, expected))

    def items(self):
        return [list(item) for item in self.wait(self.bucket.items(), -1)]

    def follow(self, key, count):
        return self.wait(self.bucket.follow(key, every=0), count)

    def again(self):
        return self.wait(self.error.again())

    def resolve(self, value):
        return self.wait(self.error.resolve(value))

    def resume(self):
        self.client = self.db.session(self.client.token)

    def learn(self):
        self.db._exchange.learn()


def at_once(returned, count=None):
    """What the calls of `connect` return; of an iterator the first `count`, or all if it is negative."""
    return returned if count is None else list(itertools.islice(returned, count if count >= 0 else None))


def awaited(returned, count=None):
    """What the calls of `connect_async` return."""

    async def take():
        if count is None:
            return await returned
        taken = []
        async for one in returned:
            taken.append(one)
            if len(taken) == count:
                break
        return taken

    return asyncio.run(take())


class Cases(unittest.TestCase):
    pass


def add(file, kind, connect, wait):
    case = json.loads(file.read_text())

    def test(self):
        nodes = Nodes(case)
        caller = Caller(self, case, nodes.urls, connect, wait)
        try:
            for call in case["calls"]:
                caller.make(call)
        finally:
            caller.db._exchange.close()
            differences = nodes.stop()
        self.assertEqual(differences, [])

    test.__doc__ = case["what"]
    setattr(Cases, f"test_{file.stem.replace('-', '_')}_{kind}", test)


for file in sorted(CASES.glob("*.json")):
    add(file, "sync", gramme.connect, at_once)
    add(file, "async", gramme.connect_async, awaited)

if __name__ == "__main__":
    unittest.main()
