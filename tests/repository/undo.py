"""Cases that undo a deploy or a drop in place."""

import json

from rig import LINEARIZABLE, MODES, USAGE, Repository, Rig, assert_equal, assert_refused, before, now_ms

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


def parts(rig: Rig) -> None:
    """Only all parts together can delete keys."""
    repository = Repository(rig, rig.in_directory(), rig.create_keyspace())
    rig.load(repository.keyspace, {f"key{index}": "good" for index in range(KEYS)})
    for part in ("1/2", "2/2"):
        repository.back_up(f"--part {part}")
    good = rig.contents(repository.keyspace)
    rig.load(repository.keyspace, {"new": "bad"})
    bad = rig.contents(repository.keyspace)
    undo = repository.line("restore", "--overwrite --delete-others --yes")
    assert_refused(rig.attempt(f"{undo} --part 1/2"), [USAGE], "parts", "nothing changed")
    assert_equal(rig.contents(repository.keyspace), bad)
    rig.run(undo)
    assert_equal(rig.contents(repository.keyspace), good)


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
