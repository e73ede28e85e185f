"""Generates a client from the OpenAPI description, and checks that it keeps values intact."""

import importlib
import io
import os
import subprocess
import sys
import tempfile
from base64 import b64decode
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "redis"))
import servers

VALUES = [bytes(range(256)), b"\xff\xfe\0", b"", "\ufeffgr\u00fc\u00df\r\n".encode(), b'{"a": 1}']


def generate(url: str, directory: Path) -> None:
    """Creates the package `generated`, and makes it importable."""
    tools = Path(sys.executable).parent
    command = [str(tools / "openapi-python-client"), "generate", "--url", f"{url}/v1/openapi.json"]
    options = ["--meta", "none", "--output-path", "generated", "--fail-on-warning"]
    path = {"PATH": f"{tools}:{os.environ['PATH']}"}
    subprocess.check_call([*command, *options], cwd=directory, env=os.environ | path)
    sys.path.append(str(directory))


def check_values(url: str) -> None:
    client = importlib.import_module("generated").Client(url, raise_on_unexpected_status=True)
    file = importlib.import_module("generated.types").File
    put = importlib.import_module("generated.api.keys.put_key").sync
    get = importlib.import_module("generated.api.keys.get_key").sync
    for value in VALUES:
        put("default", "a/b c", client=client, body=file(io.BytesIO(value)))
        found = get("default", "a/b c", client=client)
        assert isinstance(found, file) and found.payload.read() == value, f"{value!r} came back as {found!r}"
    for value in VALUES:
        put("default", "siblings", client=client, body=file(io.BytesIO(value)), anser_context="none")
    versions = get("default", "siblings", client=client).versions
    assert sorted(b64decode(version.value_base64) for version in versions) == sorted(VALUES)
    assert get("default", "absent", client=client).type_ == "urn:anser:problem:key-not-found"
    entry = importlib.import_module("generated.api.keys.get_entry").sync
    for key, count in [("absent", 0), ("a/b c", 1), ("siblings", len(VALUES))]:
        assert len(entry("default", key, client=client).versions) == count


def main() -> None:
    binary = servers.arguments(__doc__).parse_args().anser.resolve()
    os.environ["no_proxy"] = "127.0.0.1"
    with servers.anser(binary, "--nodes", "1") as cluster, tempfile.TemporaryDirectory() as scratch:
        url = f"http://127.0.0.1:{cluster.ports[0] + 1}"
        generate(url, Path(scratch))
        check_values(url)
    print("the generated client kept every value intact")


if __name__ == "__main__":
    main()
