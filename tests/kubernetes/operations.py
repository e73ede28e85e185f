"""The scenarios of passwords, backups, and lost volumes and nodes."""

import gateway_clients
import volumes
from control_plane import refused, run, wait_for
from load import load, verify_rows, write_row
from release import FIRST, Release


def passwords_and_backups(release: Release) -> None:
    """The Redis Service with passwords; backups, also on a volume that is out of reach."""
    passwords = release.directory / "passwords"
    run("anser", "password", "add", "cache", f"--file={passwords}", "--stdin", stdin="test-password-1")
    run("kubectl", "create", "secret", "generic", "passwords", f"--from-file={passwords}")
    volumes.create_claim(release.api, "backups")
    release.helm("install", "--wait")
    members = release.settle(dc1=3)
    release.values.append("--set=redis.enabled=true,redis.passwordSecret=passwords")
    with load(release):
        release.helm("upgrade", "--set=backup.enabled=true,backup.claim=backups,backup.keep=2", "--wait")
        restarted = release.settle(dc1=3)
    assert all(restarted[name]["address"] != members[name]["address"] for name in members)
    release.passed("helm upgrade --wait enables the gateway: every pod restarted")
    key, value = write_row(release)
    check_redis(release, key, value)
    check_backups(release, key, value)
    check_repository(release, key, value)

    volumes.create_claim(release.api, "lost", volumes.create_volume(release.api, "lost-machine"))
    release.helm("upgrade", "--set=backup.enabled=true,backup.claim=lost")
    release.admin("keyspace", "create", "orders")
    release.passed("an operator command runs while the machine with the backups is gone")
    verify_rows(release)


def check_redis(release: Release, key: str, value: str) -> None:
    tls = gateway_clients.tls_context(release, has_certificate=False)
    for pod, address in release.endpoints().items():
        with gateway_clients.connect(tls, pod, address, gateway_clients.REDIS_PORT) as stream:
            stream.sendall(f"GET {key}\r\nAUTH cache test-password-1\r\nGET {key}\r\nQUIT\r\n".encode())
            refusal, *replies = stream.makefile().read().splitlines()
        assert refusal.startswith("-NOAUTH"), refusal
        assert replies == ["+OK", f"${len(value)}", value, "+OK"], replies
    release.passed("Redis Service: all 3 endpoints serve over TLS, and only after a login")


def check_backups(release: Release, key: str, value: str) -> None:
    history = []
    for _ in range(3):
        release.complete(release.run_cron_job("backup"))
        files = volumes.claim_directory(release.api, "backups").iterdir()
        history.append(sorted(path.name for path in files if path.name != "lost+found"))
    assert history[-1] == [files[-1] for files in history[1:]], history
    release.admin(
        "restore", f"/backups/{history[-1][-1]}", "--keyspace=default", "--into=copy", pod="restore"
    )
    assert run(*release.client("get", f"copy/{key}", release.timeout)).strip() == value
    release.passed("backup CronJob: 3 runs keep the newest 2 files; the operator restored one")


def check_repository(release: Release, key: str, value: str) -> None:
    identity = release.directory / "backup.key"
    run("age-keygen", "--output", identity)
    recipient = run("age-keygen", "-y", identity).strip()
    release.admin("keyspace", "alter", "default", "--feed=1h")
    values = "--set=backup.enabled=true,backup.claim=backups,backup.repository=/backups/shop"
    release.helm("upgrade", f"{values},backup.recipients={{{recipient}}}", "--wait")
    repository = "--repository=/backups/shop"
    writer = ("kubectl", "exec", "deployment/anser-backup-writer", "--", "anser")
    wait_for("there is a restore point", lambda: run(*writer, "backup", repository, "--list", "--max-age=5m"))
    run("kubectl", "create", "secret", "generic", "anser-backup-identity", f"--from-file={identity}")
    options = ("--identity=/identity/backup.key", "--keyspace=default", "--into=point")
    release.admin("restore", repository, *options, pod="repository")
    assert run(*release.client("get", f"point/{key}", release.timeout)).strip() == value
    release.passed("backup Deployment: the operator restored a point of its encrypted repository")


def replace_volume(pod: str) -> None:
    run("kubectl", "delete", "pvc", f"data-{pod}", "--wait=false")
    run("kubectl", "delete", "pod", pod)


def remove_as_dead(release: Release, pod: str) -> None:
    with release.cut_off(pod):
        wait_for("the node is dead", lambda: release.members()[pod]["state"] == "dead")
        release.admin("cluster", "remove", pod, "--dead")


def lost_nodes(release: Release) -> None:
    """A lost volume; a node that was removed as dead; reinstallation."""
    release.helm("install", "--set=nodes=4", "--wait")
    members = release.settle(dc1=4)
    for _ in range(20):
        write_row(release)
    volume = volumes.claim_directory(release.api, f"data-{FIRST}")
    replace_volume(FIRST)
    release.settle(dc1=4)
    assert volumes.claim_directory(release.api, f"data-{FIRST}") != volume
    release.passed("a node with a new volume rebuilt its replicas")

    lost = "anser-dc1-1"
    remove_as_dead(release, lost)
    release.helm("upgrade", "--set=nodes=4")
    replace_volume(lost)
    returned = release.settle(dc1=4)
    assert [name for name in members if members[name]["node"] != returned[name]["node"]] == [lost]
    release.passed("a node that was removed as dead returned under its name, with a new identity")

    release.helm("uninstall")
    wait_for("the pods are gone", lambda: not release.node_pods())
    with refused("belongs to no node"):
        release.helm("install", "--set=nodes=3")
    release.helm("install", "--set=nodes=4", "--wait")
    again = release.settle(dc1=4)
    assert all(again[name]["node"] == returned[name]["node"] for name in returned)
    release.passed("helm uninstall, then install: the same members")
    verify_rows(release)
