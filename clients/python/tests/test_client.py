"""What the cases cannot say, since it is about Python: processes, threads, types and mistakes of a program."""

import asyncio
import json
import multiprocessing
import os
import pathlib
import pickle
import re
import select
import sys
import threading
import time
import unittest
from unittest import mock

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent), str(HERE.parent.parent / "cases")]

import gramme  # noqa: E402
from nodes import Nodes  # noqa: E402

ONE = {"status": 200, "context": "read", "value": {"pen": 1}}
STORED = {"status": 204, "context": "written"}


def merge(a, b):
    return a | b


class Serving(unittest.TestCase):
    """Tests that need a node."""

    def bucket(self, *script, merge=merge, **options):
        nodes = Nodes({"nodes": {"a": script or [ONE]}})
        self.addCleanup(nodes.stop)
        self.seen = nodes.seen["a"]
        db = gramme.connect(nodes.urls["a"], direct=False)
        self.addCleanup(db.close)
        return db.bucket("b", merge, **options)

    def test_a_change_that_alters_the_value_and_returns_nothing_is_a_mistake_and_not_a_lost_update(self):
        carts = self.bucket()
        with self.assertRaisesRegex(gramme.Error, "b/ann altered the value and returned None.*return the new value"):
            carts.update("ann", lambda cart: cart.update(ink=1))
        self.assertEqual([request["method"] for request in self.seen], ["GET"])

    def test_an_error_of_the_program_comes_out_as_it_is_and_nothing_is_written(self):
        two = {"status": 409, "context": "both", "values": [{"pen": 1}, {"ink": 1}]}
        carts = self.bucket(two, merge=lambda a, b: a["cup"])
        with self.assertRaises(KeyError) as raised:
            carts.update("ann", dict)
        if sys.version_info >= (3, 11):
            self.assertIn("b/ann", raised.exception.__notes__[0])
        self.assertEqual(len(self.seen), 1)

    def test_a_merge_function_that_returns_nothing_is_a_mistake(self):
        two = {"status": 409, "context": "both", "values": [{"pen": 1}, {"ink": 1}]}
        with self.assertRaisesRegex(gramme.Error, "merge function returned None for b/ann"):
            self.bucket(two, merge=dict.update).get("ann")

    def test_values_that_cannot_be_stored_are_refused_with_their_place_before_anything_is_sent(self):
        carts, images = self.bucket(STORED), self.bucket(STORED, merge=None, codec="bytes")
        for bucket, value, words in [
            (carts, None, "use delete"),
            (carts, {"a": {1}}, "set is not JSON"),
            (carts, float("nan"), "JSON"),
            (carts, "\ud800", "JSON"),
            (images, "text", "give bytes"),
        ]:
            with self.assertRaisesRegex(gramme.Error, "b/ann.*" + words):
                bucket.put("ann", value)
        self.assertEqual(self.seen, [])

    def test_an_update_returns_what_a_read_would(self):
        carts = self.bucket(ONE, STORED)
        self.assertEqual(carts.update("ann", lambda cart: {7: ("pen", "ink")}), {"7": ["pen", "ink"]})

    def test_a_value_is_there_also_if_a_proxy_has_dropped_its_etag(self):
        self.assertEqual(self.bucket({**ONE, "headers": {"ETag": None}}).get("ann"), {"pen": 1})

    def test_bytes_and_keys_that_are_no_text_come_back_as_they_were(self):
        line = '{"key_base64": "/wA=", "siblings": 1, "context": "c", "values": [{"base64": "/wA="}]}\n'
        images = self.bucket({"body": line}, {"context": "c", "body": "x"}, merge=None, codec="bytes")
        ((key, value),) = images
        self.assertEqual((os.fsencode(key), value), (b"\xff\0", b"\xff\0"))
        self.assertEqual(images.get(key), b"x")
        self.assertEqual(self.seen[1]["path"], "/v1/kv/b/%FF%00")

    def test_a_conflict_ends_a_list_after_the_keys_before_it_and_says_where_to_go_on(self):
        def line(key, *values):
            return json.dumps({"key": key, "context": "c", "values": [{"text": json.dumps(value)} for value in values]}) + "\n"

        nodes = Nodes({"nodes": {"a": [{"body": line("ann", 1) + line("bob", 1, 2) + line("eve", 3)}, {"body": line("eve", 3)}]}})
        self.addCleanup(nodes.stop)

        async def go_through():
            seen = []
            async with gramme.connect_async(nodes.urls["a"], direct=False) as db:
                bucket = db.bucket("b")
                try:
                    async for item in bucket:
                        seen.append(item)
                except gramme.Conflict as conflict:
                    async for item in bucket.items(after=conflict.key):
                        seen.append(item)
            return seen

        self.assertEqual(asyncio.run(go_through()), [("ann", 1), ("eve", 3)])
        self.assertEqual(nodes.seen["a"][1]["path"], "/v1/kv/b?values=1&after=bob")

    def test_an_error_goes_to_another_process_and_cannot_repeat_its_call_there(self):
        two = {"status": 409, "context": "both", "values": ["pen", "ink"]}
        with self.assertRaises(gramme.Conflict) as raised:
            self.bucket(two, merge=None).get("ann")
        there = pickle.loads(pickle.dumps(raised.exception))
        self.assertEqual((str(there), there.key, there.kind), (str(raised.exception), "ann", "refused"))
        self.assertEqual([version.value for version in there.versions], ["pen", "ink"])
        with self.assertRaises(gramme.Conflict):
            there.resolve("pen")

    @unittest.skipUnless(hasattr(os, "fork"), "this system has no fork")
    def test_after_a_fork_each_process_has_connections_of_its_own(self):
        carts = self.bucket()
        carts.get("ann")
        before = carts._exchange._nodes

        def child(pipe):
            pipe.send((carts.get("ann"), carts._exchange._nodes is not before))

        here, there = multiprocessing.Pipe()
        process = multiprocessing.get_context("fork").Process(target=child, args=(there,))
        process.start()
        self.assertEqual(here.recv(), ({"pen": 1}, True))
        process.join()
        self.assertEqual(carts.get("ann"), {"pen": 1})
        self.assertIs(carts._exchange._nodes, before)

    def test_a_connection_that_the_node_has_closed_meanwhile_costs_no_attempt(self):
        carts = self.bucket({**ONE, "closes": True}, ONE)
        carts.get("ann")
        ((_, line),) = next(iter(carts._exchange._nodes.values())).idle
        select.select([line.sock], [], [])
        with mock.patch.object(gramme, "_ATTEMPTS_MAX", 1):
            self.assertEqual(carts.get("ann"), {"pen": 1})

    def test_a_home_that_was_slow_once_is_asked_again_later(self):
        slow, fast = gramme._Node("http://a:1", None), gramme._Node("http://b:1", None)
        slow.answered(0.1)
        fast.answered(0.001)
        self.assertGreater(slow.load(), fast.load())
        slow.heard -= 20
        self.assertLess(slow.load(), fast.load())

    def test_connections_that_nobody_needs_are_closed(self):
        node = gramme._Node("http://a:1", None)
        old, new = mock.Mock(), mock.Mock()
        node.idle.append((time.monotonic() - 60, old))
        node.keep(new)
        self.assertEqual([line for _, line in node.idle], [new])
        old.close.assert_called_once()

    def test_threads_share_a_client_and_no_answer_goes_to_another_thread(self):
        nodes = Nodes({"nodes": {"a": [ONE]}})
        self.addCleanup(nodes.stop)
        with gramme.connect(nodes.urls["a"], direct=False) as db:
            wrong = []

            def read(name):
                bucket = db.bucket(name)
                wrong.extend(1 for _ in range(50) if bucket.get("k") != {"pen": 1})

            threads = [threading.Thread(target=read, args=(f"b{at}",)) for at in range(8)]
            [thread.start() for thread in threads]
            [thread.join() for thread in threads]
            self.assertEqual((wrong, len(nodes.seen["a"])), ([], 400))
            self.assertFalse(any(node.attempts for node in db._exchange._nodes.values()))


class Alone(unittest.TestCase):
    """Tests that need no node."""

    def test_addresses_are_taken_as_people_write_them(self):
        def taken(nodes, ca=False):
            return gramme._addresses(nodes, ca)

        self.assertEqual(taken(" http://a:1/, b:2,"), ["http://a:1", "http://b:2"])
        self.assertEqual(taken(["a:1", "https://b:2", "a:1"]), ["https://a:1", "https://b:2"])
        self.assertEqual((taken("a:1", True), taken("a:1,http://b:2", True)[0]), (["https://a:1"], "http://a:1"))
        for bad, why in [
            ("redis://a:1", "redis is not spoken here"),
            ("http://a", "the port is missing"),
            ("http://a:1/v1", "only host and port"),
            ("http://a:x", "no node address"),
            ("http://a b:1", "only host and port"),
            ([], "no node was named"),
        ]:
            with self.assertRaisesRegex(gramme.Error, why):
                taken(bad)

    def test_the_environment_names_nodes_and_token_as_for_the_command_line(self):
        with mock.patch.dict(os.environ, GRAMME_NODE="http://a:1,http://b:2", GRAMME_TOKEN="t"):
            exchange = gramme.connect()._exchange
            self.assertEqual((exchange._urls, exchange._authorization["Authorization"]), (["http://a:1", "http://b:2"], "Bearer t"))
            self.assertEqual(gramme.connect("localhost:3")._exchange._urls, ["http://localhost:3"])
        with mock.patch.dict(os.environ, GRAMME_TOKEN_FILE="/nowhere"), self.assertRaisesRegex(gramme.Error, "/nowhere"):
            gramme.connect("a:1")

    def test_a_token_leaves_this_machine_in_plaintext_only_if_the_program_says_so(self):
        for nodes, url, asks_members in [("a:1", "https://a:1", 1), ("http://a:1", "http://a:1", 1), ("[::1]:1", "http://[::1]:1", 0)]:
            exchange = gramme.connect(nodes, token="t")._exchange
            with mock.patch.object(exchange, "_ask_for_ring", return_value=None) as ask:
                exchange._ring["tag"] = None
                exchange._member({"id": "b", "http": "b:1"}, exchange._nodes[url], None)
            self.assertEqual(ask.call_count, asks_members, nodes)

    def test_mistakes_are_told_before_the_first_call(self):
        db = gramme.connect("http://127.0.0.1:1", direct=False)
        for call, words in [
            (lambda: db.bucket("a/b"), "cannot name a bucket"),
            (lambda: db.bucket("b", {}), "give a function"),
            (lambda: db.bucket("b", codec="xml"), '"json" or "bytes"'),
            (lambda: gramme.connect("a:1", timeout=0), "no time"),
            (lambda: gramme.connect("a:1", token="a\nb"), "printable ASCII"),
            (lambda: gramme.connect("https://a:1", ca="/nowhere"), "/nowhere is no authority"),
            (lambda: gramme.connect("https://a:1", ca=__file__), "holds no certificate"),
            (lambda: db.bucket("b").get(""), "0 bytes"),
            (lambda: db.bucket("b").add("k", 0.5), "whole number"),
            (lambda: db.bucket("b").get("x" * 1025), "1025 bytes"),
            (lambda: db.bucket("b").get(7), "give text or bytes"),
        ]:
            with self.assertRaisesRegex(gramme.Error, re.escape(words)) as raised:
                call()
            self.assertEqual(raised.exception.kind, "argument")

    def test_the_partition_of_a_key_is_that_of_the_nodes(self):
        exchange = gramme.connect("http://a:1", direct=False)._exchange
        exchange._homes = [[gramme._Node(f"http://{partition}:1", None)] for partition in range(256)]
        position = gramme.Client(exchange).bucket("carts")._ask("GET", "ann", {}).position
        self.assertEqual(exchange._order(position)[0].url, "http://233:1")

    def test_a_session_token_is_text_that_anybody_may_have_changed(self):
        token = "carts/ann=Ab-_1&carts/a%2Fb=Cd"
        self.assertEqual(gramme.connect("a:1").session(token).token, token)
        garbage = gramme.connect("a:1").session("x&carts/ann=a\r\nb&=&carts/ann&\0")
        self.assertEqual(garbage.token, "")
        seen = gramme._Seen()
        for at in range(20):
            seen.note(f"/v1/kv/carts/{at}{'x' * 500}", "context")
        self.assertEqual(len(seen), 16)
        self.assertLess(len(seen.token()), 4000)
        self.assertIn("/19x", seen.token())

    def test_check_shows_samples_that_a_merge_function_takes_differently_in_another_order(self):
        gramme.check(merge, [{}, {"a": 1}, {"b": 2}])
        for wrong, words in [
            (lambda a, b: a + b, r"merge\(a, a\) = \[1, 1\]"),
            (lambda a, b: a, r"a = \[1\]\s+b = \[2\]"),
            (lambda a, b: a if a == b else [sum(a + b) / 2], r"merge\(merge\(a, b\), c\)"),
        ]:
            with self.assertRaisesRegex(AssertionError, words):
                gramme.check(wrong, [[1], [2]])

    def test_loopback_addresses_lead_to_this_machine_alone(self):
        for address in ["127.0.0.1:7400", "http://127.1.2.3:1", "[::1]:1", "localhost:1", "0.0.0.0:1"]:
            self.assertTrue(gramme._is_loopback(address), address)
        for address in ["10.0.0.1:7400", "https://db.example:1", "[fd00::1]:1"]:
            self.assertFalse(gramme._is_loopback(address), address)

    def test_the_client_has_the_release_of_the_nodes_that_hand_it_out(self):
        workspace = (HERE.parent.parent.parent / "Cargo.toml").read_text()
        self.assertIn(f'\nversion = "{gramme.__version__}"\n', workspace)


if __name__ == "__main__":
    unittest.main()
