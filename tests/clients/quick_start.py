"""Runs the quick start of deploy/README.md, up to its Python program, and then tries other stock clients.

Loopback addresses stand for the machines, and `machine.sh` for apt, ssh and systemd. The package and its unit
are therefore not covered; `tests/packages` does that.

It needs Linux, a package index for pip, Node.js 20 and curl.
"""

import os
import re
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import textwrap
from collections.abc import Iterator
from contextlib import chdir, contextmanager, suppress
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
sys.path += [str(ROOT / "tests/kit"), str(ROOT / "tests/redis")]
import servers  # noqa: E402

COMMANDS_MAX = 10
WITHIN_S = 300
# It replaces 10.0.0, so that the documented ports are free.
NETWORK = f"127.74.{os.getpid() % 256}"
JAVASCRIPT = f"""
import * as anser from "{(ROOT / "wire/javascript/src/index.js").as_uri()}";
const db = new anser.Client(anser.readProfile({{ path: "web/web.toml" }}));
console.log(await db.keyspace("default", anser.TEXT).get("greeting"));
db.close();
"""


def documented_commands() -> list[str]:
    page = (ROOT / "deploy/README.md").read_text(encoding="utf-8")
    section = page[page.index("## Quick start") : page.index("### Add machines")]
    blocks = re.findall(r"^ *```sh\n(.*?)^ *```", section, re.DOTALL | re.MULTILINE)
    commands = []
    pending = ""
    for line in "".join(map(textwrap.dedent, blocks)).splitlines(keepends=True):
        pending += line
        # Bash complains about an unfinished function or here-document.
        if not subprocess.run(["bash", "-n"], input=pending, capture_output=True, text=True).stderr:
            commands.append(pending.replace("10.0.0.", f"{NETWORK}."))
            pending = ""
    assert not pending, f"unfinished command: {pending}"
    return commands


def prepare_machine(binary: Path) -> None:
    """Fills the working directory with a checkout and its package, and the path with the stand-ins."""
    packages = Path("anser/target/packages")
    packages.mkdir(parents=True)
    (packages / "anser_0.deb").symlink_to(binary)
    Path("anser/wire").symlink_to(ROOT / "wire")
    tools = Path("bin").resolve()
    tools.mkdir()
    for tool in ("apt", "scp", "ssh", "systemctl"):
        (tools / tool).symlink_to(HERE / "machine.sh")
    os.environ["PATH"] = f"{tools}:{os.environ['PATH']}"
    os.environ.pop("ANSER_PROFILE", None)


@contextmanager
def cluster_of(commands: list[str]) -> Iterator[str]:
    """Runs the commands in one shell, and yields their output. At the end, kills what they have started."""
    output = Path("output.txt")
    with output.open("w") as file:
        script = ["bash", "-e", "-c", "".join(commands)]
        shell = subprocess.Popen(script, stdin=subprocess.DEVNULL, stdout=file, start_new_session=True)
    try:
        assert shell.wait(WITHIN_S) == 0, f"a command failed, after this output:\n{output.read_text()}"
        yield output.read_text()
    except BaseException:
        for log in [*Path().glob("*.log"), *Path().glob("*/node.log")]:
            print(f"--- {log}\n{log.read_text()}", file=sys.stderr)
        raise
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)


def run(*command: str) -> str:
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=WITHIN_S, check=True)
    return done.stdout.strip()


def ping(host: str, expected_name: str) -> bytes:
    context = ssl.create_default_context(cafile="web/ca.pem")
    # The default from Python 3.13 on.
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.load_cert_chain("web/web.pem", "web/web.key")
    with (
        socket.create_connection((host, 6379), WITHIN_S) as plain,
        context.wrap_socket(plain, server_hostname=expected_name) as tls,
    ):
        tls.sendall(b"PING\r\n")
        return tls.recv(64)


def try_other_clients(node: str) -> None:
    run(*"anser certs client web --ca certs --dir web".split())
    assert run(*"anser get greeting --timeout 30s --profile web/web.toml".split()) == "hello"
    assert run(node, "--input-type=module", "--eval", JAVASCRIPT) == "hello"
    curl = "curl -fsS --noproxy * --retry 5 --cacert web/ca.pem --cert web/web.pem --key web/web.key".split()
    for host in (f"{NETWORK}.{number}" for number in (1, 2, 3)):
        assert run(*curl, f"https://{host}:7480/v1/kv/default/greeting") == "hello"
        assert ping(host, host) == b"+PONG\r\n"
    with suppress(ssl.SSLCertVerificationError):
        ping(f"{NETWORK}.1", f"{NETWORK}.2")
        raise AssertionError("a node's certificate names the address of another node")


def main() -> None:
    parser = servers.arguments(__doc__)
    parser.add_argument("--node", type=Path, default=ROOT / "target/node/bin/node")
    arguments = parser.parse_args()
    binary = arguments.anser.resolve()
    node = str(arguments.node.resolve())
    commands = documented_commands()
    assert len(commands) <= COMMANDS_MAX, f"the quick start has {len(commands)} commands"
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory, chdir(directory):
        prepare_machine(binary)
        with cluster_of(commands) as output:
            assert output.endswith("\nhello\n"), output
            try_other_clients(node)
    print(f"quick start: {len(commands)} commands and the stock clients passed")


if __name__ == "__main__":
    main()
