"""The Python client against a cluster that `run.py` starts."""

import asyncio
import math
import os
import socket
import time
import unittest
from contextlib import aclosing, closing
from unittest.mock import patch

import anser
import httpx
from anser import Delete, Get, Put

NODE = anser.read_profile().urls[0]
CLOSED = os.environ["CLOSED_URL"]
# It forwards requests to a node, and loses the responses.
LOSSY = os.environ["LOSSY_URL"]
TIMEOUT_S = 30


class Operations(unittest.TestCase):
    def setUp(self) -> None:
        self.db = self.connect(NODE)
        self.texts = self.db.keyspace("carts", anser.TEXT, consistency="all")
        self.bank = self.db.keyspace("bank", anser.JSON)
        self.group = f"python-{self._testMethodName}"
        self.key = f"{{{self.group}}}"

    def connect(self, *urls: str, retry_for: float = TIMEOUT_S) -> anser.Client:
        return self.enterContext(anser.Client(anser.Cluster(urls), timeout=TIMEOUT_S, retry_for=retry_for))

    def test_any_key_and_value_make_a_round_trip(self) -> None:
        blobs = self.db.keyspace("default", anser.BYTES)
        for key, value in [("..", b""), ("a/../b?c#d e+%41é", b"\xff\x00"), ("\udcff", b"x" * 300_000)]:
            blobs.put(key, value, consistency="all")
            self.assertEqual(blobs.get(key, consistency=1), value)
            self.assertIn((key, value), [(entry.key, entry.value) for entry in blobs.range()])
            blobs.delete(key)
            self.assertIsNone(blobs.get(key))

    def test_update_keeps_the_expiry(self) -> None:
        self.texts.put(self.key, "a", ttl=3600)
        expiry = self.texts.read(self.key).expires_at_ms
        self.assertAlmostEqual(expiry or 0, (time.time() + 3600) * 1000, delta=600_000)
        self.assertEqual(self.texts.update(self.key, lambda text: f"{text}b"), "ab")
        self.assertEqual(self.texts.read(self.key).expires_at_ms, expiry)

    def test_update_starts_again_if_the_value_expires(self) -> None:
        def append_late(text: str | None) -> str:
            while text and self.texts.read(self.key).found:
                time.sleep(0.1)
            return f"{text or ''}new"

        self.texts.put(self.key, "old", ttl=1)
        self.assertEqual(self.texts.update(self.key, append_late), "new")
        self.assertEqual(self.texts.get(self.key), "new")

    def test_update_does_not_trust_a_fast_clock(self) -> None:
        self.texts.put(self.key, "a", ttl=3600)
        with patch("time.time", return_value=time.time() + 7200):
            self.assertEqual(self.texts.update(self.key, lambda text: f"{text}b"), "ab")

    def test_update_has_a_context_without_siblings(self) -> None:
        latest = self.db.keyspace("latest", anser.JSON, consistency="all")
        self.assertEqual([latest.update(self.key, lambda number: (number or 0) + 1) for _ in "ab"], [1, 2])

    def test_missing_context_writes_nothing(self) -> None:
        written = self.bank.put(self.key, 1, if_revision=None)
        [entry] = self.bank.batch([Get(self.key)])
        assert isinstance(entry, anser.Entry)
        for context in (written.context, entry.context, next(self.bank.range(self.group)).context):
            self.assertRaisesRegex(TypeError, "if_revision", self.bank.put, self.key, 2, context=context)
            self.assertRaises(TypeError, self.bank.delete, self.key, context=context)
            self.assertRaises(TypeError, self.bank.batch, [Put(self.key, 2, context=context)])
            self.assertRaises(TypeError, self.bank.batch, [Delete(self.key, context=context)])
        self.assertEqual(self.bank.get(self.key), 1)

    def test_siblings_need_a_resolver(self) -> None:
        context = self.texts.read(self.key).context
        for value in "ab":
            self.texts.put(self.key, value, context=context)
        self.assertCountEqual(self.texts.read(self.key).siblings, "ab")
        self.assertRaises(anser.Conflict, self.texts.get, self.key)
        resolved = self.db.keyspace("carts", anser.TEXT, resolve=max, consistency="all")
        resolved.update(self.key, lambda text: f"{text}!")
        self.assertEqual(self.texts.get(self.key), "b!")

    def test_compare_and_set(self) -> None:
        first = self.bank.put(self.key, 1, if_revision=self.bank.read(self.key).revision)
        self.assertEqual(self.bank.read(self.key).revision, first.revision)
        second = self.bank.put(self.key, 2, if_revision=first.revision)
        for stale in (None, first.revision):
            with self.assertRaises(anser.ConditionFailed) as caught:
                self.bank.put(self.key, 3, if_revision=stale)
            self.assertEqual(caught.exception.revision, second.revision)
        self.assertRaises(anser.ConditionFailed, self.bank.delete, self.key, if_revision=first.revision)
        self.bank.delete(self.key, if_revision=second.revision)
        self.assertFalse(self.bank.read(self.key).found)

    def test_linearizable_update_starts_again_after_another_write(self) -> None:
        def increment(number: int | None) -> int:
            if number is None:
                self.bank.put(self.key, 10)
            return (number or 0) + 1

        self.assertEqual(self.bank.update(self.key, increment), 11)

    def test_batch_has_a_result_for_each_operation(self) -> None:
        key = self.key
        written, refused, found, _, missing = self.bank.batch(
            [Put(key, 1, ttl=3600), Put(key, 2, if_revision=None), Get(key), Delete(key), Get(key)]
        )
        assert isinstance(written, anser.Written) and isinstance(refused, anser.ConditionFailed)
        assert isinstance(found, anser.Entry) and isinstance(missing, anser.Entry)
        self.assertEqual((found.value, found.revision, missing.found), (1, written.revision, False))
        self.assertIsNotNone(found.expires_at_ms)

    def test_atomic_batch_fails_as_a_whole(self) -> None:
        with self.assertRaises(anser.ConditionFailed) as caught:
            self.bank.batch([Put(self.key, 1), Delete(f"{self.key}b", if_revision="1")], atomic=True)
        self.assertEqual(caught.exception.operation, 1)
        self.assertIsNone(self.bank.get(self.key))

    def test_range_follows_its_cursor(self) -> None:
        self.texts.batch([Put(self.key + letter, letter) for letter in "abcde"])
        entries = self.texts.range(self.group, reverse=True, page_size=2)
        self.assertEqual([entry.value for entry in entries], list("edcba"))
        entries = self.texts.range(self.group, start="b", end="d")
        self.assertEqual([entry.value for entry in entries], list("bc"))

    def test_watch_of_a_range_reports_a_removal_between_connections(self) -> None:
        self.texts.put(self.key, "a\u2028\n\nb")
        streams: list[socket.socket] = []
        self.db._http.event_hooks["response"].append(
            lambda response: streams.append(response.extensions["network_stream"].get_extra_info("socket"))
        )
        with closing(self.texts.watch_range(self.group)) as watch:
            self.assertEqual(next(watch).value, "a\u2028\n\nb")
            streams[-1].shutdown(socket.SHUT_RDWR)
            self.texts.delete(self.key)
            removal = next(watch)
        self.assertEqual((removal.key, removal.found), (self.key, False))

    def test_feed_resumes_at_its_cursor(self) -> None:
        first = next(batch for batch in self.bank.feed() if batch.resyncs)
        self.assertLess(*first.resyncs[0])
        cursor = next(self.bank.feed("now")).cursor
        self.bank.put(self.key, 7)
        changes = (entry for batch in self.bank.feed(cursor) for entry in batch.changes)
        change = next(entry for entry in changes if entry.key == self.key)
        self.assertEqual(change.value, 7)
        self.assertIsNotNone(change.position)

    def test_refusal_is_not_a_missing_key(self) -> None:
        absent = self.db.keyspace("absent", anser.TEXT)
        for request in (lambda: absent.get("a"), lambda: next(absent.watch("a"))):
            with self.assertRaises(anser.Failed) as caught:
                request()
            self.assertEqual((caught.exception.status, caught.exception.type), (400, "unknown-keyspace"))

    def test_unsent_write_fails_over_or_fails(self) -> None:
        with self.assertRaises(anser.Unavailable):
            self.connect(CLOSED, retry_for=0.1).keyspace("bank", anser.JSON).put(self.key, 1)
        self.connect(CLOSED, NODE, retry_for=0).keyspace("bank", anser.JSON).put(self.key, 2)

    def test_repeat_of_a_write_is_applied_once(self) -> None:
        self.connect(LOSSY, NODE).keyspace("bank", anser.JSON).put(self.key, 1, if_revision=None)
        texts = self.connect(LOSSY, NODE).keyspace("carts", anser.TEXT, consistency="all")
        texts.put(self.key, "a", context=self.texts.read(self.key).context)
        self.assertEqual(self.texts.read(self.key).siblings, ["a"])

    def test_repeat_that_the_key_has_forgotten_is_unknown(self) -> None:
        def overwrite(request: httpx.Request) -> None:
            if str(request.url).startswith(NODE):
                for number in range(140):
                    self.bank.put(self.key, number)

        db = self.connect(LOSSY, NODE, retry_for=0)
        db._http.event_hooks["request"].append(overwrite)
        self.assertRaises(anser.UnknownOutcome, db.keyspace("bank", anser.JSON).put, self.key, "first")
        self.assertEqual(self.bank.get(self.key), 139)

    def test_lost_reply_stays_unknown_after_a_failure(self) -> None:
        with self.assertRaises(anser.UnknownOutcome):
            self.connect(LOSSY, CLOSED, retry_for=0).keyspace("bank", anser.JSON).put(self.key, 1)
        self.assertEqual(self.bank.get(self.key), 1)

    def test_repeat_learns_that_its_condition_has_failed(self) -> None:
        self.bank.put(self.key, 1)
        [result] = (
            self.connect(LOSSY, NODE).keyspace("bank", anser.JSON).batch([Put(self.key, 2, if_revision=None)])
        )
        self.assertIsInstance(result, anser.ConditionFailed)
        self.assertEqual(self.bank.get(self.key), 1)

    def test_atomic_batch_is_not_repeated(self) -> None:
        with self.assertRaises(anser.UnknownOutcome):
            self.connect(LOSSY, NODE).keyspace("bank", anser.JSON).batch([Put(self.key, 1)], atomic=True)

    def test_asynchronous_form(self) -> None:
        async def run() -> None:
            async with anser.AsyncClient(anser.Cluster([CLOSED, LOSSY, NODE]), timeout=TIMEOUT_S) as db:
                bank = db.keyspace("bank", anser.JSON)
                await bank.put(self.key, 1, if_revision=None)
                async with aclosing(bank.watch(self.key)) as watch:
                    self.assertEqual((await anext(watch)).value, 1)
                    await bank.update(self.key, lambda _: 2)
                    self.assertEqual((await anext(watch)).value, 2)
                self.assertEqual([entry.value async for entry in bank.range(self.group)], [2])

        asyncio.run(run())

    def test_change_without_a_result_writes_nothing(self) -> None:
        self.bank.put(self.key, ["milk"])
        with self.assertRaisesRegex(TypeError, "must return"):
            self.bank.update(self.key, lambda cart: (cart or []).append("eggs"))
        self.assertEqual(self.bank.get(self.key), ["milk"])

    def test_infinite_ttl_overrides_that_of_the_keyspace(self) -> None:
        self.bank.put(self.key, 1)
        self.assertIsNotNone(self.bank.read(self.key).expires_at_ms)
        self.bank.put(self.key, 1, ttl=math.inf)
        self.assertIsNone(self.bank.read(self.key).expires_at_ms)

    def test_watch_reports_the_exact_key(self) -> None:
        with closing(self.bank.watch("\udcff")) as watch:
            self.assertEqual(next(watch).key, "\udcff")


if __name__ == "__main__":
    unittest.main()
