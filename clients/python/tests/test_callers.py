"""What a put replaces if threads or tasks share a client."""

import asyncio
import concurrent.futures
import pathlib
import sys
import unittest
from unittest import mock

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent), str(HERE.parent.parent / "cases")]

import gramme
from nodes import Nodes


def read(context):
    return {"context": context, "value": 1}


def written(context):
    return {"status": 204, "context": context}


class Callers(unittest.TestCase):
    def connect(self, *responses, connect=gramme.connect):
        self.nodes = Nodes({"nodes": {"a": responses}})
        self.addCleanup(self.nodes.stop)
        db = connect(self.nodes.urls["a"], direct=False)
        self.addCleanup(db._exchange.close)
        return db.bucket("b")

    def sent(self):
        return [seen["headers"]["Gramme-Context"] for seen in self.nodes.seen["a"] if seen["method"] == "PUT"]

    def test_a_thread_replaces_its_own_read_and_threads_without_one_replace_each_others_puts(self):
        bucket = self.connect(read("mine"), read("theirs"), *map(written, "abcd"))

        def on_a_thread(call):
            with concurrent.futures.ThreadPoolExecutor() as threads:
                threads.submit(call).result()

        bucket.get("k")
        on_a_thread(lambda: (bucket.get("k"), bucket.put("k", 2)))
        on_a_thread(lambda: bucket.put("k", 3))
        on_a_thread(lambda: bucket.put("k", 4))
        bucket.put("k", 5)
        self.assertEqual(self.sent(), ["theirs", None, "b", "mine"])

    def test_a_task_replaces_its_own_read_also_if_that_was_gathered(self):
        bucket = self.connect(read("mine"), read("theirs"), written("a"), connect=gramme.connect_async)

        async def other():
            async for _ in bucket.follow("k"):
                return await bucket.put("k", 2)

        async def main():
            await asyncio.gather(bucket.get("k"))
            await asyncio.create_task(other())
            await bucket.put("k", 3)

        asyncio.run(main())
        self.assertEqual(self.sent(), ["theirs", "mine"])

    def test_a_read_that_is_forgotten_is_not_replaced(self):
        bucket = self.connect(*map(read, "abc"), written("d"))
        with mock.patch.object(gramme, "_KNOWN_KEYS", 1):
            bucket.get_many("a")
            bucket.get_many("bc")
            bucket.put("a", 2)
        self.assertEqual(self.sent(), [None])
