"""The main process of the test's container: a control plane, and three machines with real kubelets.

Each machine has its own kubelet and containerd, and its own zone. Their pods share one bridge. There is no
kube-proxy: the API server and the DNS server listen on their Service addresses.
"""

import json
import os
import sys
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path

import cluster_dns
import isolation
import layout
from control_plane import SERVICE_NETWORK, ControlPlane, Object, run, wait_for

# The container ends by itself, even if the test that started it was killed.
LIFETIME_S = 3 * 3600
LOG_POLL_S = 0.5
FIRST_KUBELET_PORT = 10250
KUBELET_LOGS = Path("/var/log/pods")
NETWORKS = layout.STATE / "networks"
# The kubelet insists on these values, and would otherwise set them for the whole machine.
KERNEL_SETTINGS = {
    "kernel/keys/root_maxbytes": 25_000_000,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
}


def prepare_mounts() -> None:
    """Every change is limited to the container's mount namespace."""
    for hierarchy in isolation.cgroup_hierarchies():
        run("mount", "--options=remount,bind,rw", hierarchy)
    run("mount", "--make-rshared", "/")
    for name, value in KERNEL_SETTINGS.items():
        cover = layout.STATE / "kernel-settings" / name
        cover.parent.mkdir(parents=True, exist_ok=True)
        cover.write_text(f"{value}\n")
        run("mount", "--bind", cover, f"/proc/sys/{name}")
    # The kubelet must be able to open it.
    Path("/dev/kmsg").symlink_to("/dev/null")


def prepare_network() -> None:
    prefix_length = layout.POD_NETWORK.partition("/")[2]
    # A bridge without a fixed hardware address takes that of a pod, and changes it when the pod ends.
    run("ip", "link", "add", "pods", "address", "02:00:00:00:74:00", "up", "type", "bridge")
    run("ip", "address", "add", f"{layout.MACHINE_ADDRESS}/{prefix_length}", "dev", "pods")
    for address in (layout.API_ADDRESS, layout.DNS_ADDRESS):
        run("ip", "address", "add", address, "dev", "lo")
    routes = [{"dst": SERVICE_NETWORK, "gw": layout.MACHINE_ADDRESS}]
    addresses = {"type": "host-local", "subnet": layout.POD_NETWORK, "routes": routes}
    plugins = [{"type": "bridge", "bridge": "pods", "ipam": addresses}]
    NETWORKS.mkdir()
    network = {"cniVersion": "0.4.0", "name": "pods", "plugins": plugins}
    (NETWORKS / "pods.conflist").write_text(json.dumps(network))


def start_runtime(plane: ControlPlane, machine: str) -> None:
    directory = layout.STATE / machine
    directory.mkdir()
    socket = layout.runtime_socket(machine)
    settings = directory / "containerd.toml"
    settings.write_text(f"""
        version = 2
        root = "{directory}/containerd"
        state = "{socket.parent}"
        # This one would try to load a kernel module.
        disabled_plugins = ["io.containerd.snapshotter.v1.aufs"]
        grpc.address = "{socket}"

        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{layout.NAME}:sleep"
        disable_apparmor = true
        # The container may not lower an OOM score.
        restrict_oom_score_adj = true
        cni.bin_dir = "/usr/lib/cni"
        cni.conf_dir = "{NETWORKS}"
    """)
    plane.spawn("containerd", f"--config={settings}", log=f"{machine}-containerd")
    wait_for(f"the runtime of {machine} listens", socket.exists)
    run("ctr", f"--address={socket}", "--namespace=k8s.io", "images", "import", layout.IMAGES)


def kubelet_settings(plane: ControlPlane, machine: str, port: int) -> Object:
    return {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "address": layout.MACHINE_ADDRESS,
        "port": port,
        "healthzPort": 0,
        "authentication": {"x509": {"clientCAFile": str(plane.ca)}},
        "authorization": {"mode": "AlwaysAllow"},
        "containerRuntimeEndpoint": f"unix://{layout.runtime_socket(machine)}",
        "podLogsDir": str(KUBELET_LOGS / machine),
        "volumePluginDir": str(layout.STATE / machine / "plugins"),
        "clusterDNS": [layout.DNS_ADDRESS],
        "clusterDomain": "cluster.local",
        "resolvConf": "",
        # Each kubelet would delete the pod cgroups of the others. Containers still have their limits.
        "cgroupsPerQOS": False,
        "enforceNodeAllocatable": [],
        "protectKernelDefaults": True,
        "makeIPTablesUtilChains": False,
        "oomScoreAdj": int(Path("/proc/self/oom_score_adj").read_text()),
        # The state of the real machine must neither evict a pod nor delete an image.
        "failSwapOn": False,
        "evictionHard": {"memory.available": "1Mi"},
        "imageGCHighThresholdPercent": 100,
    }


def start_kubelet(plane: ControlPlane, machine: str, port: int) -> None:
    directory = layout.STATE / machine
    settings = directory / "kubelet.json"
    settings.write_text(json.dumps(kubelet_settings(plane, machine, port)))
    plane.spawn(
        "kubelet",
        f"--config={settings}",
        f"--kubeconfig={plane.config}",
        f"--root-dir={directory}/kubelet",
        f"--cert-dir={directory}/certificates",
        f"--hostname-override={machine}",
        f"--node-ip={layout.MACHINE_ADDRESS}",
        f"--node-labels=topology.kubernetes.io/zone={layout.MACHINES[machine]}",
        # Nothing reads the containers' statistics.
        "--housekeeping-interval=1m",
        log=f"{machine}-kubelet",
    )


def accept_pods(plane: ControlPlane) -> bool:
    """Whether all machines do. One that is not ready has a taint."""
    machines = plane.objects("nodes", "/api/v1")
    is_tainted = any(machine["spec"].get("taints") for machine in machines.values())
    return machines.keys() == layout.MACHINES.keys() and not is_tainted


def keep_logs(first_seen: dict[str, int]) -> None:
    """Links each container's log into a directory TIME_POD, since the kubelet deletes it with the pod."""
    with suppress(FileNotFoundError):
        for log in KUBELET_LOGS.glob("*/*/*/*.log"):
            _, pod, uid = log.parent.parent.name.split("_")
            directory = layout.POD_LOGS / f"{first_seen.setdefault(uid, time.time_ns())}_{pod}"
            directory.mkdir(parents=True, exist_ok=True)
            with suppress(FileExistsError):
                os.link(log, directory / f"{log.parent.name}-{log.name}")


def main() -> None:
    if breaches := isolation.breaches():
        sys.exit(f"refusing to start a kubelet, since this process is not confined: {'; '.join(breaches)}")
    layout.STATE.mkdir()
    # A hard link needs one mount.
    (layout.STATE / "kubelet-logs").mkdir()
    KUBELET_LOGS.symlink_to(layout.STATE / "kubelet-logs")
    prepare_mounts()
    prepare_network()
    with ExitStack() as stack:
        plane = ControlPlane(layout.STATE, stack, layout.API_ADDRESS, 443)
        plane.start()
        plane.start_controllers()
        threading.Thread(target=cluster_dns.serve, args=(plane,), daemon=True).start()
        for port, machine in enumerate(layout.MACHINES, FIRST_KUBELET_PORT):
            start_runtime(plane, machine)
            start_kubelet(plane, machine, port)
        wait_for("the machines are ready", lambda: accept_pods(plane))
        layout.BOOTED.touch()
        first_seen: dict[str, int] = {}
        deadline = time.monotonic() + LIFETIME_S
        while time.monotonic() < deadline:
            keep_logs(first_seen)
            time.sleep(LOG_POLL_S)


if __name__ == "__main__":
    main()
