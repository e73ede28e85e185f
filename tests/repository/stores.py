"""The places that hold repositories: directories, and a bucket of SeaweedFS on loopback."""

import hashlib
import json
import os
import random
import re
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.error import HTTPError

import processes
from servers import wait_for

BUCKET = "backups"
SERVICES = ["master", "volume", "filer", "s3"]
# Each service also has a gRPC port, and a Unix socket in /tmp that is named after that port. The ports are
# random because runs in different network namespaces share that directory.
FIRST_PORTS = range(10_000, 19_000, len(SERVICES))
GRPC_OFFSET = 10_000
REPLY_TIMEOUT_S = 60
OBJECTS_MAX = 100_000
# The bit of a directory in Go's file modes.
DIRECTORY_MODE = 1 << 31


class Store(ABC):
    """The objects of one repository."""

    url: str

    @abstractmethod
    def names(self) -> list[str]: ...

    @abstractmethod
    def read(self, name: str) -> bytes: ...

    @abstractmethod
    def write(self, name: str, content: bytes) -> None: ...

    @abstractmethod
    def delete(self, name: str) -> None: ...

    def segments(self) -> list[str]:
        """The names of the segments, oldest first."""
        names = [name for name in self.names() if re.fullmatch(r"\d+/\d+", name)]
        return sorted(names, key=lambda name: [int(number) for number in name.split("/")])

    def digests(self) -> dict[str, str]:
        return {name: hashlib.sha256(self.read(name)).hexdigest() for name in self.segments()}


class Directory(Store):
    def __init__(self, path: Path) -> None:
        self.path = path
        self.url = str(path)

    def names(self) -> list[str]:
        return [str(file.relative_to(self.path)) for file in self.path.glob("*/*")]

    def read(self, name: str) -> bytes:
        return (self.path / name).read_bytes()

    def write(self, name: str, content: bytes) -> None:
        (self.path / name).write_bytes(content)

    def delete(self, name: str) -> None:
        (self.path / name).unlink()


class Server(NamedTuple):
    process: processes.Process
    ports: dict[str, int]

    def request(self, service: str, method: str, path: str, body: bytes | None = None) -> bytes:
        url = f"http://127.0.0.1:{self.ports[service]}/{path}"
        headers = {"Accept": "application/json"}
        if body is not None:
            headers["Content-Type"] = "application/octet-stream"
        request = urllib.request.Request(url, body, headers, method=method)
        with urllib.request.urlopen(request, timeout=REPLY_TIMEOUT_S) as response:
            return bytes(response.read())


class Prefix(Store):
    """A prefix in the bucket. The test reaches its objects through the filer, which needs no signatures."""

    def __init__(self, server: Server, prefix: str) -> None:
        self.server = server
        self.url = f"s3://{BUCKET}/{prefix}"
        self.path = f"buckets/{BUCKET}/{prefix}/"

    def names(self, folder: str = "") -> list[str]:
        try:
            listing = self.server.request("filer", "GET", f"{self.path}{folder}?limit={OBJECTS_MAX}")
        except HTTPError as error:
            if error.code == 404:
                return []
            raise
        names: list[str] = []
        for entry in json.loads(listing)["Entries"] or []:
            name = folder + entry["FullPath"].rpartition("/")[2]
            names += self.names(f"{name}/") if entry["Mode"] & DIRECTORY_MODE else [name]
        return names

    def read(self, name: str) -> bytes:
        return self.server.request("filer", "GET", self.path + name)

    def write(self, name: str, content: bytes) -> None:
        self.server.request("filer", "PUT", self.path + name, content)

    def delete(self, name: str) -> None:
        self.server.request("filer", "DELETE", self.path + name)


def set_environment(port: int) -> None:
    """Gives all later processes the credentials and the endpoint, so that none looks for them elsewhere."""
    for name in list(os.environ):
        if name.startswith("AWS_") or name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ.update(
        AWS_ACCESS_KEY_ID="test",
        AWS_SECRET_ACCESS_KEY="secret-of-the-test",
        AWS_REGION="us-east-1",
        AWS_ENDPOINT_URL=f"http://127.0.0.1:{port}",
    )


@contextmanager
def seaweedfs(weed: str, directory: Path) -> Iterator[Server]:
    """Runs the server with one bucket. Needs a network namespace, in which all ports are free."""
    first = random.choice(FIRST_PORTS)
    ports = {service: first + index for index, service in enumerate(SERVICES)}
    set_environment(ports["s3"])
    directory.mkdir()
    command = [weed, "-logtostderr", "server", f"-dir={directory}", "-ip=127.0.0.1", "-s3"]
    command += [f"-{service}.port={port}" for service, port in ports.items()]
    command += [f"-{service}.localSocket={directory}/{service}.sock" for service in ("filer", "s3")]
    command += ["-master.peers=none", "-master.telemetry=false", "-s3.port.iceberg=0"]
    command += ["-master.volumeSizeLimitMB=1024", "-volume.max=32"]
    server = Server(processes.start(command, directory / "log"), ports)

    def accepts_objects() -> bool:
        server.request("s3", "GET", "status")
        # The first upload may still wait for about 15 s.
        return "fid" in json.loads(server.request("master", "GET", f"dir/assign?collection={BUCKET}"))

    try:
        wait_for("SeaweedFS accepts objects", accepts_objects)
        server.request("filer", "POST", f"buckets/{BUCKET}/")
        yield server
    finally:
        processes.kill(server.process)
        for service, port in ports.items():
            Path(f"/tmp/seaweedfs-{service}-grpc-{port + GRPC_OFFSET}.sock").unlink(missing_ok=True)
