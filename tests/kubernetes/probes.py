"""The scenarios of the default values and of the kubelet's probes."""

import json
import subprocess
import urllib.request

from control_plane import DEADLINE_S, free_ports, run, wait_for
from load import load, verify_rows, write_row
from release import FIRST, GATEWAY, Release, is_ready


def defaults(release: Release) -> None:
    """The manual's first steps with the default values; a node that hangs."""
    release.helm("install", "--wait")
    members = release.settle(dc1=3)
    assert {member["zone"] for member in members.values()} == {"zone-a", "zone-b", "zone-c"}, members
    release.passed("helm install --wait: 3 members in 3 zones")

    for pod in members:
        log = run("kubectl", "logs", pod)
        assert "node started" in log and "memory target" not in log, log
    release.passed("kubectl logs: no node warns about its memory")

    run("kubectl", "exec", FIRST, "--", "anser", "put", "greeting", "hello", release.timeout)
    release.rows["greeting"] = "hello"
    (port,) = free_ports(1)
    url = f"http://127.0.0.1:{port}/api/v1/cluster"
    with subprocess.Popen(
        ["kubectl", "port-forward", FIRST, f"{port}:7401"], stdout=subprocess.DEVNULL
    ) as tunnel:
        try:
            wait_for(
                "the console answers", lambda: json.load(urllib.request.urlopen(url, timeout=DEADLINE_S))
            )
        finally:
            tunnel.terminate()
    release.passed("kubectl exec writes a key, and kubectl port-forward reaches the console")

    restarted = "--for=jsonpath={.status.containerStatuses[0].restartCount}=1"
    with release.frozen(FIRST):
        run("kubectl", "wait", f"pod/{FIRST}", restarted, f"--timeout={DEADLINE_S}s")
    release.settle(dc1=3)
    release.passed("the liveness probe restarted a frozen node")
    verify_rows(release)


def readiness(release: Release) -> None:
    """A pod that reaches no peer; the loss of all pods at once."""
    release.values.append(GATEWAY)
    release.helm("install", "--wait")
    members = release.settle(dc1=3)
    isolated = "anser-dc1-1"
    with release.cut_off(isolated):
        wait_for("the pod has left the Service", lambda: isolated not in release.endpoints())
        assert set(release.endpoints()) == set(members) - {isolated}
        assert run("kubectl", "exec", isolated, "--", "anser", "health").strip() == "ready"
        with load(release, through_service=True):
            wait_for("the clients have written", lambda: len(release.rows) > 100)
    release.settle(dc1=3)
    release.passed("a pod that passes /ready but reaches no peer leaves the Service, and returns afterwards")

    write_row(release)
    run("kubectl", "delete", "pods", "--selector=anser/dc")
    assert not any(map(is_ready, release.node_pods().values()))
    again = release.settle(dc1=3)
    assert all(again[name]["address"] != members[name]["address"] for name in members)
    release.passed("all pods deleted: the new ones found each other by name before any was ready")
    verify_rows(release)
