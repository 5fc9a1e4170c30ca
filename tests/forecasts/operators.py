"""Imitates operators with the status fields of their resources, and checks the advice against them."""

import random
from collections.abc import Iterator
from dataclasses import dataclass

from .api import Json, new, node_of
from .cluster import Cluster
from .generate import HOST, REQUIRED, Case, node
from .product import Pitstop

BYPASSES = {"allow-unhealthy", "delete-unready", "relax", "delete-healthy", "disable-eviction"}
RBAC = "/apis/rbac.authorization.k8s.io/v1"
BUILT_IN = ["", "apps", "batch", "policy", "autoscaling", "storage.k8s.io", "coordination.k8s.io", "admissionregistration.k8s.io"]
# A description of what was seen, and whether it was expected.
Check = tuple[str, bool]


@dataclass
class Operator:
    api_version: str
    kind: str
    plural: str
    label: str
    columns: dict[str, str]
    healthy: Json
    degraded: Json

    def url(self) -> str:
        return f"/apis/{self.api_version}/namespaces/data/{self.plural}"


def conditions(**states: bool) -> Json:
    return {"conditions": [{"type": kind, "status": str(state)} for kind, state in states.items()]}


OPERATORS = [
    Operator(
        "ceph.rook.io/v1",
        "CephCluster",
        "cephclusters",
        "rook_cluster",
        {"Phase": ".status.phase", "Health": ".status.ceph.health"},
        {"phase": "Ready", "state": "Created", "ceph": {"health": "HEALTH_OK"}, **conditions(Ready=True)},
        {"ceph": {"health": "HEALTH_WARN"}},
    ),
    Operator(
        "postgresql.cnpg.io/v1",
        "Cluster",
        "clusters",
        "cnpg.io/cluster",
        {"Ready": ".status.readyInstances", "Status": ".status.phase", "Primary": ".status.currentPrimary"},
        {"phase": "Cluster in healthy state", "readyInstances": 3, "currentPrimary": "db-0", **conditions(Ready=True)},
        {"phase": "Waiting for the instances to become active", **conditions(Ready=False)},
    ),
    Operator(
        "elasticsearch.k8s.elastic.co/v1",
        "Elasticsearch",
        "elasticsearches",
        "elasticsearch.k8s.elastic.co/cluster-name",
        {"health": ".status.health", "nodes": ".status.availableNodes", "phase": ".status.phase"},
        {"health": "green", "availableNodes": 3, "phase": "Ready", **conditions(ElasticsearchIsReachable=True)},
        {"health": "yellow"},
    ),
    # The operator table has no row for these two.
    Operator(
        "cassandra.datastax.com/v1beta1",
        "CassandraDatacenter",
        "cassandradatacenters",
        "cassandra.datastax.com/cluster",
        {},
        {"cassandraOperatorProgress": "Ready", **conditions(Healthy=True, Ready=True, Stopped=False)},
        conditions(Healthy=False, Ready=True, Stopped=False),
    ),
    Operator(
        "opensearch.org/v1",
        "OpenSearchCluster",
        "opensearchclusters",
        "opensearch.org/opensearch-cluster",
        {"health": ".status.health", "nodes": ".status.availableNodes", "phase": ".status.phase"},
        {"health": "green", "availableNodes": 3, "phase": "RUNNING"},
        {"health": "red"},
    ),
]


def install(cluster: Cluster, operator: Operator) -> None:
    group, version = operator.api_version.split("/")
    served = {
        "name": version,
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
        "additionalPrinterColumns": [{"name": name, "type": "string", "jsonPath": path} for name, path in operator.columns.items()],
    }
    spec = {"group": group, "scope": "Namespaced", "names": {"kind": operator.kind, "plural": operator.plural}, "versions": [served]}
    definition = {"metadata": {"name": f"{operator.plural}.{group}"}, "spec": spec}
    cluster.api.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    cluster.settle(3)
    cluster.api.call("POST", operator.url(), {"apiVersion": operator.api_version, "kind": operator.kind, "metadata": {"name": "db"}})


def report(cluster: Cluster, operator: Operator, is_healthy: bool) -> Json:
    status = operator.healthy if is_healthy else operator.healthy | operator.degraded
    path = f"{operator.url()}/db"
    return cluster.api.call("PUT", path, cluster.api.call("GET", path) | {"status": status})


def load(cluster: Cluster, operator: Operator, has_label: bool, required: int) -> list[str]:
    """Runs three members of a healthy system on four nodes, and returns their nodes."""
    uid = report(cluster, operator, True)["metadata"]["uid"]
    selector = {"matchLabels": {"app": "db"}}
    pod = {
        "containers": [{"name": "main", "image": "db"}],
        "affinity": {"podAntiAffinity": {REQUIRED: [{"labelSelector": selector, "topologyKey": HOST}]}},
    }
    template = {"metadata": {"labels": {"app": "db"} | ({operator.label: "db"} if has_label else {})}, "spec": pod}

    case = Case(random.Random(0))
    case.nodes = [node(case, f"node-{index}", "a") for index in range(4)]
    case.workloads = [new("StatefulSet", "db", "data", spec={"replicas": 3, "selector": selector, "template": template})]
    case.others = [new("PodDisruptionBudget", "db", "data", spec={"selector": selector, "minAvailable": required})]
    owner = {"apiVersion": operator.api_version, "kind": operator.kind, "name": "db", "uid": uid, "controller": True}
    for item in case.workloads + case.others:
        item["metadata"]["ownerReferences"] = [owner]
    cluster.load(case)
    return [node_of(pod) for pod in cluster.pods()]


def grant(cluster: Cluster, user: str, verbs: list[str]) -> None:
    metadata = {"name": user}
    rules = [{"apiGroups": BUILT_IN, "resources": ["*"], "verbs": verbs}]
    cluster.api.call("POST", f"{RBAC}/clusterroles", {"metadata": metadata, "rules": rules})
    binding = {"metadata": metadata, "roleRef": {"kind": "ClusterRole", "name": user}, "subjects": [{"kind": "User", "name": user}]}
    cluster.api.call("POST", f"{RBAC}/clusterrolebindings", binding)


def check_advice(cluster: Cluster, pitstop: Pitstop) -> Iterator[Check]:
    grant(cluster, "oncall", ["*"])
    for operator in OPERATORS:
        install(cluster, operator)
        # Without its label, no row of the operator table applies.
        for has_label in [True, False]:
            host = load(cluster, operator, has_label, required=3)[0]
            for health, user in [("healthy", []), ("unhealthy", []), ("unknown", ["--as", "oncall"])]:
                report(cluster, operator, health != "unhealthy")
                diagnosis = pitstop.query("resolve", "data/db", "--node", host, *user)
                owner, advice = diagnosis["owner"], diagnosis["recommended"]

                is_bypass = advice["remedy"] in BYPASSES
                is_right = (is_bypass or has_label) if health == "healthy" else not is_bypass
                name = operator.kind + ("" if has_label else " without its label")
                yield f"{name} {owner['text']}; {advice['action']}", is_right and owner["health"] == health
