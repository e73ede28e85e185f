"""Cases with keyspaces that have no feed."""

import json

from servers import wait_for

from contents import random_values
from rig import LINEARIZABLE, MODES, Repository, Rig, before, now_ms

# Enough for a copy that spans several rounds.
LARGE_KEYS = 60_000


def create_feedless(rig: Rig, options: str = "") -> str:
    name = f"db{next(rig.numbers)}"
    rig.run(f"keyspace create {name} {options}")
    rig.wait_serving(name)
    return name


def single_runs(rig: Rig) -> None:
    """Each run copies a keyspace without a feed, and a later feed continues from the last copy."""
    for options in [*MODES, "--grouped"]:
        repository = Repository(rig, rig.in_directory(), create_feedless(rig, options))
        keyspace = repository.keyspace
        rig.load(keyspace, {f"{{a}}{key}": "first" for key in ("kept", "changed", "early", "late")})
        repository.back_up()
        first = rig.contents(keyspace)
        first_ms = now_ms()
        rig.load(keyspace, {"{a}changed": "second"})
        rig.run(f"del {keyspace}/{{a}}early")
        repository.back_up()
        repository.assert_current()
        repository.assert_restores(first, before(first_ms))
        rig.run(f"del {keyspace}/{{a}}late")
        rig.run(f"keyspace alter {keyspace} --feed 1h")
        repository.back_up()
        repository.verify()
        repository.assert_current()


def beside_feeds(rig: Rig) -> None:
    """A writer that follows a feed copies the other keyspaces once, and again if it was killed meanwhile."""
    store = rig.in_directory()
    followed = Repository(rig, store, rig.create_keyspace())
    large = Repository(rig, store, create_feedless(rig))
    small = Repository(rig, store, create_feedless(rig, LINEARIZABLE))
    everything = Repository(rig, store, ",".join(one.keyspace for one in (followed, large, small)))
    rig.load(large.keyspace, {f"key{number}": "value" for number in range(LARGE_KEYS)})
    rig.load(small.keyspace, random_values(10))

    def copies() -> list[dict[str, str]]:
        listed = everything.inspect("--list").stdout.splitlines()
        keyspaces = json.loads(listed[-1])["keyspaces"] if listed else []
        return [keyspace for keyspace in keyspaces if keyspace["source"] == "copy"]

    with everything.writer("--follow --every 1s"):
        wait_for("the copy has begun", lambda: bool(store.segments()))
    with everything.writer("--follow --every 1s"):
        wait_for(
            "both are copied", lambda: copies()[-1]["exact_to"] is not None and all(c["to"] for c in copies())
        )
        copied = copies()
        followed.write_and_wait("later")
        assert copies() == copied, "a keyspace was copied twice in one generation"
    everything.verify()
    for repository in (followed, large, small):
        repository.assert_current()
