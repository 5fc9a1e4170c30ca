"""Creates the objects of a cluster's file, which is a `v1` List in the order of creation."""

import copy
import time

from ..api import Api, ApiError, Json

WEBHOOK_KINDS = ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
NEVER_CALLED = [{"name": "not-served", "expression": "false"}]
# How long a new CustomResourceDefinition, or a namespace's service account, may take to appear.
CREATE_TIMEOUT = 60
CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
API_ADDRESS = "127.0.0.1"


def api_endpoints(port: int) -> Json:
    """The API server does not publish a loopback address, and a slice of the type IPv4 must not have one."""
    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "kubernetes", "labels": {"kubernetes.io/service-name": "kubernetes"}},
        "addressType": "FQDN",
        "endpoints": [{"addresses": [API_ADDRESS]}],
        "ports": [{"name": "https", "port": port}],
    }


class Manifests:
    def __init__(self, api: Api, items: list[Json]) -> None:
        self.api = api
        # Nothing here could serve an aggregated API.
        self.items = [item for item in items if item["kind"] != "APIService"] + [api_endpoints(api.port)]
        self.uids: dict[tuple[str, str], str] = {}
        self.resources: dict[tuple[str, str], Json] = {}

    def of_kind(self, kind: str) -> list[Json]:
        return [item for item in self.items if item["kind"] == kind]

    def create_all(self) -> None:
        for item in self.items:
            deadline = time.monotonic() + CREATE_TIMEOUT
            while True:
                try:
                    self.create(item)
                    break
                except (ApiError, KeyError) as error:
                    if isinstance(error, ApiError) and error.code == 409:
                        break
                    if time.monotonic() > deadline:
                        raise
                    time.sleep(0.3)

    def create(self, original: Json) -> None:
        item = copy.deepcopy(original)
        for owner in item["metadata"].get("ownerReferences", []):
            owner["uid"] = self.uids[owner["kind"], owner["name"]]
        if item["kind"] in WEBHOOK_KINDS:
            # pitstop still finds the backends, and the API server never calls them.
            for webhook in item["webhooks"]:
                webhook["matchConditions"] = NEVER_CALLED
        if item["kind"] == "Node":
            # Whatever connects to a node must stay on this machine.
            address = f"127.0.1.{self.of_kind('Node').index(original) + 1}"
            if CONTROL_PLANE in item["metadata"]["labels"]:
                address = API_ADDRESS
            item["status"]["addresses"] = [{"type": "InternalIP", "address": address}]
        created = self.api.call("POST", self.collection(item), item)
        self.uids[item["kind"], item["metadata"]["name"]] = created["metadata"]["uid"]

    def collection(self, item: Json) -> str:
        version, kind = item["apiVersion"], item["kind"]
        root = "/api/v1" if version == "v1" else f"/apis/{version}"
        if (version, kind) not in self.resources:
            served = self.api.call("GET", root)["resources"]
            self.resources |= {(version, resource["kind"]): resource for resource in served if "/" not in resource["name"]}
        resource = self.resources[version, kind]
        scope = f"/namespaces/{item['metadata'].get('namespace', 'default')}" if resource["namespaced"] else ""
        return f"{root}{scope}/{resource['name']}"
