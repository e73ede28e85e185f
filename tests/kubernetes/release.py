"""The Helm release `anser` on the test's Kubernetes cluster."""

import base64
import json
import os
import shutil
import signal
import socket
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import layout
import volumes
from control_plane import CHART, DEADLINE_S, NAMESPACE, Api, CommandFailed, Object, run, wait_for

IMAGE = f"{layout.NAME}:anser"
VALUES = (
    f"--set=image.repository={layout.NAME},image.tag=anser",
    f"--set=kubectlImage={layout.NAME}:kubectl,certificates.clients={{web}}",
)
GATEWAY = "--set=redis.enabled=true,redis.httpApi=true"
FIRST = "anser-dc1-0"


def is_ready(pod: Object) -> bool:
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def released_chart(version: str) -> Path:
    return layout.RELEASED_CHARTS / version / "deploy/helm"


class Release:
    def __init__(self, api: Api, request_timeout: str) -> None:
        """Starts with an empty namespace and unused volumes."""
        self.api = api
        self.timeout = f"--timeout={request_timeout}"
        self.directory = Path(tempfile.mkdtemp())
        # The options of every installation and upgrade.
        self.values: list[str] = [*VALUES]
        # The keys and values that the cluster has acknowledged.
        self.rows: dict[str, str] = {}
        run("kubectl", "delete", "namespace", NAMESPACE, "--ignore-not-found", f"--timeout={DEADLINE_S}s")
        api.create_namespace()
        volumes.provision(api)
        self.started_ns = time.time_ns()

    def passed(self, text: str) -> None:
        print(f"{(time.time_ns() - self.started_ns) / 1e9:4.0f} s  {text}", flush=True)

    def helm(self, verb: str, *options: str, chart: str | Path = CHART) -> None:
        source = (chart, *self.values) if verb in ("install", "upgrade") else ()
        run("helm", verb, "anser", *source, f"--timeout={DEADLINE_S}s", *options)

    def secret(self, name: str) -> dict[str, bytes]:
        secret = self.api.objects("secrets")[f"anser-{name}"]
        return {file: base64.b64decode(data) for file, data in secret.get("data", {}).items()}

    def client_directory(self) -> Path:
        """The files of the application's Secret, as they were at the first call."""
        directory = self.directory / "web"
        if not directory.exists():
            staged = Path(tempfile.mkdtemp(dir=self.directory))
            for name, data in self.secret("client-web").items():
                (staged / name).write_bytes(data)
            shutil.move(staged, directory)
        return directory

    def restart_client(self) -> None:
        """Makes the application read its Secret again, whose profile lists the current nodes."""
        shutil.rmtree(self.client_directory())

    def client(self, *words: str) -> list[str]:
        """The command line that runs `anser` as an application, which finds the nodes through DNS."""
        return ["anser", *words, f"--profile={self.client_directory()}/client.toml"]

    def admin(self, *words: str, pod: str = "admin") -> None:
        """Runs `anser` as the operator, as the manual does. `pod` is a key of the chart's ConfigMap."""
        overrides = self.api.objects("configmaps")["anser-config"]["data"][pod]
        options = ("--rm", "-i", "--restart=Never", f"--image={IMAGE}", "--override-type=strategic")
        run("kubectl", "run", "anser-admin", *options, f"--overrides={overrides}", "--", *words)

    def run_cron_job(self, name: str) -> str:
        """Starts a run of a CronJob, and returns its Job."""
        job = f"{name}-{time.time_ns()}"
        run("kubectl", "create", "job", job, f"--from=cronjob/anser-{name}")
        return f"job/{job}"

    def complete(self, *jobs: str) -> None:
        run("kubectl", "wait", *jobs, "--for=condition=complete", f"--timeout={DEADLINE_S}s")

    def node_pods(self) -> dict[str, Object]:
        return self.api.objects("pods?labelSelector=anser/dc")

    def uids(self) -> dict[str, str]:
        return {name: pod["metadata"]["uid"] for name, pod in self.node_pods().items()}

    def endpoints(self) -> dict[str, str]:
        return self.api.endpoints("anser-redis")

    def status(self) -> Object:
        status: Object = json.loads(run(*self.client("cluster", "status", "--json")))
        return status

    def members(self) -> dict[str, Object]:
        return {member["name"]: member for member in self.status()["members"]}

    def settle(self, **counts: int) -> dict[str, Object]:
        """Waits until exactly these nodes are ready pods, live members and volumes. Returns the members."""
        names = {f"anser-{dc}-{index}" for dc, count in counts.items() for index in range(count)}
        members: dict[str, Object] = {}

        def are_ready() -> bool:
            pods = self.node_pods()
            return set(pods) == names and all(map(is_ready, pods.values()))

        def are_members() -> bool:
            nonlocal members
            status = self.status()
            members = {member["name"]: member for member in status["members"]}
            are_serving = all(
                member["state"] == "alive" and member["replicas"] for member in members.values()
            )
            return set(members) == names and are_serving and status["moving"] == 0

        def have_volumes() -> bool:
            claims = self.api.objects("persistentvolumeclaims")
            return {claim.removeprefix("data-") for claim in claims if claim.startswith("data-")} == names

        wait_for(f"the ready pods are {sorted(names)}", are_ready)
        self.complete("job", "--selector=app.kubernetes.io/component=join")
        wait_for(f"the members are {sorted(names)}", are_members)
        wait_for(f"the volumes are those of {sorted(names)}", have_volumes)
        if "anser-redis" in self.api.objects("services"):
            wait_for(f"the endpoints are {sorted(names)}", lambda: set(self.endpoints()) == names)
        assert set(self.secret("node-keys")) == {f"{name}.key" for name in names}
        return members

    def logs(self) -> list[tuple[str, str]]:
        """The name and the output of each pod that this release has had, oldest first."""
        found = []
        for directory in sorted(layout.POD_LOGS.glob("*")):
            started_ns, pod = directory.name.split("_")
            if int(started_ns) > self.started_ns:
                files = sorted(directory.iterdir(), key=lambda file: file.stat().st_mtime_ns)
                found.append((pod, "".join(file.read_text() for file in files)))
        return found

    def log(self, prefix: str) -> str:
        """The output of the newest pod whose name starts with `prefix`."""
        return next((text for pod, text in reversed(self.logs()) if pod.startswith(prefix)), "")

    def process(self, name: str) -> int:
        """The process ID of a pod's node."""
        pod = self.node_pods()[name]
        container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        runtime = layout.runtime_socket(pod["spec"]["nodeName"])
        tasks = run("ctr", f"--address={runtime}", "--namespace=k8s.io", "tasks", "list")
        return next(int(line.split()[1]) for line in tasks.splitlines() if line.startswith(container))

    @contextmanager
    def frozen(self, pod: str) -> Iterator[None]:
        """Meanwhile, the pod's node does not run. After a minute, its liveness probe has it killed."""
        process = self.process(pod)
        os.kill(process, signal.SIGSTOP)
        try:
            yield
        finally:
            with suppress(ProcessLookupError):
                os.kill(process, signal.SIGCONT)

    @contextmanager
    def cut_off(self, pod: str) -> Iterator[None]:
        """Meanwhile, the pod sends no UDP, and so no QUIC. Its probes and its gateway remain reachable."""
        rule = ("nsenter", f"--target={self.process(pod)}", "--net", "ip", "rule")
        no_udp = ("ipproto", str(socket.IPPROTO_UDP), "unreachable")
        run(*rule, "add", *no_udp)
        try:
            yield
        finally:
            # The node may have ended.
            with suppress(CommandFailed):
                run(*rule, "delete", *no_udp)
