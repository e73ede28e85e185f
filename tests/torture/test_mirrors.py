"""The comparison of a mirror finds each kind of difference, and a resync deletes only what it should."""

import sys
import unittest
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "kit"))
from mirrors import Copy, Document  # noqa: E402


def item(key: str, value: str = "1", **version: int) -> Document:
    versions = [{"value": value, "value_base64": value, **version}]
    return {"key": key, "position": key, "found": True, "versions": versions}


class CopyTest(unittest.TestCase):
    def test_missing_stale_and_surplus_keys_differ(self) -> None:
        copy = Copy()
        copy.apply([item("equal"), item("stale"), item("surplus"), item("expired", expires_at_ms=1)])
        found = copy.differences([item("equal"), item("stale", "2"), item("missing")])
        self.assertEqual([line.split()[0] for line in found], ["missing", "stale", "surplus"])

    def test_collections_are_compared_by_their_items(self) -> None:
        copy = Copy()
        copy.apply([item("jobs", '{"type":"list","items":["a","b"]}')])
        for items, count in ((["a", "b"], 0), (["b", "a"], 1)):
            scanned = {"key": "jobs", "collections": [{"type": "list", "items": items}]}
            self.assertEqual(len(copy.differences([scanned])), count)

    def test_resync_spares_its_batch_and_other_ranges(self) -> None:
        copy = Copy()
        copy.apply([item(key) for key in "abcde"])
        copy.apply([item("c"), {"key": "e", "found": False}, {"event": "resync", "from": "b", "to": "d"}])
        self.assertEqual(sorted(copy.changes), ["a", "c", "d"])
