"""Prepares and runs the container that holds the test's Kubernetes cluster.

No image is pulled. The container's image is an empty skeleton, into which this machine's /usr is mounted.
"""

import secrets
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import isolation
import layout
from control_plane import ROOT, run, wait_for
from layout import NAME

# The commits of the releases from whose charts a scenario upgrades.
RELEASES = {"0.3.0": "c6e44bd5", "0.4.0": "8d82cfce"}
PYTHON = ("python3", "-B", "-u")
LOG_CHARACTERS_MAX = 2000


def save_images(binary: Path, kubectl: Path, archive: Path) -> None:
    """Builds the product's image as a user would, and two more on top of it for its C library."""
    anser, with_kubectl, with_sleep = (f"{NAME}:{tag}" for tag in layout.TAGS)
    # The image's program has the name of its source.
    link = archive.with_name("anser")
    link.symlink_to(binary)
    run(ROOT / "deploy/image/build.sh", link, anser)
    try:
        for image, program, entrypoint in (
            (with_kubectl, kubectl, '["kubectl"]'),
            (with_sleep, Path("/bin/sleep"), '["sleep", "infinity"]'),
        ):
            with tempfile.TemporaryDirectory() as context:
                shutil.copy(program, context)
                dockerfile = f"FROM {anser}\nCOPY {program.name} /bin/\nENTRYPOINT {entrypoint}"
                run("docker", "build", f"--tag={image}", "--file=-", context, stdin=dockerfile)
        run("docker", "save", f"--output={archive}", anser, with_kubectl, with_sleep)
    finally:
        run("docker", "rmi", "--force", with_sleep, with_kubectl, anser)


def extract_released_charts(directory: Path) -> None:
    git = ("git", "-c", f"safe.directory={ROOT}", "-C", ROOT)
    for version, commit in RELEASES.items():
        with tempfile.NamedTemporaryFile(suffix=".tar") as archive:
            run(*git, "archive", f"--output={archive.name}", commit, "deploy/helm", "deploy/prometheus")
            (directory / version).mkdir(parents=True)
            run("tar", "--extract", f"--file={archive.name}", f"--directory={directory / version}")


def import_skeleton(directory: Path) -> None:
    root = directory / "skeleton"
    for name in ("etc", "root", "run", "tmp", "var/log"):
        (root / name).mkdir(parents=True)
    for name in ("bin", "lib", "lib64", "sbin"):
        (root / name).symlink_to(f"usr/{name}")
    (root / "var/run").symlink_to("/run")
    (root / "etc/passwd").write_text("root:x:0:0::/root:/bin/bash\n")
    (root / "etc/group").write_text("root:x:0:\n")
    (root / "etc/machine-id").write_text(f"{secrets.token_hex(16)}\n")
    archive = directory / "skeleton.tar"
    with tarfile.open(archive, "w") as files:
        files.add(root, ".")
    run("docker", "import", archive, NAME)


def start(directory: Path, tools: Path, binary: Path) -> None:
    read_only = {
        **{Path(path): path for path in ("/usr", "/etc/alternatives", "/etc/ssl/openssl.cnf")},
        **{ROOT / path: f"/repository/{path}" for path in ("deploy", "tests/kit", "tests/kubernetes")},
        tools.parent: "/tools",
        binary: "/product/anser",
        directory / "input": str(layout.INPUT),
    }
    run(
        *("docker", "run", "--detach", "--pull=never", f"--name={NAME}", *isolation.DOCKER_OPTIONS),
        *(f"--volume={source}:{target}:ro" for source, target in read_only.items()),
        # The inner overlay file systems cannot lie on the container's own.
        f"--volume={directory / 'state'}:{layout.STATE.parent}",
        "--tmpfs=/run:exec",
        f"--dns={layout.DNS_ADDRESS}",
        "--dns-search=.",
        "--workdir=/repository/tests/kubernetes",
        f"--env=PATH=/usr/sbin:/usr/bin:/tools/{tools.name}:/product",
        f"--env={layout.NAME_VARIABLE}={NAME}",
        f"--env=KUBECONFIG={layout.KUBECONFIG}",
        *(NAME, "tini", "--", *PYTHON, "boot.py"),
    )
    state = directory / "state" / layout.STATE.name

    def has_ended() -> bool:
        return run("docker", "inspect", "--format={{.State.Running}}", NAME).strip() != "true"

    try:
        wait_for("the cluster has started", lambda: (state / layout.BOOTED.name).exists() or has_ended())
        assert not has_ended(), "the container has ended"
    except (AssertionError, TimeoutError):
        for log in state.glob("*.log"):
            print(f"--- {log.name}\n{log.read_text()[-LOG_CHARACTERS_MAX:]}", flush=True)
        subprocess.run(["docker", "logs", NAME], check=False)
        raise


@contextmanager
def cluster(tools: Path, binary: Path) -> Iterator[None]:
    """Meanwhile, the container `NAME` runs a cluster that has the test's images."""
    if (version := run("docker", "info", "--format={{.CgroupVersion}}").strip()) != "1":
        raise SystemExit(f"this test needs a machine with cgroup v1, but Docker uses v{version}")
    with tempfile.TemporaryDirectory(prefix="anser-kubernetes-") as name:
        directory = Path(name)
        (directory / "state").mkdir()
        extract_released_charts(directory / "input" / layout.RELEASED_CHARTS.name)
        save_images(binary, tools / "kubectl", directory / "input" / layout.IMAGES.name)
        import_skeleton(directory)
        try:
            start(directory, tools, binary)
            yield
        finally:
            run("docker", "rm", "--force", NAME)
            run("docker", "rmi", NAME)
