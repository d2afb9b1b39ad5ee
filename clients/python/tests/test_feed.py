"""The change feed continues from its last cursors."""

import json
import pathlib
import sys
import unittest

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent), str(HERE.parent.parent / "cases")]

import gramme
from nodes import Nodes


def lines(*events):
    return {"body": "".join(json.dumps(event) + "\n" for event in events)}


class Feed(unittest.TestCase):
    def bucket(self, *responses):
        self.nodes = Nodes({"nodes": {"a": responses}})
        self.addCleanup(self.nodes.stop)
        db = gramme.connect(self.nodes.urls["a"], direct=False)
        self.addCleanup(db.close)
        return db.bucket("b")

    def test_a_feed_that_breaks_off_continues_without_the_cursor_of_a_partition_that_was_reset(self):
        first = lines({"type": "cursor", "partition": 1, "cursor": "new"}, {"type": "reset", "partition": 2})
        second = lines({"type": "delete", "partition": 1, "key_base64": "YW5u"}, {"type": "end"})
        events = list(self.bucket(first, second).changes({1: "old", 2: "old"}, from_now=True))
        self.assertEqual([event.get("key", event["type"]) for event in events], ["cursor", "reset", "ann"])
        request = json.loads(self.nodes.seen["a"][1]["body"])
        self.assertEqual((request["cursors"], request["from"]), ({"1": "new"}, "start"))

    def test_an_event_gives_the_value_that_get_would(self):
        bucket = self.bucket()
        events = [{"key": "ann", "values": values} for values in ([{"text": "8"}], [{"elements": {"pen": "1"}}], [])]
        self.assertEqual([bucket.value_in(event) for event in events], [8, {"pen": "1"}, None])
        with self.assertRaises(gramme.Conflict):
            bucket.value_in({"key": "ann", "values": [{"text": "8"}, {"text": "9"}]})

    def test_a_feed_that_never_advances_fails(self):
        with self.assertRaisesRegex(gramme.Error, "the feed cannot continue"):
            list(self.bucket(*[lines({"type": "status"})] * 9).changes())
