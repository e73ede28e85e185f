"""Local persistent volumes, of which the scheduler picks one on the pod's machine."""

import secrets
from pathlib import Path

import layout
from control_plane import CORE, Api, Object

CLASS = "local"
CLASSES = "/apis/storage.k8s.io/v1"
# Enough for every scenario, although a released volume is never used again.
VOLUMES_PER_MACHINE = 6


def provision(api: Api) -> None:
    """Replaces all volumes, and makes their class the default."""
    if CLASS not in api.objects("storageclasses", CLASSES):
        default = {"storageclass.kubernetes.io/is-default-class": "true"}
        storage_class = {
            "metadata": {"name": CLASS, "annotations": default},
            "provisioner": "kubernetes.io/no-provisioner",
            "volumeBindingMode": "WaitForFirstConsumer",
        }
        api.request("POST", f"{CLASSES}/storageclasses", storage_class)
    api.request("DELETE", "/api/v1/persistentvolumes")
    for machine in layout.MACHINES:
        for _ in range(VOLUMES_PER_MACHINE):
            create_volume(api, machine)


def create_volume(api: Api, machine: str) -> str:
    name = f"volume-{secrets.token_hex(4)}"
    # The root of a new ext4 file system has this directory.
    (layout.VOLUMES / name / "lost+found").mkdir(mode=0o700, parents=True)
    on_machine = {"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]}
    spec = {
        "storageClassName": CLASS,
        "capacity": {"storage": "1Ti"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": str(layout.VOLUMES / name)},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_machine]}]}},
    }
    api.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec})
    return name


def delete_free_volumes(api: Api) -> None:
    for name, volume in api.objects("persistentvolumes", "/api/v1").items():
        if volume["status"]["phase"] == "Available":
            api.request("DELETE", f"/api/v1/persistentvolumes/{name}")


def create_claim(api: Api, name: str, volume: str | None = None) -> None:
    spec: Object = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"metadata": {"name": name}, "spec": spec | {"volumeName": volume}}
    api.request("POST", f"{CORE}/persistentvolumeclaims", claim)


def claim_directory(api: Api, claim: str) -> Path:
    return layout.VOLUMES / str(api.objects("persistentvolumeclaims")[claim]["spec"]["volumeName"])
