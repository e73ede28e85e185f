"""The scenarios of changes that must be refused or be harmless."""

from control_plane import refused, run, wait_for
from load import load, verify_rows, write_row
from release import GATEWAY, Release

FOURTH = "anser-dc1-3"


def check_refused(release: Release, values: str, reason: str) -> None:
    keys = release.secret("node-keys")
    with refused("pre-upgrade"):
        release.helm("upgrade", values)
    log = release.log("anser-upgrade")
    assert reason in log and release.secret("node-keys") == keys, log


def refused_scaling(release: Release) -> None:
    """Wrong node counts, and a decommission that is cancelled."""
    release.values.append(GATEWAY)
    release.helm("install", "--set=nodes=4", "--wait")
    members = release.settle(dc1=4)
    with load(release, through_service=True):
        check_refused(release, "--set=nodes=2", reason="--fewer-replicas")
        check_refused(release, "--set=dataCenters.typo.nodes=4", reason="no node would be left")
    assert set(release.endpoints()) == set(members)
    release.passed(
        "too few nodes, and a misspelled data centre: refused, with every pod still in the Service"
    )
    # A rollback returns to the previous revision, even to a failed one.
    release.helm("upgrade", "--set=nodes=4")

    def is_leaving() -> bool:
        return ", leaving" in run(*release.client("cluster", "ring"))

    # The fourth node cannot hand over its replicas to one that it does not reach.
    with release.cut_off("anser-dc1-2"):
        with refused("pre-upgrade"):
            release.helm("upgrade", "--set=nodes=3", "--timeout=30s")
        wait_for("the decommission has begun", is_leaving)
        assert FOURTH not in release.endpoints()
        release.helm("rollback")
        wait_for("the decommission is cancelled", lambda: not is_leaving())
    release.settle(dc1=4)
    release.passed(
        "helm rollback after a timeout cancels the decommission, and returns the pod to the Service"
    )
    verify_rows(release)


def manual_changes(release: Release) -> None:
    """kubectl scale, an invalid setting, and a removal without Helm."""
    release.helm("install", "--set=nodes=4", "--wait")
    members = release.settle(dc1=4)
    write_row(release)

    run("kubectl", "scale", "statefulset/anser-dc1", "--replicas=3")
    wait_for("the fourth pod is gone", lambda: len(release.node_pods()) == 3)
    wait_for("the fourth node is dead", lambda: release.members()[FOURTH]["state"] == "dead")
    check_refused(release, "--set=nodes=3,rebalanceTimeout=10s", reason="--dead")
    run("kubectl", "scale", "statefulset/anser-dc1", "--replicas=5")
    wait_for("the fifth pod does not start", lambda: "No such file" in release.log("anser-dc1-4"))
    run("kubectl", "scale", "statefulset/anser-dc1", "--replicas=4")
    release.helm("upgrade", "--set=nodes=4", "--force-conflicts")
    again = release.settle(dc1=4)
    assert all(again[name]["node"] == members[name]["node"] for name in members)
    release.passed("kubectl scale down and up: the same members")

    release.helm("upgrade", "--set=nodes=4,settings.limits.memory=1KiB")
    wait_for("a node does not start", lambda: "1KiB" in release.log(FOURTH))
    release.helm("rollback", "--wait")
    release.settle(dc1=4)
    release.passed("an invalid setting stops one node; helm rollback repairs it")

    release.admin("cluster", "remove", FOURTH)
    # `kubectl scale` shares the ownership of the count until Helm changes it.
    release.helm("upgrade", "--set=nodes=3", "--wait", "--force-conflicts")
    release.settle(dc1=3)
    release.passed("an upgrade completes a removal that was made without it")
    verify_rows(release)
