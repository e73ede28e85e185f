"""The Python client against a node whose API has TLS. `run.py` starts it."""

import asyncio
import os
import unittest

import anser

PROFILE = os.environ["TLS_PROFILE"]
PORT = int(os.environ["TLS_PORT"])


class Tls(unittest.TestCase):
    def test_profile_logs_in_with_its_certificate(self) -> None:
        cluster = anser.read_profile(PROFILE, port=PORT, ca=os.environ["TLS_CA"])

        async def read() -> str | None:
            async with anser.AsyncClient(cluster, timeout=30) as db:
                return await db.keyspace("default", anser.TEXT).get("python")

        with anser.Client(cluster, timeout=30) as db:
            db.keyspace("default", anser.TEXT).put("python", "secret")
        self.assertEqual(asyncio.run(read()), "secret")

    def test_write_to_an_untrusted_node_fails(self) -> None:
        with anser.Client(anser.read_profile(PROFILE, port=PORT), retry_for=0) as db:
            with self.assertRaises(anser.Unavailable):
                db.keyspace("default", anser.TEXT).put("python", "leaked")


if __name__ == "__main__":
    unittest.main()
