"""Cases in which a command must fail with a clear error, and damage neither repository nor keyspace."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from urllib.error import HTTPError

from servers import wait_for

from contents import random_values
from rig import (
    CONFLICT,
    LINEARIZABLE,
    NOT_ALLOWED,
    UNREACHABLE,
    USAGE,
    Repository,
    Rig,
    assert_refused,
)
from stores import REPLY_TIMEOUT_S, Store

LATER_ROUNDS = 3
STALL_S = 10
SECRET = "only-the-identity-reveals-this"


def filled(rig: Rig, store: Store, keyspace: str = "", options: str = "") -> Repository:
    """A repository with several segments in one generation."""
    repository = Repository(rig, store, keyspace or rig.create_keyspace())
    for count in [500] + [1] * LATER_ROUNDS:
        rig.load(repository.keyspace, random_values(count))
        repository.back_up(options)
    assert len(store.segments()) > LATER_ROUNDS and len(repository.generations()) == 1, store.names()
    return repository


@contextmanager
def harmless(repository: Repository) -> Iterator[str]:
    """Yields a restore over the keyspace. The block must change neither the keyspace nor the repository."""
    rig = repository.rig
    # Even a partial restore would undo some of these writes.
    rig.load(repository.keyspace, random_values(500))
    contents = rig.contents(repository.keyspace)
    digests = repository.store.digests()
    yield repository.line("restore", "--overwrite")
    assert rig.contents(repository.keyspace) == contents, "a failed command has changed the keyspace"
    assert repository.store.digests() == digests, "a failed command has changed the repository"


def bad_segments(rig: Rig) -> None:
    """A missing, truncated, corrupt or foreign segment fails a restore before its first write."""
    for store in (rig.in_bucket(), rig.in_directory()):
        # The hardest to tell apart: the same keyspace of the same cluster, under the same names.
        foreign = filled(rig, rig.in_directory())
        repository = filled(rig, store, foreign.keyspace)
        expected = rig.contents(repository.keyspace)
        segments = store.segments()
        for name in (segments[0], segments[1], segments[-1]):
            intact = store.read(name)
            flipped = bytearray(intact)
            flipped[len(intact) * 3 // 4] ^= 1
            flaws: list[bytes | None] = [intact[:-1], intact[:9], bytes(flipped), foreign.store.read(name)]
            # The loss of the newest segment cannot be detected.
            if name != segments[-1]:
                flaws.append(None)
            for content in flaws:
                if content is None:
                    store.delete(name)
                else:
                    store.write(name, content)
                with harmless(repository) as restore:
                    refusal = rig.attempt(restore)
                    assert_refused(refusal, [USAGE], "segment")
                    advice = re.findall(r"--before \S+Z", refusal.stderr) or ["no restore point is left"]
                    assert_refused(repository.inspect("--verify"), [USAGE], "segment", advice[-1])
            store.write(name, intact)
        repository.verify()
        repository.assert_restores(expected)


def create_identity(file: Path) -> str:
    """Returns its recipient."""
    subprocess.run(["age-keygen", "-o", file], capture_output=True, check=True)
    return subprocess.check_output(["age-keygen", "-y", file], text=True).strip()


def encryption(rig: Rig) -> None:
    """Only the right identity restores an encrypted repository, and a writer needs only a recipient."""
    first, second, both = (rig.directory / f"{name}.identity" for name in ("first", "second", "both"))
    recipient = create_identity(first)
    successor = create_identity(second)
    both.write_text(first.read_text() + second.read_text())
    keyspace = rig.create_keyspace()
    rig.load(keyspace, {SECRET: SECRET})

    def reveals_secret(store: Store) -> bool:
        return any(SECRET.encode() in store.read(name) for name in store.segments())

    # The control shows that compression alone would not hide the text.
    plain = Repository(rig, rig.in_bucket(), keyspace)
    plain.back_up()
    assert reveals_secret(plain.store)
    repository = filled(rig, rig.in_bucket(), keyspace, f"--recipient {recipient}")
    assert not reveals_secret(repository.store)
    repository.assert_current(f"--identity {first}")
    with harmless(repository) as restore:
        assert_refused(rig.attempt(restore), [USAGE], "--identity")
        assert_refused(rig.attempt(f"{restore} --identity {second}"), [USAGE], "identity")
        assert_refused(rig.attempt(repository.line("backup")), [USAGE], "--recipient")
        assert_refused(rig.attempt(repository.line("backup", "--recipient age1nonsense")), [USAGE], "age")
    repository.back_up(f"--recipient {successor}")
    rig.run(f"backup --repository {repository.store.url} --verify --identity -", both.read_text())
    repository.assert_current(f"--identity {both}")
    with harmless(repository) as restore:
        assert_refused(rig.attempt(f"{restore} --identity {first}"), [USAGE], "identity")


def race_writers(repository: Repository) -> None:
    rig = repository.rig
    rig.log.write_text("")
    with (
        repository.writer("--follow --every 1s") as first,
        repository.writer("--follow --every 1s") as second,
    ):

        def has_loser() -> bool:
            rig.load(repository.keyspace, random_values(1))
            return first.poll() is not None or second.poll() is not None

        wait_for("one writer has exited", has_loser)
        assert {first.poll(), second.poll()} == {None, CONFLICT}, (first, second)
        assert "writer" in rig.log.read_text(), "the error does not mention the other writer"
        repository.write_and_wait("later")


def second_writer(rig: Rig) -> None:
    """Of two writers, one exits, and the other continues."""
    for store in (rig.in_bucket(), rig.in_directory()):
        repository = filled(rig, store)
        race_writers(repository)
        repository.back_up()
        repository.verify()
        repository.assert_current()


def unreachable_bucket(rig: Rig) -> None:
    """A bucket that refuses connections or credentials fails each command. A writer outlasts a stall."""
    repository = filled(rig, rig.in_bucket())
    url = repository.store.url
    with socket.socket() as closed, harmless(repository) as restore:
        # This reserves a port on which nothing listens.
        closed.bind(("127.0.0.1", 0))
        elsewhere = {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{closed.getsockname()[1]}"}
        for line in (repository.line("backup"), restore, f"backup --repository {url} --list"):
            assert_refused(rig.attempt(line, environment=elsewhere), [UNREACHABLE], "AWS_ENDPOINT_URL")
            refused = rig.attempt(line, environment={"AWS_SECRET_ACCESS_KEY": "mistyped"})
            assert_refused(refused, [NOT_ALLOWED, UNREACHABLE], "credentials")
    with repository.writer("--follow --every 1s") as writer:
        repository.write_and_wait("before")
        rig.server.process.send_signal(signal.SIGSTOP)
        try:
            rig.load(repository.keyspace, {"during": "value"})
            with suppress(subprocess.TimeoutExpired):
                writer.wait(STALL_S)
        finally:
            rig.server.process.send_signal(signal.SIGCONT)
        assert writer.poll() is None, f"the writer has exited with {writer.returncode}"
        repository.write_and_wait("after")
    repository.verify()
    repository.assert_current()


def late_feed(rig: Rig) -> None:
    """An absent keyspace fails one round, but a following writer waits for it, and then for its feed."""
    repository = Repository(rig, rig.in_directory(), f"db{next(rig.numbers)}")
    assert_refused(rig.attempt(repository.line("backup")), [USAGE], repository.keyspace)
    with repository.writer("--follow --every 1s"):
        wait_for("the writer waits", lambda: "not started" in rig.log.read_text())
        rig.run(f"keyspace create {repository.keyspace}")
        rig.wait_serving(repository.keyspace)
        wait_for("there is a copy", lambda: repository.inspect("--list --max-age 5m").returncode == 0)
        rig.run(f"keyspace alter {repository.keyspace} --feed 1h")
        repository.write_and_wait("later")


def has_status(node_port: int, keyspace: str, status: int) -> bool:
    url = f"http://127.0.0.1:{node_port + 1}/v1/feed/{keyspace}"
    request = urllib.request.Request(url, b'{"cursor":null}', {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=REPLY_TIMEOUT_S) as response:
            return bool(response.status == status)
    except HTTPError as error:
        return error.code == status


def dropped_keyspace(rig: Rig) -> None:
    """A named keyspace that is dropped during a run causes a warning, and fails the start of the next run."""
    repository = filled(rig, rig.in_directory())
    dropped = rig.create_keyspace(LINEARIZABLE)
    programs = rig.directory / f"programs-of-{dropped}"
    programs.mkdir()
    identity = programs / "identity"
    back_up = repository.line("backup", f"{dropped} --recipient {create_identity(identity)}")
    # The writer tries age at its start. The second call encrypts a segment, before the exact point.
    wrapper = programs / "age"
    wrapper.write_text(
        f"""#!/bin/sh
echo >> {programs}/calls
[ $(wc -l < {programs}/calls) -ne 2 ] || {rig.cluster.binary} keyspace drop {dropped} --yes >&2 < /dev/null
exec {shutil.which("age")} "$@"
"""
    )
    wrapper.chmod(0o700)
    result = rig.attempt(back_up, environment={"PATH": f"{programs}:{os.environ['PATH']}"})
    assert result.returncode == 0, result.stderr
    assert f"warning: not backed up: there is no keyspace {dropped}" in result.stderr, result.stderr
    repository.assert_current(f"--identity {identity}")
    assert_refused(rig.attempt(back_up), [USAGE], f"there is no keyspace {dropped}")


def grants(rig: Rig) -> None:
    """A feed needs a read grant, and no more, in `anser feed`, over HTTP and for a repository."""
    granted = Repository(rig, rig.in_directory(), rig.create_keyspace(LINEARIZABLE))
    denied = Repository(rig, rig.in_directory(), rig.create_keyspace())
    for repository in (granted, denied):
        rig.load(repository.keyspace, {SECRET: SECRET})
    # Under its own name, some commands would replace the client's profile with the operator's.
    profile = rig.cluster.directory / "reader.toml"
    profile.write_text((rig.cluster.directory / "client.toml").read_text())
    reader = f"--profile {profile}"
    cursor = rig.directory / "cursor"
    cursor.write_text(json.loads(rig.run(f"feed {denied.keyspace} {reader}").splitlines()[-1])["cursor"])
    # An HTTP client without a login has the name `default`.
    names = ["client", "default"]
    try:
        for name in names:
            rig.run(f"access grant {name} {granted.keyspace} read")
        for port in rig.cluster.ports:
            wait_for("HTTP refuses the feed", partial(has_status, port, denied.keyspace, 403))
            assert has_status(port, granted.keyspace, 200)
        for options in ("", "--from-now", "--follow", f"--cursor-file {cursor}"):
            result = rig.attempt(f"feed {denied.keyspace} {reader} {options}")
            assert_refused(result, [NOT_ALLOWED], denied.keyspace)
            assert not result.stdout
        assert_refused(rig.attempt(denied.line("backup", reader)), [NOT_ALLOWED])
        assert SECRET in rig.run(f"feed {granted.keyspace} {reader}")
        granted.back_up(reader)
        granted.assert_current()
    finally:
        for name in names:
            rig.run(f"access reset {name}")


def unreadable_operator_profile(rig: Rig) -> None:
    """A writer that cannot read the operator's profile beside its own saves the keys, and warns."""
    repository = Repository(rig, rig.in_directory(), rig.create_keyspace())
    rig.load(repository.keyspace, {"key": "value"})
    profiles = rig.directory / "profiles"
    shutil.copytree(rig.cluster.directory / "certs", profiles / "certs")
    shutil.copy(rig.cluster.directory / "client.toml", profiles)
    # Permissions would not stop root.
    (profiles / "operator.toml").mkdir()
    result = rig.attempt(repository.line("backup", f"--profile {profiles / 'client.toml'}"))
    assert result.returncode == 0 and "grants and revocations are not saved" in result.stderr, result.stderr
    repository.assert_current()
