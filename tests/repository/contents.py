"""Cases that compare a restored keyspace with the original."""

import json
import random
from functools import partial
from pathlib import Path

import processes
from resp import Connection
from servers import wait_for

from rig import LINEARIZABLE, MODES, UNAVAILABLE, USAGE, Repository, Rig, assert_refused, before, now_ms

DELETED_KEYS = 2000
KEYS_PER_DELETE = 100
# A large collection has over 4 MiB.
LARGE_ELEMENTS = 600
ELEMENT_BYTES = 8192
ELEMENTS_PER_COMMAND = 20
# Incompressible values that fill several segments.
BULKY_KEYS = 300
BULKY_BYTES = 256 << 10
RESUMED_GROWTH_MAX = 1.15


def random_values(count: int, size: int = 100) -> dict[str, str]:
    return {f"key-{number}": random.randbytes(size // 2).hex() for number in range(count)}


def try_delete(connection: Connection, keys: list[str]) -> bool:
    """Returns false if an overloaded cluster asks for a retry."""
    reply = connection.call("DEL", *keys)
    assert not reply.is_error or "overloaded" in str(reply), f"DEL has failed: {reply}"
    return not reply.is_error


def mass_delete(rig: Rig) -> None:
    """A restore to just before a mass delete has every key, and a later one has none."""
    for mode in MODES:
        repository = Repository(rig, rig.in_bucket(), rig.create_keyspace(mode))
        values = random_values(DELETED_KEYS)
        keys = list(values)
        rig.load(repository.keyspace, dict.fromkeys(keys[::2], "old"))
        repository.back_up()
        rig.load(repository.keyspace, values)
        repository.back_up()
        expected = rig.contents(repository.keyspace)
        assert len(expected) == DELETED_KEYS
        connection = rig.connect(repository.keyspace)
        with repository.writer("--follow --every 1s --exact-every 1s"):
            deleted_ms = now_ms()
            for start in range(0, len(keys), KEYS_PER_DELETE):
                batch = keys[start : start + KEYS_PER_DELETE]
                wait_for("the keys are deleted", partial(try_delete, connection, batch))
            repository.write_and_wait("survivor")
        repository.back_up()
        repository.assert_restores(expected, before(deleted_ms))
        assert list(repository.restore()[1]) == ["survivor"]


def edit_small_values(connection: Connection, tag: str) -> None:
    connection.require("SET", b"\xff\x00binary", b"\xfe" + tag.encode())
    connection.require("SET", "empty", "")
    for line in [
        f"SET {{group}}{tag} {tag}",
        f"SET expiring {tag} EX 86400",
        "INCRBY counter 7",
        f"HSET map {tag} value",
        "HINCRBY map count 2",
        f"SADD set {tag}",
        "EXPIRE set 86400",
        f"ZADD sorted 1.5 {tag}",
        f"RPUSH list {tag} {tag}",
        "LPOP list",
        f"PFADD sketch {tag}",
    ]:
        connection.require(*line.split())


def types(rig: Rig) -> None:
    """Every small type survives the first round and a later one, in every kind of keyspace."""
    for options in [*MODES, "--grouped", f"--grouped {LINEARIZABLE}", "--conflicts last_write_wins"]:
        repository = Repository(rig, rig.in_directory(), rig.create_keyspace(options))
        connection = rig.connect(repository.keyspace)
        for tag in ("first", "second"):
            connection.require("DEL", "{group}first")
            edit_small_values(connection, tag)
            repository.back_up()
            repository.assert_current()
    repository = Repository(rig, rig.in_directory(), rig.create_keyspace("--blind sibling"))
    row = {"key": "cart", "versions": [{"value": "milk"}, {"value": "eggs"}]}
    rig.run(f"load - --keyspace {repository.keyspace}", json.dumps(row))
    repository.back_up()
    assert [version["value"] for version in repository.restore()[1]["cart"]] == ["eggs", "milk"]


def large_collections(rig: Rig) -> None:
    """Streams and collections of over 4 MiB are restored, also after an edit, a replacement and a delete."""
    repository = Repository(rig, rig.in_bucket(), rig.create_keyspace(LINEARIZABLE))
    connection = rig.connect(repository.keyspace)
    for start in range(0, LARGE_ELEMENTS, ELEMENTS_PER_COMMAND):
        elements = list(random_values(ELEMENTS_PER_COMMAND, ELEMENT_BYTES).values())
        numbered = [word for number, one in enumerate(elements, start) for word in (str(number), one)]
        connection.require("RPUSH", "list", *elements)
        connection.require("SADD", "set", *elements)
        connection.require("HSET", "map", *numbered)
        connection.require("ZADD", "sorted", *numbered)
        connection.require("XADD", "stream", f"{start + 1}-0", *numbered)
    first = [
        "XADD emptied MAXLEN 0 7-0 field value",
        "XADD short 1-0 field value",
        "XGROUP CREATE stream workers 0",
        "XREADGROUP GROUP workers ada COUNT 2 STREAMS stream >",
    ]
    second = ["LPOP list", "HSET map 300 new", "DEL set", "SET sorted small", "XACK stream workers 1-0"]
    for lines in (first, second):
        for line in lines:
            connection.require(*line.split())
        repository.back_up()
        repository.assert_current()
    repository.assert_current("--per-key")


def resume(rig: Rig) -> None:
    """A first round that is killed cannot be restored, and continues where it was."""
    store = rig.in_directory()
    repository = Repository(rig, store, rig.create_keyspace())
    rig.load(repository.keyspace, random_values(BULKY_KEYS, BULKY_BYTES))
    with repository.writer("") as writer:
        wait_for("a segment is written", lambda: bool(store.segments()) or writer.poll() is not None, 600)
    written = store.digests()
    assert written and not repository.newest_ms(), "the writer was not killed within its first round"
    assert_refused(rig.attempt(repository.line("restore", "--into unfinished")), [USAGE], "point")
    repository.back_up()
    assert written.items() < store.digests().items(), "the first segments have changed"
    saved_bytes = sum(len(store.read(name)) for name in store.segments())
    assert saved_bytes < RESUMED_GROWTH_MAX * BULKY_KEYS * BULKY_BYTES, (
        f"it started again: {saved_bytes} bytes"
    )
    repository.assert_current()
    rig.run(f"keyspace drop {repository.keyspace} --yes")


def generations(rig: Rig) -> None:
    """Large rounds start a new generation. The old one is restorable until --keep-for has passed."""
    repository = Repository(rig, rig.in_bucket(), rig.create_keyspace(LINEARIZABLE))
    rig.load(repository.keyspace, random_values(BULKY_KEYS))
    repository.back_up()
    original = rig.contents(repository.keyspace)
    original_ms = now_ms()
    rig.load(repository.keyspace, random_values(BULKY_KEYS, BULKY_BYTES))
    repository.back_up()
    # This keeps the later generations small.
    rig.load(repository.keyspace, random_values(BULKY_KEYS))
    repository.back_up()
    assert len(repository.generations()) > 1, f"no generation has started: {repository.generations()}"
    repository.assert_current()
    repository.assert_restores(original, before(original_ms))

    def has_deleted_the_first() -> bool:
        repository.back_up("--keep-for 5s")
        return bool(repository.generations()[0]["generation"] > 1)

    wait_for("the first generation is deleted", has_deleted_the_first)
    repository.verify()
    repository.assert_current()
    expired = rig.attempt(repository.line("restore", f"--into expired {before(original_ms)}"))
    assert_refused(expired, [USAGE], "point")
    assert repository.inspect("--list --max-age 1h").returncode == 0
    wait_for("the point is old", lambda: repository.inspect("--list --max-age 1s").returncode == UNAVAILABLE)


def failing_keyspace(rig: Rig) -> None:
    """While one keyspace has no feed, it ages and stays restorable, and other generations still expire."""
    store = rig.in_directory()
    failing = Repository(rig, store, rig.create_keyspace(LINEARIZABLE))
    healthy = Repository(rig, store, rig.create_keyspace(LINEARIZABLE))
    both = Repository(rig, store, f"{failing.keyspace},{healthy.keyspace}")
    follow = "--follow --every 1s --exact-every 1s --keep-for 2s"

    def wait_deleted(generation: int) -> None:
        line = f"deleted generation {generation}"
        wait_for(f"the writer has {line}", lambda: line in rig.log.read_text().splitlines())

    def status_since(time_ms: int) -> int:
        return both.inspect(f"--list --max-age {now_ms() - time_ms}ms").returncode

    rig.load(failing.keyspace, {"early": "value"})
    saved = rig.contents(failing.keyspace)
    both.back_up()
    rig.run(f"keyspace alter {failing.keyspace} --feed off")
    failed_ms = now_ms()
    for repository in (failing, healthy):
        rig.load(repository.keyspace, {"late": "value"})
    with both.writer(follow):
        wait_deleted(2)
    assert status_since(failed_ms) == UNAVAILABLE, "a new generation hides the failing keyspace's age"
    failing.assert_restores(saved)
    healthy.assert_current()
    report = json.loads(rig.run(both.line("restore", "--overwrite --json")))
    assert len({point["generation"] for point in report["points"]}) == 2, report
    with both.writer(follow):
        rig.run(f"keyspace alter {failing.keyspace} --feed 1h")
        wait_deleted(1)
    assert status_since(failed_ms) == 0, "the keyspace still ages"
    failing.assert_current()
    healthy.assert_current()


def full_log(rig: Rig) -> None:
    """A writer that cannot print its points still stores the exact one."""
    repository = Repository(rig, rig.in_directory(), rig.create_keyspace(LINEARIZABLE))
    command = [str(rig.cluster.binary), *repository.line("backup").split()]
    writer = processes.start(command, Path("/dev/full"), rig.operator)
    assert writer.wait(timeout=120) == 0
    assert repository.newest_ms("exact_to_ms")
