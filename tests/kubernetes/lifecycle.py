"""Installs and operates the Helm chart on a real Kubernetes cluster: three machines in three zones.

The whole cluster runs in one container without a network; isolation.py describes its confinement. Needs root,
Docker with cgroup v1, the git history, Debian's packages in packages.txt and conda-forge's in tools.txt.
Each scenario starts in an empty namespace, and takes a few minutes. A failure does not stop the others.

It checks installation, probes, scaling, upgrades, rollbacks, certificates, backups and operators' mistakes,
with Helm 4.2 and Kubernetes 1.34. `.ci/nightly kubernetes` installs the tools. The GitHub workflow omits the
test, since it needs root and cgroup v1. `--shell` keeps a cluster up, for `python3 scenarios.py NAME`.

The container has a control plane and three kubelets, each with its own containerd. It is not privileged, has
no runtime socket, and sees read-only kernel settings and only its own cgroups. It refuses to start otherwise.

The test supplies the cluster's DNS, which caches for 30 s. There is no kube-proxy: the test's clients choose
from a delayed list of the Service's endpoints, on new and on pooled connections, and never repeat a request.
OpenSSL stands in for cert-manager.

These have not run:

- a Service's virtual IP, CSI volumes, drains and image pulls;
- Helm 3, Argo CD, Flux and other Kubernetes versions;
- the CronJobs' schedules, `redis.tlsSecret` and `--rollback-on-failure`;
- the image of an earlier release, and a rollback to an earlier chart;
- an update while an unrelated pod is down.
"""

import signal
import subprocess
import sys
from pathlib import Path

import container
import isolation
import layout
from build_context import check_build_context
from control_plane import ROOT, arguments
from scenarios import SCENARIOS


def main() -> int:
    parser = arguments(__doc__)
    parser.set_defaults(tools=ROOT / "target/kubernetes/bin")
    parser.epilog = "scenarios:\n" + "\n".join(f"  {name}: {run.__doc__}" for name, run in SCENARIOS.items())
    parser.add_argument(
        "--anser", type=Path, default=ROOT / "target/release/anser", help="the binary under test"
    )
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, metavar="SCENARIO", help="run these alone")
    parser.add_argument("--request-timeout", default="2s", help="raise it for a debug build (default: 2s)")
    parser.add_argument("--shell", action="store_true", help="open a shell, in which to run scenarios.py")
    options = parser.parse_args()
    # Unwinds on SIGTERM too, so that no container is left behind.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    assert isolation.breaches(), "the check of the confinement passes outside the container"
    if not options.only and not options.shell:
        check_build_context()
    with container.cluster(options.tools.resolve(), options.anser.resolve()):
        if options.shell:
            terminal = "-it" if sys.stdin.isatty() else "-i"
            return subprocess.call(["docker", "exec", terminal, layout.NAME, "bash"])
        scenarios = [
            "scenarios.py",
            f"--request-timeout={options.request_timeout}",
            *(options.only or SCENARIOS),
        ]
        return subprocess.call(["docker", "exec", layout.NAME, *container.PYTHON, *scenarios])


if __name__ == "__main__":
    sys.exit(main())
