"""Builds the volume for a claim."""

from ..api import Json, new


def volume_name(claim: Json) -> str:
    return f"pv-{claim['metadata']['uid']}"


def new_volume(claim: Json, source: Json) -> Json:
    spec = {
        "accessModes": claim["spec"]["accessModes"],
        "capacity": claim["spec"]["resources"]["requests"],
        "storageClassName": claim["spec"].get("storageClassName"),
        "claimRef": {field: claim["metadata"][field] for field in ["namespace", "name", "uid"]},
    }
    return new("PersistentVolume", volume_name(claim), spec=spec | source)
