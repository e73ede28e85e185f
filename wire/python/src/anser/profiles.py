"""The addresses of a cluster and the credentials for it, and the profiles that hold them."""

import os
import re
import ssl
import tomllib
from base64 import b64encode
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

# The port of `anser node --gateways`, and of the Helm chart.
API_PORT = 7480
# `HOST:PORT`, where the host may be an IPv6 address in brackets.
ADDRESS = re.compile(r"(\[[0-9a-fA-F:.]+\]|[\w.-]+):([0-9]{1,5})")


@dataclass(frozen=True)
class Cluster:
    # Such as `https://n1.example.net:7480`, nearest first.
    urls: Sequence[str]
    tls: ssl.SSLContext | None = None
    # A name and its password.
    login: tuple[str, str] | None = field(default=None, repr=False)

    def __post_init__(self) -> None:
        if not self.urls or not all(url.startswith(("http://", "https://")) for url in self.urls):
            raise ValueError("expected a list of URLs, such as ['http://127.0.0.1:7401']")

    def headers(self) -> dict[str, str]:
        if self.login is None:
            return {}
        return {"Authorization": f"Basic {b64encode(':'.join(self.login).encode()).decode()}"}


def read_profile(
    path: str | Path | None = None, *, port: int | None = None, ca: str | Path | None = None
) -> Cluster:
    """Reads a profile, by default that of the `anser` command.

    `port` is that of the HTTP API, by default 7480. The profile of `anser dev` needs none. `ca` verifies
    the API's certificate, if the cluster's CA has not issued it.
    """
    file = _default_path() if path is None else Path(path)
    try:
        return _cluster_of(file, port, ca)
    except ValueError as error:
        raise ValueError(f"profile {file}: {error}") from None


def _cluster_of(file: Path, port: int | None, ca: str | Path | None) -> Cluster:
    profile = tomllib.loads(file.read_text(encoding="utf-8-sig"))
    addresses = [_parse_address(text) for text in _setting(profile, "cluster", "addresses", list)]
    if port is None and file.with_name("dev.json").exists():
        return Cluster([f"http://{host}:{quic_port + 1}" for host, quic_port in addresses])

    def pem(name: str) -> Path:
        return _resolve(file.parent, _setting(profile, "tls", name, str))

    tls = _load_tls(Path(ca) if ca else pem("ca"), pem("cert"), pem("key"))
    return Cluster([f"https://{host}:{port or API_PORT}" for host, _ in addresses], tls)


def _setting(profile: dict[str, Any], table: str, name: str, kind: type) -> Any:
    section = profile.get(table)
    value = section.get(name) if isinstance(section, dict) else None
    if not value or not isinstance(value, kind):
        raise ValueError(f"set {table}.{name} to {'a list of addresses' if kind is list else 'a path'}")
    return value


def _parse_address(text: object) -> tuple[str, int]:
    match = ADDRESS.fullmatch(str(text))
    if match is None:
        raise ValueError(f"expected an address such as 10.0.0.1:7400, not {text!r}")
    return match[1], int(match[2])


def _load_tls(ca: Path, cert: Path, key: Path) -> ssl.SSLContext:
    try:
        tls = ssl.create_default_context(cafile=ca)
        tls.load_cert_chain(cert, key)
    except OSError as error:
        # The errors of `ssl` name no file.
        raise ValueError(f"{error}; check the files {ca}, {cert} and {key}") from None
    return tls


def _default_path() -> Path:
    if path := os.environ.get("ANSER_PROFILE"):
        return _resolve(Path(), path)
    config = _resolve(Path(), os.environ.get("XDG_CONFIG_HOME") or "~/.config")
    for file in (Path("anser-dev/client.toml"), config / "anser/client.toml"):
        if file.exists():
            return file
    raise FileNotFoundError("no profile found; start a local cluster with `anser dev`, or set ANSER_PROFILE")


def _resolve(directory: Path, path: str) -> Path:
    return directory / os.path.expanduser(re.sub(r"^\$(HOME|\{HOME\})/", "~/", path))
