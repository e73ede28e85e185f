"""A real Kubernetes control plane, a client of its API, and the means to run commands against it."""

import argparse
import json
import os
import secrets
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "kit"))
import processes

ROOT = Path(__file__).resolve().parents[2]
CHART = str(ROOT / "deploy/helm")
NAMESPACE = "shop"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
SERVICE_NETWORK = "10.96.0.0/24"
DEADLINE_S = 300
POLL_S = 1.0

Object = dict[str, Any]


def arguments(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--tools", type=Path, help="the directory with helm, kubectl, etcd and kube-*")
    return parser


class CommandFailed(Exception):
    """A command exited with a failure status. The message has its output."""


def run(*command: str | Path, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=2 * DEADLINE_S)
    if done.returncode != 0:
        words = " ".join(map(str, command))
        raise CommandFailed(f"status {done.returncode} from {words}\n{done.stdout}{done.stderr}")
    return done.stdout


@contextmanager
def refused(reason: str) -> Iterator[None]:
    """Expects a command to fail with `reason` in its output."""
    try:
        yield
    except CommandFailed as failure:
        assert reason in str(failure).partition("\n")[2], f"expected {reason!r}, got {failure}"
    else:
        raise AssertionError(f"a command succeeded that should have failed with {reason!r}")


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    error = None
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (OSError, CommandFailed) as failure:
            error = failure
        time.sleep(POLL_S)
    raise TimeoutError(f"timed out waiting until {what}") from error


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [server.getsockname()[1] for server in servers]


class Api:
    """A client of the API server that a kubeconfig file of `ControlPlane` names."""

    def __init__(self, config: Path) -> None:
        settings = json.loads(config.read_text())
        cluster = settings["clusters"][0]["cluster"]
        self.url: str = cluster["server"]
        self.token: str = settings["users"][0]["user"]["token"]
        self.tls = ssl.create_default_context(cafile=cluster["certificate-authority"])

    def request(self, method: str, path: str, body: Object | None = None) -> Object:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, headers, method=method)
        with urllib.request.urlopen(request, timeout=DEADLINE_S, context=self.tls) as response:
            answer: Object = json.load(response)
            return answer

    def objects(self, resource: str, group: str = CORE) -> dict[str, Object]:
        """The objects of a resource by name; by default, of a core resource in the namespace."""
        items = self.request("GET", f"{group}/{resource}")["items"]
        return {item["metadata"]["name"]: item for item in items}

    def endpoints(self, service: str) -> dict[str, str]:
        """The address of each pod to which a Service sends new connections."""
        selected = f"endpointslices?labelSelector=kubernetes.io/service-name%3D{service}"
        slices = self.objects(selected, f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}").values()
        endpoints = [endpoint for item in slices for endpoint in item.get("endpoints") or []]
        ready = [endpoint for endpoint in endpoints if endpoint["conditions"].get("ready")]
        return {endpoint["targetRef"]["name"]: endpoint["addresses"][0] for endpoint in ready}

    def create_namespace(self) -> None:
        """Creates the namespace, which enforces the restricted Pod Security Standard."""
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.request("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})


class ControlPlane(Api):
    """etcd and an API server."""

    def __init__(self, directory: Path, stack: ExitStack, host: str, port: int) -> None:
        self.directory = directory
        self.stack = stack
        self.host = host
        self.port = port
        self.ca = directory / "ca.pem"
        self.cert = directory / "server.pem"
        self.key = directory / "server.key"
        self.config = directory / "kubeconfig"
        self.create_certificates()
        cluster = {"server": f"https://{host}:{port}", "certificate-authority": str(self.ca)}
        context = {"cluster": "test", "user": "test", "namespace": NAMESPACE}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": secrets.token_hex()}}],
            "contexts": [{"name": "test", "context": context}],
            "current-context": "test",
        }
        self.config.touch(0o600)
        self.config.write_text(json.dumps(config))
        super().__init__(self.config)
        # These keep the tools away from the user's own clusters and caches.
        os.environ.update(KUBECONFIG=str(self.config), KUBECACHEDIR=str(directory / "cache"))
        for name in [name for name in os.environ if name.startswith("HELM_")]:
            del os.environ[name]

    def create_certificates(self) -> None:
        create = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes".split()
        ca_key = self.directory / "ca.key"
        run(*create, "-subj=/CN=ca", "-addext=keyUsage=keyCertSign", "-out", self.ca, "-keyout", ca_key)
        run(
            *create,
            *("-subj=/CN=server", "-CA", self.ca, "-CAkey", ca_key),
            *(f"-addext=subjectAltName=IP:{self.host}", "-addext=basicConstraints=CA:FALSE"),
            *("-out", self.cert, "-keyout", self.key),
        )

    def spawn(self, program: str, *options: str, log: str = "") -> None:
        path = self.directory / f"{log or program}.log"
        self.stack.enter_context(processes.running([program, *options], path))

    def start(self) -> None:
        etcd, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
        self.spawn(
            "etcd",
            f"--data-dir={self.directory}/etcd",
            f"--listen-client-urls={etcd}",
            f"--advertise-client-urls={etcd}",
            f"--listen-peer-urls={peer}",
        )
        (self.directory / "tokens").write_text(f"{self.token},test,test,system:masters\n")
        self.spawn(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            f"--bind-address={self.host}",
            f"--advertise-address={self.host}",
            "--endpoint-reconciler-type=none",
            f"--secure-port={self.port}",
            f"--tls-cert-file={self.cert}",
            f"--tls-private-key-file={self.key}",
            f"--token-auth-file={self.directory}/tokens",
            "--authorization-mode=RBAC",
            f"--service-account-issuer={self.url}",
            f"--service-account-key-file={self.cert}",
            f"--service-account-signing-key-file={self.key}",
            f"--service-cluster-ip-range={SERVICE_NETWORK}",
            f"--kubelet-client-certificate={self.cert}",
            f"--kubelet-client-key={self.key}",
            "--kubelet-preferred-address-types=InternalIP",
            # Copies a machine's zone to its pods. It is on by default from Kubernetes 1.35.
            "--feature-gates=PodTopologyLabelsAdmission=true",
        )
        wait_for("the API server is ready", lambda: run("kubectl", "get", "--raw=/readyz"))
        self.create_namespace()

    def start_controllers(self) -> None:
        shared = (f"--kubeconfig={self.config}", "--secure-port=0", "--leader-elect=false")
        plugins = f"--flex-volume-plugin-dir={self.directory}/plugins"
        self.spawn("kube-controller-manager", *shared, plugins, f"--root-ca-file={self.ca}")
        # The scheduler can overlook a new volume, and by default tries such a pod again only after 5 minutes.
        self.spawn("kube-scheduler", *shared, "--pod-max-in-unschedulable-pods-duration=10s")


@contextmanager
def control_plane(tools: Path | None) -> Iterator[ControlPlane]:
    """Runs a control plane without machines on loopback, in a temporary directory."""
    if tools:
        os.environ["PATH"] = f"{tools.resolve()}{os.pathsep}{os.environ['PATH']}"
    # Unwinds on SIGTERM too, so that no process is left behind.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ["no_proxy"] = os.environ["NO_PROXY"] = "*"
    with tempfile.TemporaryDirectory(prefix="anser-kubernetes-") as directory, ExitStack() as stack:
        plane = ControlPlane(Path(directory), stack, "127.0.0.1", free_ports(1)[0])
        try:
            plane.start()
        except TimeoutError:
            for log in plane.directory.glob("*.log"):
                print(f"--- {log.name}\n{log.read_text()[-2000:]}")
            raise
        yield plane
