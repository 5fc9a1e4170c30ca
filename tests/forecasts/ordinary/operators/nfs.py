"""Imitates the provisioner that gives each claim a directory on an NFS server."""

from ..volumes import new_volume, volume_name
from .base import Operator

PROVISIONER = "nfs-subdir-external-provisioner"


class NfsProvisioner(Operator):
    LABELS = {"app": PROVISIONER}

    def reconcile(self) -> None:
        classes = [item["metadata"]["name"] for item in self.manifests.of_kind("StorageClass") if item["provisioner"].endswith(PROVISIONER)]
        for claim in self.mirror.items("PersistentVolumeClaim"):
            name = volume_name(claim)
            if claim["spec"].get("storageClassName") in classes and not self.mirror.get("PersistentVolume", f"/{name}"):
                # Nothing mounts it.
                self.api.create(new_volume(claim, {"nfs": {"server": "127.0.0.1", "path": f"/export/{name}"}}))
