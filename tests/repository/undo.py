"""Cases that undo a deploy or a drop in place."""

import json
import os
import re
import shutil
import subprocess

from servers import wait_for

from rig import (
    CONFLICT,
    LINEARIZABLE,
    MODES,
    USAGE,
    Repository,
    Rig,
    assert_equal,
    assert_refused,
    before,
    now_ms,
)

KEYS = 50


def deploy(rig: Rig) -> None:
    """One command returns a prefix or a keyspace to a point, and only after its dry run and its question."""
    for mode in MODES:
        repository = Repository(rig, rig.in_bucket(), rig.create_keyspace(mode))
        keyspace = repository.keyspace
        connection = rig.connect(keyspace)
        rig.load(keyspace, {f"{kind}:{index}": "good" for kind in ("order", "cart") for index in range(KEYS)})
        repository.back_up()
        good = rig.contents(keyspace)
        undo = repository.line("restore", f"{before(now_ms())} --overwrite --delete-others")
        rig.load(keyspace, {"order:1": "bad", "order:new": "bad", "cart:1": "bad", "cart:new": "bad"})
        connection.require("DEL", "order:2")
        connection.require("HSET", "order:hash", "field", "bad")
        connection.require("INCR", "order:counter")
        repository.back_up()
        bad = rig.contents(keyspace)

        preview = json.loads(rig.run(f"{undo} --prefix order: --dry-run --json"))
        assert (preview["restored"], preview["deleted"]) == (KEYS, 3), preview
        assert preview["points"][0]["consistency"] == ("snapshot" if mode == LINEARIZABLE else "per_key")
        for answer in ("", "no\n"):
            refused = rig.attempt(undo, answer)
            assert_refused(refused, [USAGE], "--yes")
            assert f"write {2 * KEYS} keys and delete 4" in refused.stderr, refused.stderr
        assert_equal(rig.contents(keyspace), bad)

        rig.run(f"{undo} --prefix order:", "yes\n")
        orders = {key: value for key, value in good.items() if key.startswith("order:")}
        carts = {key: value for key, value in bad.items() if key.startswith("cart:")}
        assert_equal(rig.contents(keyspace), orders | carts)
        assert json.loads(rig.run(f"{undo} --yes --json"))["deleted"] == 1
        assert_equal(rig.contents(keyspace), good)


def drop(rig: Rig) -> None:
    """A dropped keyspace gets its grants back, except those of names that were revoked since."""
    repository = Repository(rig, rig.in_directory(), rig.create_keyspace())
    keyspace = repository.keyspace
    back_up = f"backup --repository {repository.store.url} --keyspace {rig.create_keyspace()}"
    names = ("shop", "revoked-earlier", "revoked-later")
    try:
        for name in names:
            rig.run(f"access grant {name} {keyspace} write")
        rig.run(f"{back_up} {keyspace}")
        restore = repository.line("restore", f"{before(now_ms())} --access --json")
        rig.run(f"keyspace drop {keyspace} --yes")
        rig.run("access revoke revoked-earlier")
        rig.run(back_up)
        rig.run("access revoke revoked-later")
        assert json.loads(rig.run(restore))["access"]["restored"] == ["revoked-earlier", "shop"]
        granted = [line for line in rig.run("access list").splitlines() if keyspace in line]
        assert granted == [f"shop: {keyspace}=write"], granted
    finally:
        for name in names:
            rig.run(f"access reset {name}")


def interrupted_drop(rig: Rig) -> None:
    """A restore completes the grants of an empty replacement, as a killed one leaves it, and of no other."""
    other = rig.create_keyspace()
    names = ("cart", "shop")
    # What happens to the new keyspace, and the grants that it ends with.
    cases = [
        ("", ["cart=write", "shop=write"]),
        ("backup", ["cart=write", "shop=write"]),
        ("access grant cart {} write", ["cart=write", "shop=write"]),
        ("access grant cart {} read", ["cart=read"]),
        ("put {}/new value", []),
    ]
    for step, expected in cases:
        repository = Repository(rig, rig.in_directory(), rig.create_keyspace())
        keyspace = repository.keyspace
        back_up = f"backup --repository {repository.store.url} --keyspace {other} {keyspace}"
        try:
            for name in names:
                rig.run(f"access grant {name} {keyspace} write")
            rig.run(back_up)
            restore = repository.line("restore", f"{before(now_ms())} --access --overwrite")
            rig.run(f"keyspace drop {keyspace} --yes")
            rig.run(f"keyspace create {keyspace} --feed 1h")
            rig.wait_serving(keyspace)
            if step:
                rig.run(back_up if step == "backup" else step.format(keyspace))
            rig.run(restore)
            lines = [line for line in rig.run("access list").splitlines() if keyspace in line]
            assert [line.replace(f": {keyspace}", "") for line in lines] == expected, (step, lines)
        finally:
            for name in names:
                rig.run(f"access reset {name}")


def drop_without_access(rig: Rig) -> None:
    """A restore that leaves a dropped keyspace without its grants prints the commands that return them."""
    repository = Repository(rig, rig.in_directory(), rig.create_keyspace())
    keyspace = repository.keyspace
    names = ("shop", "thief")
    try:
        for name in names:
            rig.run(f"access grant {name} {keyspace} write")
        rig.load(keyspace, {"key": "value"})
        repository.back_up()
        rig.run(f"keyspace drop {keyspace} --yes")
        rig.run("access revoke thief")
        for options in ("", "--access --overwrite"):
            warnings = rig.attempt(repository.line("restore", options)).stderr
            commands = re.findall("`anser (access grant [^`]*)`", warnings)
            assert commands == [f"access grant shop {keyspace} write"], warnings
        rig.run(commands[0])
        assert f"shop: {keyspace}=write" in rig.run("access list")
    finally:
        for name in names:
            rig.run(f"access reset {name}")


def replaced_target(rig: Rig) -> None:
    """A restore fails if its keyspace is dropped and created again between two of its writes."""
    keyspace = rig.create_keyspace()
    # Random values fill several blocks of the file.
    rig.load(keyspace, {f"key{index}": os.urandom(50_000).hex() for index in range(KEYS)})
    file = rig.directory / f"{keyspace}.anser"
    rig.run(f"backup {file} --keyspace {keyspace}")
    saved = file.read_bytes()
    target = rig.create_keyspace()
    command = [str(rig.cluster.binary), "restore", "-", "--keyspace", keyspace, "--into", target]
    environment = {**os.environ, **rig.operator}
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as restore:
        assert restore.stdin
        restore.stdin.write(saved[:-1])
        restore.stdin.flush()
        wait_for("the restore has written a key", lambda: bool(rig.contents(target)))
        rig.run(f"keyspace drop {target} --yes")
        rig.run(f"keyspace create {target}")
        rig.wait_serving(target)
        errors = restore.communicate(saved[-1:])[1].decode()
    assert restore.returncode == CONFLICT and "dropped during the restore" in errors, errors


def lost_generation(rig: Rig) -> None:
    """The loss of a generation, or of its last segment, fails the verification and the undo to its period."""
    keyspace, *others = (rig.create_keyspace() for _ in range(3))
    whole = rig.directory / f"generations-of-{keyspace}"
    times_ms = []
    # Each keyspace that is left out starts a generation.
    for index, selected in enumerate([others, others, others[:1], others[:1], []]):
        rig.load(keyspace, {f"key{index}": "good"})
        rig.run(f"backup --repository {whole} --keyspace {keyspace} {' '.join(selected)}")
        times_ms.append(now_ms())
    rig.run(f"backup --repository {whole} --verify")
    good = rig.contents(keyspace)
    second_generation = list(whole.glob("0000000002/*"))
    end_of_first = max(whole.glob("0000000001/*"))
    for lost, time_ms in ((second_generation, times_ms[3]), ([end_of_first], times_ms[1])):
        copy = shutil.copytree(whole, whole.with_suffix(f".{time_ms}"))
        for segment in lost:
            os.remove(copy / segment.relative_to(whole))
        assert_refused(rig.attempt(f"backup --repository {copy} --verify"), [USAGE], "put the originals back")
        undo = f"restore --repository {copy} --keyspace {keyspace} --overwrite --delete-others --yes"
        assert_refused(rig.attempt(f"{undo} {before(time_ms)}"), [USAGE], "--before", "nothing changed")
        assert_equal(rig.contents(keyspace), good)
        rig.run(undo)


def old_copy(rig: Rig) -> None:
    """The dry run, the question and the undo say that a keyspace without a feed returns to its copy."""
    repository = Repository(rig, rig.in_directory(), rig.create_keyspace())
    rig.run(f"keyspace alter {repository.keyspace} --feed off")
    repository.back_up()
    for options in ("--dry-run", "", "--yes"):
        result = rig.attempt(repository.line("restore", f"--overwrite --delete-others {options}"))
        before_question = result.stderr.partition("Type yes")[0]
        assert "good writes since that copy are undone" in before_question, result.stderr


def parts(rig: Rig) -> None:
    """Only all parts together can delete keys. A lost part fails a restore, and an unknown one does not."""
    repository = Repository(rig, rig.in_directory(), rig.create_keyspace())
    rig.load(repository.keyspace, {f"key{index}": "good" for index in range(KEYS)})
    for part in ("1/2", "2/2"):
        repository.back_up(f"--part {part}")
        repository.restore()
    good = rig.contents(repository.keyspace)
    rig.load(repository.keyspace, {"new": "bad"})
    bad = rig.contents(repository.keyspace)
    undo = repository.line("restore", "--overwrite --delete-others --yes")
    assert_refused(rig.attempt(f"{undo} --part 1/2"), [USAGE], "parts", "nothing changed")
    assert_equal(rig.contents(repository.keyspace), bad)
    rig.run(undo)
    assert_equal(rig.contents(repository.keyspace), good)
    shutil.rmtree(f"{repository.store.url}/part-1-of-2")
    restore = repository.line("restore", "--overwrite")
    assert_refused(rig.attempt(restore), [USAGE], "part 1/2", "--part")
    rig.run(f"{restore} --part 2/2")


def unfit_target(rig: Rig) -> None:
    """A keyspace that cannot hold a hash gets no key, unless the point or the prefix has no hash."""
    repository = Repository(rig, rig.in_directory(), rig.create_keyspace())
    connection = rig.connect(repository.keyspace)
    rig.load(repository.keyspace, {f"key{index}": "value" for index in range(KEYS)})
    connection.require("HSET", "hash", "field", "value")
    repository.back_up()
    target = rig.create_keyspace("--blind reject")
    restore = repository.line("restore", f"--into {target} --overwrite")
    assert_refused(rig.attempt(restore), [USAGE], "--blind supersede", "nothing changed")
    assert not rig.contents(target)
    rig.run(f"{restore} --prefix key4")
    assert len(rig.contents(target)) == 11
    connection.require("DEL", "hash")
    repository.back_up()
    rig.run(restore)
    assert_equal(rig.contents(target), rig.contents(repository.keyspace))
