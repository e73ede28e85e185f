"""Runs the manual's nginx configuration in front of a cluster with TLS and passwords.

Only its addresses and file names are replaced. It needs nginx and openssl.
"""

import base64
import gzip
import json
import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPResponse, HTTPSConnection
from pathlib import Path
from urllib.parse import quote

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "tests/kit"), str(ROOT / "tests/redis")]
import processes  # noqa: E402
import servers  # noqa: E402

HOST = "anser.example.com"
PASSWORD = "correct horse"
LOGIN = {"Authorization": "Basic " + base64.b64encode(f"web:{PASSWORD}".encode()).decode()}
VALUE_BYTES_MAX = 16 << 20
KEY_BYTES_MAX = 16 << 10


class Proxy:
    """A client of nginx."""

    def __init__(self, port: int, directory: Path) -> None:
        self.port = port
        self.context = ssl.create_default_context(cafile=directory / "cert.pem")

    def send(self, method: str, path: str, body: bytes | None = None, **headers: str) -> HTTPResponse:
        connection = HTTPSConnection("127.0.0.1", self.port, context=self.context, timeout=60)
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request(method, f"/v1/{path}", body, {"Host": HOST} | LOGIN | named)
        return connection.getresponse()

    def expect(
        self, status: int, method: str, path: str, body: bytes | None = None, **headers: str
    ) -> HTTPResponse:
        response = self.send(method, path, body, **headers)
        assert response.status == status, f"{method} {path[:80]}: {response.status} {response.read()[:300]!r}"
        return response


@contextmanager
def nginx(directory: Path, upstream_ports: list[int]) -> Iterator[Proxy]:
    page = (ROOT / "deploy/docs/nginx.md").read_text(encoding="utf-8")
    (config,) = re.findall(r"^```nginx\n(.*?)^```", page, re.DOTALL | re.MULTILINE)
    port = servers.free_ports()
    upstreams = iter(upstream_ports)
    config = re.sub(r"10\.0\.0\.\d:7480", lambda _: f"127.0.0.1:{next(upstreams)}", config)
    config = config.replace("listen 443", f"listen 127.0.0.1:{port}")
    config = re.sub(r"/etc/nginx/anser/[\w-]+\.(pem|key)", rf"{directory}/cert.\1", config)
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    temporary = " ".join(f"{kind}_temp_path {kind};" for kind in kinds)
    (directory / "nginx.conf").write_text(
        "daemon off; master_process off; pid nginx.pid; events {}\n"
        f"http {{ access_log off; {temporary}\n{config}}}"
    )
    program = shutil.which("nginx") or "/usr/sbin/nginx"
    command = [program, "-p", str(directory), "-e", "stderr", "-c", "nginx.conf"]
    subprocess.check_call([*command, "-t", "-q"])

    def listens() -> bool:
        with socket.create_connection(("127.0.0.1", port)):
            return True

    with processes.running(command, directory / "nginx.log"):
        servers.wait_for("nginx listens", listens)
        yield Proxy(port, directory)


def keys_and_values_pass_unchanged(proxy: Proxy) -> None:
    keys = [b"a/b", b"a//b", b"a/./b", b"a/c/../b", b"a+ %?#", b"\xff" * KEY_BYTES_MAX]
    for key in keys:
        proxy.expect(200, "PUT", f"kv/default/{quote(key, safe='')}", key)
    for key in keys:
        assert proxy.expect(200, "GET", f"kv/default/{quote(key, safe='')}").read() == key
    value = os.urandom(VALUE_BYTES_MAX)
    proxy.expect(200, "PUT", "kv/default/large?timeout=50s", value)
    assert proxy.expect(200, "GET", "kv/default/large?timeout=50s").read() == value
    proxy.expect(401, "GET", "kv/default/large", Authorization="")


def compare_and_set_survives_compression(proxy: Proxy) -> None:
    text = b"some text " * 50
    proxy.expect(200, "PUT", "kv/bank/page", text)
    found = proxy.expect(200, "GET", "kv/bank/page", Accept_Encoding="gzip")
    tag = found.headers["ETag"]
    assert tag.startswith("W/") and gzip.decompress(found.read()) == text
    proxy.expect(304, "GET", "kv/bank/page", If_None_Match=tag)
    for _ in range(3):
        proxy.expect(200, "PUT", "kv/bank/page", b"new", If_Match=tag, Idempotency_Key="edit")
    proxy.expect(412, "PUT", "kv/bank/page", b"stale", If_Match=tag)


def events_are_not_buffered(proxy: Proxy) -> None:
    with proxy.expect(200, "GET", "watch/default/flag", Accept_Encoding="gzip") as stream:
        events = (json.loads(line[len("data:") :]) for line in stream if line.startswith(b"data:"))
        assert not next(events)["found"]
        proxy.expect(200, "PUT", "kv/default/flag", b"on")
        assert next(events)["versions"][0]["value"] == "on"


def reads_fail_over(proxy: Proxy, cluster: servers.Cluster) -> None:
    cluster.stop(0)
    for _ in cluster.ports:
        assert proxy.expect(200, "GET", "kv/default/flag?timeout=30s").read() == b"on"


def write_is_never_sent_twice(directory: Path) -> None:
    """The upstream stands for nodes that crash after receiving a request."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "cert.pem", directory / "cert.key")
    methods: list[bytes] = []

    def drop_requests(listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                with context.wrap_socket(listener.accept()[0], server_side=True) as connection:
                    methods.append(connection.recv(4096).split()[0])

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=drop_requests, args=[listener], daemon=True).start()
        with nginx(directory, [listener.getsockname()[1]] * 3) as proxy:
            proxy.expect(502, "PUT", "kv/default/key", b"value")
            proxy.expect(502, "DELETE", "kv/default/key")
            assert methods == [b"PUT", b"DELETE"], methods
            stream = proxy.expect(200, "GET", "watch/default/page.html", Accept="text/event-stream")
            assert stream.headers["Content-Type"] == "text/event-stream"
            assert stream.read() == b"retry: 1000\n\n"


def create_secrets(binary: Path, directory: Path) -> None:
    """Configures the nodes through the environment. One certificate serves as every certificate and CA."""
    subject = ["-subj", f"/CN={HOST}", "-addext", f"subjectAltName=DNS:{HOST},IP:127.0.0.1"]
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "cert.key"]
    certify = ["openssl", "req", "-x509", "-out", "cert.pem", *key, *subject]
    subprocess.run(certify, cwd=directory, check=True, capture_output=True)
    add = [str(binary), "password", "add", "web", "--stdin", "--file", "passwords"]
    subprocess.run(add, cwd=directory, check=True, capture_output=True, input=PASSWORD.encode())
    os.environ["ANSER_REDIS_CERT"] = str(directory / "cert.pem")
    os.environ["ANSER_REDIS_KEY"] = str(directory / "cert.key")
    os.environ["ANSER_REDIS_PASSWORD_FILE"] = str(directory / "passwords")
    os.environ["ANSER_LISTEN_HTTP_HOSTS"] = HOST


def main() -> None:
    binary = servers.arguments(__doc__).parse_args().anser.resolve()
    with tempfile.TemporaryDirectory() as root:
        directory = Path(root)
        create_secrets(binary, directory)
        base = servers.free_ports()
        options = ["--port", str(base), "--linearizable", "bank", "--no-restart"]
        with processes.dev_cluster(binary, directory / "cluster", *options) as description:
            names = [node["node"] for node in description["nodes"]]
            cluster = servers.Cluster(binary, directory / "cluster", base, names)
            with nginx(directory, [port + 1 for port in cluster.ports]) as proxy:
                keys_and_values_pass_unchanged(proxy)
                compare_and_set_survives_compression(proxy)
                events_are_not_buffered(proxy)
                reads_fail_over(proxy, cluster)
        write_is_never_sent_twice(directory)
    print("the nginx configuration passed")


if __name__ == "__main__":
    main()
