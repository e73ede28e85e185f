"""Cases with keyspaces that have no feed."""

import json
import signal
import time

from servers import wait_for

from contents import random_values
from rig import LINEARIZABLE, MODES, USAGE, Repository, Rig, assert_refused, before, now_ms

# Enough for a copy that spans several rounds.
LARGE_KEYS = 60_000
# A list of many pieces.
LIST_COMMANDS = 150
LIST_ITEM_BYTES = 256 << 10
# A throttled writer runs for the first time, and is then stopped for the second.
THROTTLE_S = (0.01, 0.4)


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
    """A writer that follows a feed copies the other keyspaces once after each start."""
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
    restarted = before(now_ms()).removeprefix("--before ")

    def are_copied() -> bool:
        times = [copy["to"] for copy in copies()] + [copies()[-1]["exact_to"]]
        return all(ended and ended > restarted for ended in times)

    with everything.writer("--follow --every 1s"):
        wait_for("both are copied", are_copied)
        copied = copies()
        followed.write_and_wait("later")
        assert copies() == copied, "a keyspace was copied twice in one generation"
    everything.verify()
    for repository in (followed, large, small):
        repository.assert_current()


def repeated_copies(rig: Rig) -> None:
    """A writer that follows repeats an empty copy once there are keys, and every copy after a restart."""
    repository = Repository(rig, rig.in_directory(), create_feedless(rig))
    with repository.writer("--follow --every 1s"):
        wait_for("the empty copy is stored", lambda: "stored the round point" in rig.log.read_text())
        repository.write_and_wait("first")
    rig.load(repository.keyspace, {"second": "value"})
    with repository.writer("--follow --every 1s"):
        wait_for("there is a new copy", lambda: "second" in repository.restore()[1])


def copied_parts(rig: Rig) -> None:
    """The parts of a copy hold each key once, and the same parts of a later feed continue them."""
    for options in [*MODES, "--grouped"]:
        repository = Repository(rig, rig.in_directory(), create_feedless(rig, options))
        keyspace = repository.keyspace
        rig.load(keyspace, {f"{{{number}}}key": "value" for number in range(300)})
        for prefix, feed in [("{1", "off"), ("{2", "off"), ("{3", "1h")]:
            rig.run(f"del --prefix {keyspace}/{prefix} --yes")
            rig.run(f"keyspace alter {keyspace} --feed {feed}")
            for part in ("1/2", "2/2"):
                repository.back_up(f"--part {part}")
            repository.assert_current("--per-key")
        repository.verify()


def lost_feed(rig: Rig) -> None:
    """The loss of a repository's only feed stops no copy."""
    store = rig.in_directory()
    followed = Repository(rig, store, rig.create_keyspace())
    copied = Repository(rig, store, create_feedless(rig))
    both = Repository(rig, store, f"{followed.keyspace},{copied.keyspace}")
    for repository in (followed, copied):
        rig.load(repository.keyspace, {"early": "value"})
    both.back_up()
    rig.run(f"keyspace alter {followed.keyspace} --feed off")
    rig.load(copied.keyspace, {"late": "value"})
    assert_refused(rig.attempt(both.line("backup")), [USAGE], followed.keyspace)
    with both.writer("--follow --every 1s --keep-for 2s"):
        wait_for("there is a new copy", lambda: "late" in copied.restore()[1])
    followed.assert_current()


def long_collection(rig: Rig) -> None:
    """The copy of one large collection holds up no round, and outlasts --keep-for in its generation."""
    copied = create_feedless(rig, LINEARIZABLE)
    followed = rig.create_keyspace()
    connection = rig.connect(copied)
    for item in random_values(LIST_COMMANDS, LIST_ITEM_BYTES).values():
        assert not connection.call("RPUSH", "list", item).is_error
    for options in ("", "--follow --every 1s --keep-for 1s"):
        store = rig.in_directory()
        both = Repository(rig, store, f"{followed},{copied}")
        rounds: set[int] = set()
        with both.writer(options) as writer:

            def has_rounds_during_the_copy(both: Repository = both, rounds: set[int] = rounds) -> bool:
                writer.send_signal(signal.SIGCONT)
                time.sleep(THROTTLE_S[0] if rounds else THROTTLE_S[1] / 10)
                writer.send_signal(signal.SIGSTOP)
                rig.load(followed, {"time": str(now_ms())})
                time.sleep(THROTTLE_S[1])
                for listed in map(json.loads, both.inspect("--list").stdout.splitlines()):
                    assert listed["generation"] == 1, "a generation has started during the copy"
                    assert listed["keyspaces"][0]["to"] is None, "the copy has held up the rounds"
                    rounds.update([listed["to_ms"]] if listed["to_ms"] else [])
                return len(rounds) >= 2

            wait_for("there are rounds during the copy", has_rounds_during_the_copy)
            writer.send_signal(signal.SIGCONT)
            if options:
                wait_for("the copy has ended", lambda: "only once per generation" in rig.log.read_text())
                wait_for("it is a point", lambda: "starting generation 2" in rig.log.read_text())
            else:
                assert writer.wait() == 0
        Repository(rig, store, copied).assert_current()
