"""Draws a cluster from a seed. The clusters are deliberately difficult."""

import random
from dataclasses import dataclass, field

from .api import Json, new, url_of

HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
DRIVER = "disk.example.com"
NAMESPACES = ["shop", "data"]
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


@dataclass
class Case:
    random: random.Random
    nodes: list[Json] = field(default_factory=list)
    workloads: list[Json] = field(default_factory=list)
    # Claims, PDBs and autoscalers.
    others: list[Json] = field(default_factory=list)
    # The changes that follow once the pods run.
    patches: list[tuple[str, Json]] = field(default_factory=list)
    # A namespace, a resource, and how many more pods or CPUs than are in use its quota allows.
    quota: tuple[str, str, int] | None = None
    crashes_a_pod: bool = False
    dead_node: str | None = None
    # The Deployments and PDBs whose counts a GitOps tool restores.
    reconciled: list[Json] = field(default_factory=list)

    def chance(self, percent: int) -> bool:
        return self.random.randrange(100) < percent


def shared_objects() -> list[Json]:
    namespaces = [new("Namespace", name) for name in NAMESPACES]
    for namespace in namespaces:
        namespace["metadata"]["labels"] = {"team": namespace["metadata"]["name"]}
    kinds = ["disk", "zonal", "local"]
    classes = [new("StorageClass", name, provisioner=DRIVER, volumeBindingMode="WaitForFirstConsumer") for name in kinds]
    priorities = [
        new("PriorityClass", "low", value=-10),
        new("PriorityClass", "high", value=1000),
        new("PriorityClass", "polite", value=500, preemptionPolicy="Never"),
    ]
    return namespaces + classes + priorities


def generate(seed: int) -> Case:
    case = Case(random.Random(seed))
    draw = case.random
    zones = "abc"[: draw.randint(1, 3)]
    case.nodes = [node(case, f"node-{seed}-{index}", zones[index % len(zones)]) for index in range(draw.randint(3, 5))]
    is_crowded = case.chance(40)
    for index in range(draw.randint(3, 6)):
        add_workload(case, f"app{index}-{seed}", is_crowded)
    add_changes(case)
    if is_crowded and case.chance(40):
        fill(case, f"fill-{seed}")
    add_circumstances(case, seed)
    return case


def add_circumstances(case: Case, seed: int) -> None:
    if case.chance(25):
        case.reconciled = [item for item in case.workloads + case.others if item["kind"] in ("Deployment", "PodDisruptionBudget")]
    for kind in ["Job", "Pod"]:
        if case.chance(20):
            add_single_pod(case, kind, f"{kind.lower()}-{seed}")
    dead, cordoned = case.random.sample(case.nodes, 2)
    if case.chance(15):
        case.dead_node = dead["metadata"]["name"]
    if case.chance(20):
        case.patches.append((url_of(cordoned), {"spec": {"unschedulable": True}}))


def add_single_pod(case: Case, kind: str, name: str) -> None:
    """Adds a Job or a bare pod, with a PDB that requires it."""
    labels = {"app": name}
    spec: Json = {"containers": [{"name": "main", "image": "app:1", "resources": {"requests": {"cpu": "100m"}}}]}
    if kind == "Job":
        template = {"metadata": {"labels": labels}, "spec": {**spec, "restartPolicy": "Never"}}
        spec = {"backoffLimit": case.random.choice([0, 6]), "template": template}
    item = new(kind, name, "data", spec=spec)
    item["metadata"]["labels"] = labels
    case.workloads.append(item)
    case.others.append(new("PodDisruptionBudget", name, "data", spec={"selector": {"matchLabels": labels}, "minAvailable": 1}))


def fill(case: Case, name: str) -> None:
    """Gives the spare CPUs to pods of low priority, as a cluster that also runs batch work does."""
    selector = {"matchLabels": {"app": name}}
    container = {"name": "main", "image": "app:1", "resources": {"requests": {"cpu": "1500m"}}}
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], "priorityClassName": "low"}}
    spec = {"replicas": 2 * len(case.nodes), "selector": selector, "template": template}
    case.workloads.append(new("Deployment", name, "data", spec=spec))
    limit = case.random.choice([{"minAvailable": 1}, {"minAvailable": "80%"}, {"maxUnavailable": 1}])
    case.others.append(new("PodDisruptionBudget", name, "data", spec={"selector": selector, **limit}))


def node(case: Case, name: str, zone: str) -> Json:
    status = {
        "capacity": {"cpu": case.random.choice(["2", "4", "4", "6"]), "memory": "8Gi", "pods": "110"},
        "nodeInfo": {"kubeletVersion": "v1.27.0"},
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    item = new("Node", name, status=status)
    item["metadata"]["labels"] = {HOST: name, ZONE: zone, "pool": case.random.choice(["blue", "blue", "green"])}
    item["metadata"]["annotations"] = {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}
    return item


def add_workload(case: Case, name: str, is_crowded: bool) -> None:
    draw = case.random
    kind, namespace = draw.choice(["Deployment", "Deployment", "StatefulSet"]), draw.choice(NAMESPACES)
    replicas = draw.choice([1, 1, 1, 2, 2, 3, 3, 4, 6])
    selector = {"matchLabels": {"app": name}}
    pod = pod_spec(case, selector, is_crowded)
    spec: Json = {"replicas": replicas, "selector": selector, "template": {"metadata": {"labels": {"app": name}}, "spec": pod}}
    claim = {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": draw.choice(["disk", "disk", "zonal", "local"]),
        "resources": {"requests": {"storage": "1Gi"}},
    }
    if kind == "StatefulSet":
        spec["serviceName"] = name
        spec["podManagementPolicy"] = draw.choice(["OrderedReady", "Parallel"])
        spec["updateStrategy"] = {"type": draw.choice(["RollingUpdate", "RollingUpdate", "OnDelete"])}
        if replicas <= 3 and case.chance(40):
            spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim}]
    else:
        careful = {"rollingUpdate": {"maxSurge": draw.choice([1, "50%"]), "maxUnavailable": 0}}
        spec["strategy"] = draw.choice([{}, {}, {}, careful, careful, {"type": "Recreate"}])
        if case.chance(35 if replicas == 1 else 6):
            if replicas > 1 or case.chance(20):
                claim.update(accessModes=["ReadWriteMany"], storageClassName="disk")
            case.others.append(new("PersistentVolumeClaim", name, namespace, spec=claim))
            pod["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
        if case.chance(10):
            target = {"apiVersion": "apps/v1", "kind": kind, "name": name}
            limits = {"scaleTargetRef": target, "minReplicas": replicas, "maxReplicas": replicas + draw.choice([0, 2, 2])}
            case.others.append(new("HorizontalPodAutoscaler", name, namespace, spec=limits))
    case.workloads.append(new(kind, name, namespace, spec=spec))
    if case.chance(75):
        limit = draw.choice(
            [{"minAvailable": amount} for amount in [1, 1, replicas, replicas, replicas - 1, "50%", "80%", "100%"]]
            + [{"maxUnavailable": amount} for amount in [0, 1, 1, 1, 2, "25%"]]
            + [{}]
        )
        policy = {"unhealthyPodEvictionPolicy": "AlwaysAllow"} if case.chance(15) else {}
        case.others.append(new("PodDisruptionBudget", name, namespace, spec={"selector": selector, **limit, **policy}))
        if case.chance(3):
            case.others.append(new("PodDisruptionBudget", f"{name}-again", namespace, spec={"selector": selector, "maxUnavailable": 1}))


def pod_spec(case: Case, selector: Json, is_crowded: bool) -> Json:
    draw = case.random
    cpu = draw.choice(["500m", "1", "1", "1500m", "2"] if is_crowded else ["100m", "100m", "250m", "500m"])
    requests = {"cpu": cpu, "memory": draw.choice(["128Mi", "512Mi", "2Gi" if is_crowded else "1Gi"])}
    container: Json = {"name": "main", "image": "app:1", "resources": {"requests": requests}, "readinessProbe": {"tcpSocket": {"port": 80}}}
    pod: Json = {"containers": [container], "affinity": {}, "tolerations": []}
    if case.chance(22):
        pod["affinity"]["podAntiAffinity"] = {REQUIRED: [{"labelSelector": selector, "topologyKey": draw.choice([HOST, HOST, HOST, ZONE])}]}
    if case.workloads and case.chance(12):
        other = draw.choice(case.workloads)
        term = {"labelSelector": other["spec"]["selector"], "topologyKey": draw.choice([HOST, ZONE])}
        by_label = {"namespaceSelector": {"matchLabels": {"team": draw.choice(NAMESPACES)}}}
        term.update(by_label if case.chance(30) else {"namespaces": [other["metadata"]["namespace"]]})
        pod["affinity"].setdefault(draw.choice(["podAffinity", "podAntiAffinity"]), {REQUIRED: []})[REQUIRED].append(term)
    if case.chance(16):
        spread = {"labelSelector": selector, "topologyKey": draw.choice([HOST, ZONE]), "maxSkew": draw.choice([1, 1, 2])}
        policy = draw.choice(["Ignore", "Ignore", "Honor"])
        pod["topologySpreadConstraints"] = [{**spread, "whenUnsatisfiable": "DoNotSchedule", "nodeTaintsPolicy": policy}]
    if case.chance(16):
        label = draw.choice([HOST, ZONE, "pool"])
        pod["nodeSelector"] = {label: draw.choice(case.nodes)["metadata"]["labels"][label]}
    if case.chance(8):
        container["ports"] = [{"containerPort": 80, "hostPort": draw.choice([80, 443])}]
    if case.chance(6):
        pod["initContainers"] = [{"name": "init", "image": "app:1", "resources": {"requests": {"cpu": "1"}}}]
    if case.chance(20):
        pod["tolerations"].append({"key": "dedicated", "operator": "Exists"})
    if case.chance(2):
        pod["tolerations"].append({"operator": "Exists"})
    if case.chance(35):
        pod["priorityClassName"] = draw.choice(["high", "high", "low", "polite"])
    return pod


def add_changes(case: Case) -> None:
    draw = case.random
    if case.chance(25):
        change = draw.choice([{"image": "app:crash"}, {"image": "app:2"}, {"resources": {"requests": {"cpu": "7"}}}])
        template = {"spec": {"containers": [{"name": "main", **change}]}}
        case.patches.append((url_of(draw.choice(case.workloads)), {"spec": {"template": template}}))
    if case.chance(25):
        taint = {"spec": {"taints": [{"key": "dedicated", "value": "batch", "effect": "NoSchedule"}]}}
        patch = draw.choice([taint, taint, {"metadata": {"labels": {"pool": "red"}}}])
        case.patches.append((url_of(draw.choice(case.nodes)), patch))
    if case.chance(22):
        case.quota = (draw.choice(NAMESPACES), draw.choice(["pods", "requests.cpu"]), draw.choice([-1, 0, 0, 0, 1, 2]))
    case.crashes_a_pod = case.chance(12)
