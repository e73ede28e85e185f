"""The paths, addresses and names inside the container that holds the test's Kubernetes cluster."""

import os
from pathlib import Path

# The name of the container and of its images. Concurrent tests need different ones.
NAME_VARIABLE = "KUBERNETES_TEST_NAME"
NAME = os.environ.get(NAME_VARIABLE, f"anser-kubernetes-{os.getpid()}")

# The files that lifecycle.py prepares.
INPUT = Path("/input")
IMAGES = INPUT / "images.tar"
# The charts of earlier releases, in a directory per version.
RELEASED_CHARTS = INPUT / "charts"

STATE = Path("/var/lib/cluster")
KUBECONFIG = STATE / "kubeconfig"
# It exists once the cluster accepts pods.
BOOTED = STATE / "booted"
VOLUMES = STATE / "volumes"
# The logs of all pods, including deleted ones.
POD_LOGS = STATE / "pod-logs"

API_ADDRESS = "10.96.0.1"
DNS_ADDRESS = "10.96.0.10"
POD_NETWORK = "10.244.0.0/24"
MACHINE_ADDRESS = "10.244.0.1"

# Each machine's zone.
MACHINES = {f"machine-{zone}": zone for zone in "abc"}

# The tags of the product's image, of one with kubectl, and of one for the pods' sandboxes.
TAGS = ("anser", "kubectl", "sleep")


def runtime_socket(machine: str) -> Path:
    return Path("/run", machine, "containerd.sock")
