"""The addresses of a cluster and the credentials for it, and the profiles that hold them."""

import os
import re
import ssl
import tomllib
from base64 import b64encode
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path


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

    A profile lacks the `port` of the HTTP API, so only that of `anser dev` works without one. `ca` verifies
    the API's certificate, if the cluster's CA has not issued it.
    """
    file = _default_path() if path is None else Path(path)
    profile = tomllib.loads(file.read_text(encoding="utf-8"))
    try:
        addresses = [address.rpartition(":") for address in profile["cluster"]["addresses"]]
        files = {name: _resolve(file.parent, profile["tls"][name]) for name in ("ca", "cert", "key")}
    except KeyError as missing:
        raise ValueError(f"profile {file}: {missing} is missing") from None
    if port is not None:
        tls = ssl.create_default_context(cafile=ca or files["ca"])
        tls.load_cert_chain(files["cert"], files["key"])
        return Cluster([f"https://{host}:{port}" for host, _, _ in addresses], tls)
    if not file.with_name("dev.json").exists():
        raise ValueError(f"profile {file}: pass `port`, the port of the nodes' `[listen] api`")
    return Cluster([f"http://{host}:{int(quic_port) + 1}" for host, _, quic_port in addresses])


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
