"""The Python client against scripted servers, for the failures that real nodes cannot produce on demand."""

import asyncio
import contextlib
import gc
import json
import ssl
import threading
import time
import unittest
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from unittest.mock import patch
from urllib.parse import parse_qs, urlsplit

import anser
import httpx
from anser import Delete, Get, Put

BUSY = {"status": 503, "type": "urn:anser:problem:node-busy"}
UNKNOWN = {"status": 504, "type": "urn:anser:problem:unknown-outcome"}
FORGOTTEN = {**UNKNOWN, "forgotten": True}
MISMATCH = {"status": 412, "type": "urn:anser:problem:condition-failed"}
DENIED = {"status": 403, "type": "urn:anser:problem:not-allowed"}
NODE_TIME_MS = 1_000_000_000_000
WRONG_TIME = {"status": 503, "type": "urn:anser:problem:bad-clock", "arrived_at_ms": NODE_TIME_MS}
# As a status: the server closes the connection.
NO_ANSWER = 0
DONE = {"status": 200}


class Retries(unittest.TestCase):
    def setUp(self) -> None:
        # The URL and the `timeout` of each request.
        self.requests: list[tuple[str, str]] = []
        # The `attempt` and the time of each request that had them.
        self.attempts: list[tuple[str, int]] = []
        self.skipped_s = 0.0
        monotonic = time.monotonic
        self.enterContext(patch("time.monotonic", lambda: monotonic() + self.skipped_s))
        time_ns = time.time_ns
        self.enterContext(patch("time.time_ns", lambda: time_ns() + int(self.skipped_s * 1e9)))

    def serve(self, status: int, body: object, takes_s: float = 0, busy_at: int | None = None) -> str:
        """Starts a server with one response, which advances the clock by `takes_s`. Returns its URL.

        It refuses the request with the index `busy_at`.
        """
        test = self
        content = (body if isinstance(body, str) else json.dumps(body)).encode()

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                query = parse_qs(urlsplit(self.path).query)
                test.requests.append((url, query.get("timeout", [""])[0]))
                if "attempt" in query:
                    test.attempts.append((query["attempt"][0], int(self.headers["Anser-First-Sent-At-Ms"])))
                test.skipped_s += takes_s
                if status == NO_ANSWER:
                    return
                is_busy = len(test.requests) - 1 == busy_at
                self.send_response_only(503 if is_busy else status)
                self.end_headers()
                self.wfile.write(json.dumps(BUSY).encode() if is_busy else content)

            do_PUT = do_POST = do_GET

        server = self.enterContext(HTTPServer(("127.0.0.1", 0), Handler))
        url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        self.addCleanup(server.shutdown)
        return url

    def connect(self, *urls: str) -> anser.Keyspace[Any]:
        db = self.enterContext(anser.Client(anser.Cluster(urls), timeout=30, retry_for=0))
        return db.keyspace("bank", anser.JSON)

    def asked(self) -> list[str]:
        return [url for url, _ in self.requests]

    def test_upload_that_makes_progress_may_outlast_the_limit_on_silence(self) -> None:
        class Handler(BaseHTTPRequestHandler):
            def do_PUT(self) -> None:
                for mebibyte in range(int(self.headers["Content-Length"]) >> 20):
                    self.rfile.read(1 << 20)
                    time.sleep(0.1 if mebibyte < 30 else 0)
                self.send_response_only(200)
                self.end_headers()
                self.wfile.write(b"{}")

        async def upload(url: str) -> None:
            async with anser.AsyncClient(anser.Cluster([url]), timeout=0.5, retry_for=0) as db:
                await db.keyspace("files", anser.BYTES).put("a", bytes(64 << 20))

        server = self.enterContext(HTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.handle_request, daemon=True).start()
        with patch("anser.retries.UPLOAD_S_PER_BYTE", 0):
            asyncio.run(upload(f"http://127.0.0.1:{server.server_port}"))

    def test_503_of_a_proxy_is_unknown(self) -> None:
        bank = self.connect(self.serve(503, "upstream reset"))
        self.assertRaises(anser.UnknownOutcome, bank.put, "a", 1)
        self.assertRaises(anser.Unavailable, bank.get, "a")
        self.assertRaises(anser.Unavailable, self.connect(self.serve(503, BUSY)).put, "a", 1)

    def test_feed_outlasts_a_few_long_waits_for_replicas(self) -> None:
        db = self.enterContext(anser.Client(anser.Cluster([self.serve(503, BUSY, takes_s=10)])))
        self.assertRaises(anser.Unavailable, next, db.keyspace("bank", anser.JSON).feed())
        self.assertEqual(len(self.requests), 5)

    def test_write_is_repeated_after_an_attempt_of_any_length(self) -> None:
        self.connect(self.serve(504, UNKNOWN, takes_s=40), self.serve(200, {})).put("a", 1)
        self.assertEqual([kind for kind, _ in self.attempts], ["first", "repeat"])

    def test_repeats_end_once_the_key_has_forgotten_the_write(self) -> None:
        urls = [self.serve(504, UNKNOWN), self.serve(504, FORGOTTEN), self.serve(200, {})]
        self.assertRaises(anser.UnknownOutcome, self.connect(*urls).put, "a", 1)
        self.assertEqual(self.asked(), urls[:2])

    def test_only_a_failed_condition_resolves_a_doubt(self) -> None:
        unknown = self.serve(504, UNKNOWN)
        for problem, error in ((MISMATCH, anser.ConditionFailed), (DENIED, anser.UnknownOutcome)):
            self.assertRaises(error, self.connect(unknown, self.serve(400, problem)).put, "a", 1)
            bank = self.connect(unknown, self.serve(200, {"results": [problem]}))
            self.assertIsInstance(bank.batch([Put("a", 1)])[0], error)

    def test_call_after_an_interruption_does_not_wait_for_its_locks(self) -> None:
        db = self.enterContext(anser.Client(anser.Cluster([self.serve(403, DENIED)])))
        keys = db.keyspace("default", anser.TEXT)
        leaked = threading.Lock()

        def interrupt(_: httpx.Request) -> None:
            assert leaked.acquire(blocking=False), "the interrupted pool is still in use"
            raise KeyboardInterrupt

        db._http.event_hooks["request"].append(interrupt)
        with self.assertRaises(KeyboardInterrupt):
            keys.get("key")
        with self.assertRaises(anser.AnserError):
            keys.get("key")
        self.assertEqual(len(self.requests), 1)

    def test_burst_takes_turns_and_the_later_requests_avoid_a_failed_node(self) -> None:
        failing = self.serve(503, BUSY)

        async def burst() -> None:
            async with anser.AsyncClient(anser.Cluster([failing, self.serve(200, {})]), timeout=30) as db:
                await asyncio.gather(*(db.keyspace("bank", anser.JSON).put("a", 1) for _ in range(40)))

        with patch("anser.asynchronous.REQUESTS_MAX", 3):
            asyncio.run(burst())
        self.assertEqual((self.asked().count(failing), len(self.requests)), (3, 43))

    def burst(self, url: str, puts: int) -> list[type]:
        """Sends puts at once, with a single turn. Returns the types of their results."""

        async def send() -> Any:
            async with anser.AsyncClient(anser.Cluster([url]), timeout=3000) as db:
                bank = db.keyspace("bank", anser.JSON)
                return await asyncio.gather(*(bank.put("a", 1) for _ in range(puts)), return_exceptions=True)

        with patch("anser.asynchronous.REQUESTS_MAX", 1):
            return list(map(type, asyncio.run(send())))

    def test_request_at_the_end_of_a_long_burst_is_retried(self) -> None:
        url = self.serve(200, {}, takes_s=5, busy_at=19)
        self.assertEqual(self.burst(url, 20), [anser.Written] * 20)

    def test_waiting_requests_fail_unsent_only_if_the_nodes_are_silent(self) -> None:
        results = self.burst(self.serve(NO_ANSWER, "", takes_s=4), 100)
        self.assertEqual(results[10:], [anser.Unavailable] * 90)
        self.assertLess(len(self.requests), 15)
        self.requests.clear()
        self.burst(self.serve(503, BUSY, takes_s=4), 20)
        self.assertGreaterEqual(len(self.requests), 20)

    def test_cancelled_requests_and_a_burst_leave_no_connection_behind(self) -> None:
        connections = set()

        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            connections.add(writer)
            with contextlib.suppress(asyncio.IncompleteReadError, OSError), contextlib.closing(writer):
                while await reader.readuntil(b"\r\n\r\n"):
                    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n7")
            connections.remove(writer)

        async def cancel_at_each_step() -> None:
            async with await asyncio.start_server(answer, "127.0.0.1") as server:
                url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
                async with anser.AsyncClient(anser.Cluster([url]), timeout=30) as db:
                    bank = db.keyspace("bank", anser.JSON)
                    for steps in list(range(60)) * 5:
                        task = asyncio.create_task(bank.get("a"))
                        for _ in range(steps):
                            await asyncio.sleep(0)
                        task.cancel()
                        await asyncio.gather(task, return_exceptions=True)
                    await asyncio.gather(*(bank.get("a") for _ in range(10)))
                    self.skipped_s += 10
                    self.assertEqual(await bank.get("a"), 7)
                    gc.collect()
                    await asyncio.sleep(0.2)
                    self.assertEqual(len(connections), 1)
                await asyncio.sleep(0.2)
                self.assertEqual(connections, set())

        asyncio.run(cancel_at_each_step())

    def test_repeat_carries_the_time_of_the_first_attempt_in_doubt(self) -> None:
        urls = [self.serve(503, BUSY, takes_s=40), *(self.serve(504, UNKNOWN, takes_s=2) for _ in "ab")]
        self.connect(*urls, self.serve(200, {"results": [DONE]})).batch([Put("a", 1)])
        (kind, refused_ms), *later = self.attempts
        in_doubt_ms = later[0][1]
        self.assertEqual(kind, "first")
        self.assertGreaterEqual(in_doubt_ms, refused_ms + 40_000)
        self.assertEqual(later, [(kind, in_doubt_ms) for kind in ("first", "repeat", "repeat")])

    def test_refused_time_corrects_the_clock_for_a_first_attempt_but_not_for_a_repeat(self) -> None:
        refusing = self.serve(503, WRONG_TIME)
        healthy = self.serve(200, {})
        self.connect(refusing, healthy).put("a", 1)
        self.assertEqual(self.asked(), [refusing] * 4 + [healthy])
        for _, sent_at_ms in self.attempts[1:]:
            self.assertAlmostEqual(sent_at_ms, NODE_TIME_MS, delta=60_000)
        self.attempts.clear()
        bank = self.connect(self.serve(504, UNKNOWN), refusing, healthy)
        bank.put("a", 1)
        self.assertEqual(self.attempts[1:], [("repeat", self.attempts[0][1])] * 2)
        bank.put("a", 2)
        self.assertAlmostEqual(self.attempts[-1][1], NODE_TIME_MS, delta=60_000)

    def test_batch_whose_operations_wait_is_not_repeated(self) -> None:
        first = self.serve(504, UNKNOWN)
        second = self.serve(200, {"results": [DONE] * 2})
        for keys in (["a", "a"], map(str, range(257))):
            with self.assertRaises(anser.UnknownOutcome):
                self.connect(first, second).batch(Put(key, 1) for key in keys)
        self.connect(first, second).batch([Put("a", 1), Put("b", 1)])
        self.assertEqual(self.asked(), [first, first, first, second])

    def test_only_a_batch_that_hands_over_data_omits_the_default_timeout(self) -> None:
        url = self.serve(503, BUSY)
        by_default = self.enterContext(anser.Client(anser.Cluster([url]), retry_for=0))
        bank = by_default.keyspace("bank", anser.JSON)
        take: list[Get | Delete] = [Get("a"), Delete("a")]
        self.assertRaises(anser.Unavailable, bank.batch, take, atomic=True)
        self.assertRaises(anser.Unavailable, bank.batch, take)
        self.assertRaises(anser.Unavailable, bank.batch, [Delete("a"), Get("a"), Delete("b")], atomic=True)
        self.assertRaises(anser.Unavailable, self.connect(url).batch, take, atomic=True)
        self.assertEqual([bool(timeout) for _, timeout in self.requests], [False, True, True, True])

    def test_slow_failures_do_not_hide_the_last_node(self) -> None:
        urls = [self.serve(503, BUSY, takes_s=40), self.serve(503, BUSY, takes_s=40), self.serve(200, "7")]
        self.assertEqual(self.connect(*urls).get("a"), 7)

    def test_batch_leaves_a_failing_node(self) -> None:
        refusing = self.serve(200, {"results": [BUSY, BUSY]})
        failing = self.serve(200, {"results": [DONE, BUSY]})
        healthy = self.serve(200, {"results": [DONE, DONE]})
        bank = self.connect(refusing, failing, healthy)
        batch = [Put("a", 1), Put("b", 1)]
        self.assertEqual(list(map(type, bank.batch(batch))), [anser.Written, anser.Unavailable])
        bank.batch(batch)
        self.assertEqual(self.asked(), [refusing, failing, healthy])

    def test_watch_that_never_completes_its_listing_ends(self) -> None:
        events = f'data: {{"key":"a"}}\n\nevent: problem\ndata: {json.dumps(BUSY)}\n\n'
        watch = self.connect(self.serve(200, events), self.serve(200, events)).watch_range("g")
        self.assertEqual([next(watch).key, next(watch).key], ["a", "a"])
        self.assertRaises(anser.Unavailable, next, watch)

    def test_tls_error_during_an_asynchronous_write_is_unknown(self) -> None:
        async def put() -> None:
            async with anser.AsyncClient(anser.Cluster([self.serve(200, {})]), retry_for=0) as db:
                await db.keyspace("bank", anser.JSON).put("a", 1)

        with patch.object(httpx.Response, "aread", side_effect=ssl.SSLError("bad record mac")):
            self.assertRaises(anser.UnknownOutcome, asyncio.run, put())

    def test_closed_client_fails(self) -> None:
        with anser.Client(anser.Cluster([self.serve(200, {})])) as db:
            bank = db.keyspace("bank", anser.JSON)
        self.assertRaisesRegex(anser.Failed, "closed", bank.put, "a", 1)


if __name__ == "__main__":
    unittest.main()
