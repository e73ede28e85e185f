"""The scenarios that replace the pods of one and of several data centres."""

import itertools
import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from control_plane import CORE, Object, refused, run, wait_for
from load import load, verify_rows
from release import GATEWAY, Release, is_ready, released_chart

LAYOUT = "--set=dataCenters.dc1.nodes=2,dataCenters.dc2.nodes=2"
SETTING = "--set=settings.log.format=json"
PODS = ["anser-dc1-1", "anser-dc1-0", "anser-dc2-1", "anser-dc2-0"]
SAMPLE_S = 0.5


def rolling_update(release: Release) -> None:
    """An upgrade from the chart of 0.4.0, and a new setting, under load."""
    order = ["anser-dc1-2", "anser-dc1-1", "anser-dc1-0"]
    release.values.append(GATEWAY)
    release.helm("install", "--wait", chart=released_chart("0.4.0"))
    release.settle(dc1=3)
    release.passed("helm install of the chart 0.4.0: 3 members")

    # The pods of that chart stop without a delay, so the Service's clients may lose a request.
    with load(release), replacing(release, order) as history:
        release.helm("upgrade", "--reuse-values", "--wait")
    assert min(len(endpoints) for _, endpoints in history) == 2, "the new selector has dropped the old pods"
    for pod in release.node_pods().values():
        probe = pod["spec"]["containers"][0]["readinessProbe"]
        assert probe["httpGet"]["path"] == "/ready?quorum&min_nodes=3"
    release.settle(dc1=3)
    release.passed("helm upgrade --reuse-values: the Service always had 2 of the 3 pods")

    with load(release, through_service=True), replacing(release, order):
        release.helm("upgrade", SETTING, "--wait")
        release.passed("helm upgrade --wait with a new setting: every pod was replaced, one at a time")
    release.settle(dc1=3)
    verify_rows(release)


def rollouts(release: Release) -> None:
    """Two data centres: an upgrade from the chart of 0.3.0, failed updates, restarts and evictions."""
    # Its StatefulSets have the default update strategy, and a disruption budget each.
    release.helm("install", LAYOUT, "--wait", chart=released_chart("0.3.0"))
    release.settle(dc1=2, dc2=2)
    release.passed("helm install of the chart 0.3.0: 2 members in each of 2 data centres")

    # Of two nodes, neither has a local quorum without the other. Each must stay ready nevertheless.
    release.values.append(LAYOUT)
    with load(release), replacing(release, PODS):
        release.helm("upgrade", SETTING, "--wait")
    release.passed("helm upgrade --wait: every pod was replaced, one at a time, and dc1 before dc2")

    # No machine has this label, so the update stops at the first pod of dc2.
    selector = "--output=jsonpath={.spec.nodeSelector}"
    with replacing(release, [*PODS[:3], PODS[2], *PODS[:2]]):
        release.helm("upgrade", "--set=dataCenters.dc2.nodeSelector.pool=none")
        wait_for("a pod of dc2 is pending", lambda: run("kubectl", "get", "pod", PODS[2], selector))
        release.helm("rollback", "--wait")
    release.passed("helm rollback --wait of a stuck update: repaired dc2 first, and then reverted dc1")

    with replacing(release, PODS[2:]):
        before = release.uids()
        run("kubectl", "rollout", "restart", "statefulset/anser-dc2")
        wait_for("dc2 has restarted", lambda: release.uids().get(PODS[3]) != before[PODS[3]])
        wait_for("every pod is ready", lambda: not down(release))
    release.passed("kubectl rollout restart: the pods of dc2 were replaced")

    check_budget(release)
    release.settle(dc1=2, dc2=2)
    verify_rows(release)


def rollback_without_quorum(release: Release) -> None:
    """Two data centres: a wrong setting that leaves a healthy pod without a quorum, and so not ready."""
    release.values.append("--set=dataCenters.dc1.nodes=2,dataCenters.dc2.nodes=1")
    release.helm("install", "--wait")
    release.settle(dc1=2, dc2=1)
    before = release.uids()
    release.helm("upgrade", "--set=settings.limits.memory=1KiB")
    wait_for("a node does not start", lambda: "1KiB" in release.log(PODS[0]))
    wait_for("its peer is not ready", lambda: not is_ready(release.node_pods()[PODS[1]]))
    release.helm("rollback", "--wait")
    release.settle(dc1=2, dc2=1)
    assert [name for name, uid in release.uids().items() if uid != before[name]] == [PODS[0]]
    release.passed("helm rollback --wait replaced only the crashing pod")


def down(release: Release) -> list[str]:
    pods = release.node_pods()
    return [name for name in PODS if name not in pods or not is_ready(pods[name])]


@contextmanager
def replacing(release: Release, expected: list[str]) -> Iterator[list[tuple[Object, dict[str, str]]]]:
    """Meanwhile, exactly these pods are replaced in this order, and no two are ever down together.

    Yields a growing list of samples, each with the pods and the Service's endpoints.
    """
    stop = threading.Event()
    history = [(release.node_pods(), release.endpoints())]
    count = len(history[0][0])

    def sample() -> None:
        while not stop.wait(SAMPLE_S):
            history.append((release.node_pods(), release.endpoints()))

    with ThreadPoolExecutor() as pool:
        sampler = pool.submit(sample)
        try:
            yield history
            history.append((release.node_pods(), release.endpoints()))
            assert sum(map(is_ready, release.node_pods().values())) == count, "a pod is not ready yet"
        finally:
            stop.set()
    sampler.result()
    for pods, _ in history:
        ready = [name for name, pod in pods.items() if is_ready(pod)]
        assert len(ready) >= count - 1, f"only {ready} were ready"
    seen = dict.fromkeys((name, pod["metadata"]["uid"]) for pods, _ in history for name, pod in pods.items())
    replaced = [name for name, _ in itertools.islice(seen, count, None)]
    assert replaced == expected, replaced


def check_budget(release: Release) -> None:
    def evict(pod: str) -> None:
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
        run("kubectl", "create", f"--raw={CORE}/pods/{pod}/eviction", "--filename=-", stdin=eviction)

    allowed = "--for=jsonpath={.status.disruptionsAllowed}=1"
    run("kubectl", "wait", "poddisruptionbudget/anser-nodes", allowed)
    with release.frozen("anser-dc1-0"):
        wait_for("a pod of dc1 is not ready", lambda: down(release))
        run("kubectl", "wait", "poddisruptionbudget/anser-nodes", allowed.replace("=1", "=0"))
        with refused("disruption budget"):
            evict("anser-dc2-0")
    run("kubectl", "wait", "poddisruptionbudget/anser-nodes", allowed, "--timeout=2m")
    evict("anser-dc2-0")
    release.passed("a pod of dc2 can be evicted only while all pods of dc1 are ready")
