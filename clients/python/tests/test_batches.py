"""Calls for several keys, TTLs, and the small conveniences of Python."""

import asyncio
import datetime
import pathlib
import sys
import unittest

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent), str(HERE.parent.parent / "cases")]

import gramme
from nodes import Nodes

FOUND = {"body": "7", "headers": {"Gramme-Context": "seen", "Gramme-Expires": "2999-01-01T00:00:00.000Z"}}
WRITTEN = {"status": 204, "headers": {"Gramme-Context": "seen"}}
MISSING = {"status": 404}


class Batches(unittest.TestCase):
    def url(self, *responses):
        self.nodes = Nodes({"settings": {"mode": "lww"}, "nodes": {"a": responses}})
        self.addCleanup(self.nodes.stop)
        return self.nodes.urls["a"]

    def test_several_keys_and_their_ttls(self):
        with gramme.connect(self.url(WRITTEN, WRITTEN, *[FOUND] * 4, MISSING, MISSING), direct=False) as db:
            bucket = db.bucket("b")
            bucket.put_many({"ann": 7, "bob": 7}, ttl=datetime.timedelta(milliseconds=1500))
            self.assertEqual([seen["headers"]["Gramme-TTL"] for seen in self.nodes.seen["a"]], ["2", "2"])
            self.assertEqual(bucket.get_many(["ann", "bob"]), [7, 7])
            self.assertGreater(bucket.get_ttl("ann"), 3600)
            self.assertEqual(["ann" in bucket, "eve" in bucket, bucket.get_ttl("eve")], [True, False, None])

    def test_an_update_awaits_its_function(self):
        async def double(number):
            return 2 * number

        async def update():
            async with gramme.connect_async(self.url(FOUND, WRITTEN), direct=False) as db:
                return await db.bucket("b").update("ann", double)

        self.assertEqual(asyncio.run(update()), 14)
