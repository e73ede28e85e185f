"""Contexts that a released client has obtained from released nodes, and still holds after an upgrade."""

import json
from dataclasses import dataclass
from pathlib import Path

from rolling import Broken, run

CONFLICT = 5
"""The exit status of a read of siblings."""


@dataclass
class HeldContexts:
    """The contexts of three keys, each from the time when its only value was `first`."""

    client: Path
    profile: Path

    def __post_init__(self) -> None:
        self.contexts = {key: self.put(key, "first") for key in ("unchanged", "changed", "overwritten")}

    def put(self, key: str, value: str, *options: str) -> str:
        """Writes a key, and returns its new context."""
        reply = run(self.client, "put", key, value, *options, "--json", "--profile", self.profile)
        return str(json.loads(reply)["context"])

    def change(self) -> None:
        """Writes one key with its current context, and one without any."""
        current = json.loads(run(self.client, "get", "changed", "--json", "--profile", self.profile))
        self.put("changed", "changed", "--context", current["context"])
        self.put("overwritten", "overwritten")

    def check(self) -> None:
        """Checks that a write with each context supersedes the value that it saw, and no later one."""
        for key, context in self.contexts.items():
            self.put(key, "late", "--context", context)
            expected = ["late"] if key == "unchanged" else sorted([key, "late"])
            options = ("--json", "--consistency", "all", "--profile", self.profile)
            found = json.loads(run(self.client, "get", key, *options, allowed=(0, CONFLICT)))
            values = sorted(version["value"] for version in found["versions"])
            if values != expected:
                raise Broken(f"{key} has {values} after a write with a released context, not {expected}")
        print("the contexts of the released nodes still work", flush=True)
