"""The profiles that the Python client reads or refuses. `profiles.json` has the cases of both clients."""

import json
import tempfile
import unittest
from pathlib import Path

import anser

CASES = json.loads(Path(__file__).with_name("profiles.json").read_text())


class Profiles(unittest.TestCase):
    def setUp(self) -> None:
        self.file = Path(self.enterContext(tempfile.TemporaryDirectory()), "client.toml")
        self.file.with_name("dev.json").touch()

    def read(self, text: str, port: int | None = None) -> anser.Cluster:
        self.file.write_bytes(text.encode())
        return anser.read_profile(self.file, port=port)

    def test_every_spelling_has_the_same_addresses(self) -> None:
        for text in CASES["valid"]:
            self.assertEqual(self.read(text).urls, CASES["urls"], text)

    def test_mistake_is_named(self) -> None:
        for text, pattern in CASES["invalid"]:
            with self.assertRaisesRegex(ValueError, f"client.toml: .*{pattern}", msg=text):
                self.read(text, port=7480)

    def test_profile_of_another_cluster_needs_certificates(self) -> None:
        self.file.with_name("dev.json").unlink()
        self.assertRaisesRegex(ValueError, "tls.ca", self.read, CASES["valid"][0])


if __name__ == "__main__":
    unittest.main()
