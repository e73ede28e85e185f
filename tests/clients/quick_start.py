"""Runs the commands of deploy/README.md, "First production cluster", and checks the result of each section.

The quick start must reach its Python program within ten commands. The test then tries other stock clients,
restores a backup, sees the alerts notice a stopped node, and replaces that node.

Loopback addresses stand for the machines, and `machine.sh` for apt, ssh and systemd. The package and its
units are therefore not covered; `tests/packages` does that.

It needs Linux, a package index for pip, Node.js 20, curl, age and Prometheus.
"""

import json
import os
import re
import select
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable, Iterator
from contextlib import chdir, contextmanager, suppress
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
sys.path += [str(ROOT / "tests/kit"), str(ROOT / "tests/redis")]
import servers  # noqa: E402

COMMANDS_MAX = 10
WITHIN_S = 300
POLL_INTERVAL_S = 1
# It replaces 10.0.0, so that the documented ports are free.
NETWORK = f"127.74.{os.getpid() % 256}"
MANAGEMENT_MACHINE = f"{NETWORK}.10"
# The sections whose commands do not run here. tests/packages builds the packages.
SKIPPED_SECTIONS = {"Before you begin", "Details"}
OUTAGE_ALERTS = {"AnserNodeNotScraped", "AnserMemberNotAlive"}
JAVASCRIPT = f"""
import * as anser from "{(ROOT / "wire/javascript/src/index.js").as_uri()}";
const db = new anser.Client(anser.readProfile({{ path: "web/web.toml" }}));
console.log(await db.keyspace("default", anser.TEXT).get("greeting"));
db.close();
"""


def split_commands(section: str) -> list[str]:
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


def documented_commands() -> dict[str, list[str]]:
    """The commands of each section that has any, in the order of the page."""
    page = (ROOT / "deploy/README.md").read_text(encoding="utf-8")
    sections = dict(section.split("\n", 1) for section in page.split("\n## ")[1:])
    commands = {title: split_commands(text) for title, text in sections.items()}
    return {title: found for title, found in commands.items() if found and title not in SKIPPED_SECTIONS}


def with_local_paths(command: str) -> str:
    """Moves the system directories of the management machine below the working directory."""
    if command.startswith("start_node()"):
        # Its paths are on a node, where the stand-in for ssh moves them.
        return command
    return re.sub(r"(?<=[ =])/(?=etc/|usr/|var/)", f"{Path.cwd()}/", command)


def prepare_machine(binary: Path) -> None:
    """Fills the working directory with a checkout and its package, and the path with the stand-ins."""
    packages = Path("anser/target/packages")
    packages.mkdir(parents=True)
    (packages / "anser_0.deb").symlink_to(binary)
    Path("anser/wire").symlink_to(ROOT / "wire")
    Path("usr/share/doc").mkdir(parents=True)
    Path("usr/share/doc/anser").symlink_to(ROOT)
    tools = Path("usr/bin").resolve()
    tools.mkdir()
    for tool in ("apt", "chown", "scp", "ssh", "systemctl"):
        (tools / tool).symlink_to(HERE / "machine.sh")
    os.environ["PATH"] = f"{tools}:{os.environ['PATH']}"
    os.environ["MACHINE"] = MANAGEMENT_MACHINE
    os.environ.pop("ANSER_PROFILE", None)


class Shell:
    """The one shell in which the reader of the page types its commands."""

    def __init__(self) -> None:
        self.process = subprocess.Popen(
            ["bash", "-e"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
        )

    def run(self, command: str) -> str:
        """Returns the output of a command, which must succeed."""
        assert self.process.stdin and self.process.stdout
        # Bash does not exit by itself if the first command of an `&&` list fails.
        script = f'{{\n{with_local_paths(command)}\n}} < /dev/null > output.txt\necho "$?"\n'
        self.process.stdin.write(script)
        self.process.stdin.flush()
        has_ended = select.select([self.process.stdout], [], [], WITHIN_S)[0]
        status = self.process.stdout.readline() if has_ended else None
        output = Path("output.txt").read_text()
        assert status == "0\n", f"this command failed or hung:\n{command}after this output:\n{output}"
        return output.strip()

    def run_all(self, commands: list[str]) -> list[str]:
        return [self.run(command) for command in commands]


@contextmanager
def open_shell() -> Iterator[Shell]:
    """At the end, kills everything that the shell has started."""
    shell = Shell()
    try:
        yield shell
    except BaseException:
        for log in [*Path().glob("*.log"), *Path().glob("*/anser.log")]:
            print(f"--- {log}\n{log.read_text()}", file=sys.stderr)
        raise
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.process.pid, signal.SIGKILL)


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
    assert run(node, "--input-type=module", "--eval", JAVASCRIPT) == "hello"
    curl = "curl -fsS --noproxy * --retry 5 --cacert web/ca.pem --cert web/web.pem --key web/web.key".split()
    for host in (f"{NETWORK}.{number}" for number in (1, 2, 3)):
        assert run(*curl, f"https://{host}:7480/v1/kv/default/greeting") == "hello"
        assert ping(host, host) == b"+PONG\r\n"
    with suppress(ssl.SSLCertVerificationError):
        ping(f"{NETWORK}.1", f"{NETWORK}.2")
        raise AssertionError("a node's certificate names the address of another node")


def query(expression: str, label: str) -> set[str]:
    """The values of a label in the result of a Prometheus query."""
    url = f"http://{MANAGEMENT_MACHINE}:9090/api/v1/query"
    reply = run("curl", "-fsS", "--noproxy", "*", "--data-urlencode", f"query={expression}", url)
    return {series["metric"][label] for series in json.loads(reply)["data"]["result"]}


def wait_for(expected: set[str], observe: Callable[[], set[str]]) -> None:
    deadline = time.monotonic() + WITHIN_S
    while (actual := observe()) != expected:
        assert time.monotonic() < deadline, f"expected {expected}, and found {actual}"
        time.sleep(POLL_INTERVAL_S)


def wait_for_healthy_monitoring(nodes: list[int]) -> None:
    """Waits until Prometheus scrapes these nodes, the issuer and the backup, and reports no outage."""
    targets = {f"{NETWORK}.{number}:7401" for number in nodes}
    targets |= {f"{MANAGEMENT_MACHINE}:{port}" for port in (7391, 7392)}
    wait_for(targets, lambda: query("up == 1", "instance"))
    wait_for(set(), lambda: query("ALERTS", "alertname") & OUTAGE_ALERTS)


def check_rules_are_loaded() -> None:
    """Prometheus ignores a rule file that does not exist."""
    url = f"http://{MANAGEMENT_MACHINE}:9090/api/v1/rules"
    groups = json.loads(run("curl", "-fsS", "--noproxy", "*", url))["data"]["groups"]
    loaded = {Path(group["file"]).name for group in groups}
    assert loaded == {"anser-alerts.yml", "anser-issuer-alerts.yml", "anser-repository-alerts.yml"}, loaded


def replace_node(shell: Shell, commands: list[str]) -> None:
    stop, get, status, *replacement = commands
    shell.run(stop)
    assert shell.run(get) == "hello"
    # An alert is pending at first, and fires only after minutes. tests/alerts checks those delays.
    wait_for(OUTAGE_ALERTS, lambda: query("ALERTS", "alertname") & OUTAGE_ALERTS)
    assert "has been down since" in shell.run(status)
    assert shell.run_all(replacement)[-1] == "hello"
    members = shell.run(status)
    assert f"{NETWORK}.4:" in members and f"{NETWORK}.3:" not in members, members
    wait_for_healthy_monitoring([1, 2, 4])


def follow_page(shell: Shell, node: str) -> None:
    sections = documented_commands()
    quick_start = sections.pop("Quick start")
    assert len(quick_start) <= COMMANDS_MAX, f"the quick start has {len(quick_start)} commands"
    assert shell.run_all(quick_start)[-1] == "hello"
    print(f"quick start: {len(quick_start)} commands passed", flush=True)

    assert shell.run_all(sections.pop("Give each application a certificate"))[-1] == "hello"
    try_other_clients(node)
    shell.run_all(sections.pop("Run the issuer as a service"))
    assert "hello" in shell.run_all(sections.pop("Start a backup"))
    shell.run_all(sections.pop("Set up alerts"))
    wait_for_healthy_monitoring([1, 2, 3])
    check_rules_are_loaded()
    replace_node(shell, sections.pop("Replace a node"))
    assert not sections, f"the commands of these sections have not run: {list(sections)}"
    print("first production cluster: the stock clients, the backup, the alerts and the replacement passed")


def main() -> None:
    parser = servers.arguments(__doc__)
    parser.add_argument("--node", type=Path, default=ROOT / "target/node/bin/node")
    parser.add_argument(
        "--tools",
        type=Path,
        default=ROOT / "target/first-cluster/bin",
        help="a directory with age and prometheus, if they are not on the path",
    )
    arguments = parser.parse_args()
    binary = arguments.anser.resolve()
    node = str(arguments.node.resolve())
    os.environ["PATH"] += f":{arguments.tools.resolve()}"
    for tool in ("age", "prometheus"):
        assert shutil.which(tool), f"{tool} is missing; install it, or pass --tools"
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory, chdir(directory):
        prepare_machine(binary)
        with open_shell() as shell:
            follow_page(shell, node)


if __name__ == "__main__":
    main()
