"""The scenarios that change the number of nodes."""

import layout
import volumes
from control_plane import run, wait_for
from load import load, verify_rows, write_row
from mistakes import check_refused
from release import FIRST, GATEWAY, Release, is_ready


def scaling(release: Release) -> None:
    """3, 5, 3 and 5 nodes, and a deleted pod, under load."""
    release.values.append(GATEWAY)
    release.helm("install")
    three = release.settle(dc1=3)
    release.passed("helm install: 3 members")
    with load(release, through_service=True):
        release.helm("upgrade", "--set=nodes=5")
        five = release.settle(dc1=5)
        release.passed("helm upgrade: 5 members")

        release.helm("upgrade", "--set=nodes=3", "--wait")
        shrunk = release.settle(dc1=3)
        assert all(shrunk[name]["address"] == three[name]["address"] for name in three), "a pod restarted"
        release.passed("helm upgrade --wait: 3 members; the other volumes and keys are gone")

        release.helm("rollback", "--wait")
        again = release.settle(dc1=5)
        assert {name for name in five if five[name]["node"] != again[name]["node"]} == set(five) - set(three)
        release.passed("helm rollback --wait: 5 members; only the returned ones have new identities")

        run("kubectl", "delete", "pod", FIRST)
        before = again[FIRST]
        after = release.settle(dc1=5)[FIRST]
        assert before["node"] == after["node"] and before["address"] != after["address"], (before, after)
        release.passed("kubectl delete pod: same identity at a new address")
    verify_rows(release)


def unschedulable(release: Release) -> None:
    """New pods that wait for volumes."""
    release.helm("install", "--wait")
    release.settle(dc1=3)
    write_row(release)
    volumes.delete_free_volumes(release.api)
    release.helm("upgrade", "--set=nodes=5")
    wait_for("the join Job waits", lambda: "cannot reach" in release.log("anser-join"))
    release.helm("upgrade", "--set=nodes=3")
    log = release.log("anser-upgrade")
    assert 'job.batch "anser-join-' in log, log
    # Kubernetes may recreate the deleted claim of a pending pod. The next upgrade deletes it.
    wait_for("the pending pods are gone", lambda: len(release.node_pods()) == 3)
    release.helm("upgrade", "--set=nodes=3")
    release.settle(dc1=3)
    release.passed("reverting an upgrade whose pods await volumes: the hook deletes the running join Job")

    first_machine, second_machine, _ = layout.MACHINES
    volumes.create_volume(release.api, first_machine)
    release.helm("upgrade", "--set=nodes=5")
    wait_for("4 pods are ready", lambda: sum(map(is_ready, release.node_pods().values())) == 4)
    phases = sorted(pod["status"]["phase"] for pod in release.node_pods().values())
    assert phases == ["Pending", *["Running"] * 4] and len(release.members()) == 4, phases
    release.passed("one of two new pods cannot be scheduled: the other one has joined")
    volumes.create_volume(release.api, second_machine)
    release.settle(dc1=5)
    release.passed("the same Job joined the last pod once it had a volume")
    verify_rows(release)


def data_centres(release: Release) -> None:
    """Growing and shrinking in one upgrade, and removing a data centre."""
    release.helm("install", "--set=nodes=4", "--wait")
    release.settle(dc1=4)
    with load(release):
        release.helm("upgrade", "--set=dataCenters.dc1.nodes=3,dataCenters.dc2.nodes=3", "--wait")
        release.settle(dc1=3, dc2=3)
        release.passed("one upgrade shrinks dc1 to 3 nodes and adds dc2")
    check_refused(release, "--set=dataCenters.dc2.nodes=3", reason="--fewer-replicas")
    release.helm("upgrade", "--set=dataCenters.dc2.nodes=3,decommission.fewerReplicas=true", "--wait")
    release.restart_client()
    release.settle(dc2=3)
    release.passed("removing dc1 is refused, and works with decommission.fewerReplicas")
    verify_rows(release)
