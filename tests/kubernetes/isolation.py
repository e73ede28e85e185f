"""The confinement of the test's Kubernetes cluster: the options that create it, and the check that it holds.

A kubelet rewrites kernel settings and cgroups, and removes containers that it does not know. The confinement
keeps all of that inside one container. It prevents accidents, and is no defence against hostile code.
"""

import socket
from pathlib import Path

DOCKER_OPTIONS = (
    "--network=none",
    "--cgroupns=private",
    "--cap-add=SYS_ADMIN",
    "--cap-add=NET_ADMIN",
    "--cap-add=SYS_PTRACE",
    # The default profile forbids system calls that the inner runc needs.
    "--security-opt=seccomp=unconfined",
    "--memory=6g",
)
CGROUPS = Path("/sys/fs/cgroup")
# A privileged container has this capability.
CAP_SYS_MODULE = 16


def mounts() -> list[tuple[Path, str, list[str]]]:
    """Each mount's path, file system type and options."""
    rows = (line.split() for line in Path("/proc/mounts").read_text().splitlines())
    return [(Path(path), kind, options.split(",")) for _, path, kind, options, *_ in rows]


def cgroup_hierarchies() -> list[Path]:
    return [path for path, kind, _ in mounts() if kind in ("cgroup", "cgroup2")]


def is_privileged() -> bool:
    status = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
    return bool(int(status["CapBnd"], 16) >> CAP_SYS_MODULE & 1)


def has_foreign_cgroups(hierarchy: Path) -> bool:
    """Only the machine's root cgroup has a release agent, and a new container's cgroup has no children."""
    return (hierarchy / "release_agent").exists() or any(entry.is_dir() for entry in hierarchy.iterdir())


def breaches() -> list[str]:
    """The ways in which this process is not confined. It only reads."""
    routes = Path("/proc/net/route").read_text().splitlines()[1:]
    interfaces = [Path("/sys/class/net", name) for _, name in socket.if_nameindex() if name != "lo"]
    settings = [options for path, _, options in mounts() if path == Path("/proc/sys")]
    runtimes = [Path("/run", name) for name in ("docker.sock", "containerd", "crio", "podman")]
    found = {
        "it is privileged": is_privileged(),
        "it has a network": routes
        or any((path / "operstate").read_text() != "down\n" for path in interfaces),
        "/proc/sys is writable": not settings or "ro" not in settings[-1],
        "it sees a container runtime": any(map(Path.exists, runtimes))
        or any(path.is_socket() for path, _, _ in mounts()),
        "it sees foreign cgroups": any(map(has_foreign_cgroups, cgroup_hierarchies())),
    }
    return [breach for breach, is_found in found.items() if is_found]
