//! Creates the Kubernetes objects that a scenario describes.

use serde_json::{Value, json};

use super::workload::{Budget, Kind, Workload};
use super::{NamespaceSpec, Scenario, admission, captured, custom, system};
use crate::store::resources::{
    CRON_JOBS, CSI_NODES, DAEMON_SETS, DEPLOYMENTS, HORIZONTAL_POD_AUTOSCALERS, JOBS, NAMESPACES, NODES,
    PERSISTENT_VOLUME_CLAIMS, POD_DISRUPTION_BUDGETS, PODS, PRIORITY_CLASSES, Resource, SERVICES,
    STATEFUL_SETS, VALIDATING_WEBHOOKS,
};
use crate::store::{DeleteOptions, clock};
use crate::world::context::Context;
use crate::world::controllers::attachments;
use crate::world::pods::{self, BEHAVIOUR};
use crate::world::releases::RELEASE;
use crate::world::{nodes, settle};
use crate::{JsonExt, Machine, Store};

const PODS_PER_DEPLOYMENT: u32 = 10;

/// Fills `store` with the scenario's cluster in a steady state, as if it had been running for the scenario's
/// age. Periodically calls `on_progress` with the number of pods created so far.
pub fn populate(store: &Store, scenario: &Scenario, machines: &[Machine], on_progress: &dyn Fn(usize)) {
    let context = Context::new(store.clone(), machines, scenario, crate::pace::Pace::default()).settling();
    if let Some(capture) = &scenario.captured {
        captured::create_objects(&context, capture);
        settle(store, machines, scenario, on_progress);
        captured::restore_restart_counts(&context, capture);
        return;
    }

    for namespace in system::SYSTEM_NAMESPACES {
        ensure_namespace(&context, namespace);
    }

    for (index, (name, spec)) in context.specs.iter().enumerate() {
        if let Some(machine) = context.machines.get(name).filter(|_| !spec.is_spare()) {
            let node = nodes::build_node(spec, machine, &context.cluster, index, &context.stamp(name));
            if let Some(node) = context.create(&NODES, node) {
                context.create(&CSI_NODES, nodes::csi_node(&node, spec.volumes));
            }
        }
    }

    system::create_objects(&context);
    for namespace in &scenario.namespaces {
        ensure_namespace(&context, &namespace.name);
    }
    for object in &scenario.objects {
        custom::create_object(&context, object);
    }

    for webhook in &scenario.webhooks {
        admission::create_configuration(&context, webhook);
    }
    for workload in scenario.workloads.iter().chain(&generate_workloads(scenario.size.pods)) {
        create_workload(&context, workload);
    }
    for budget in &scenario.budgets {
        create_pdb(&context, budget);
    }

    settle(store, machines, scenario, on_progress);
    for namespace in scenario.namespaces.iter().filter(|namespace| namespace.terminating) {
        terminate_namespace(store, namespace);
    }
}

/// Generates Deployments with `pods` pods in total. Each has up to ten pods and a PDB with
/// `maxUnavailable: 1`, and each namespace has up to ten Deployments.
fn generate_workloads(pods: u32) -> Vec<Workload> {
    let workload = |number: u32| Workload {
        replicas: PODS_PER_DEPLOYMENT.min(pods - number * PODS_PER_DEPLOYMENT),
        budget: Some(Budget { max_unavailable: Some(super::Amount::Count(1)), ..Budget::default() }),
        ..Workload::new(Kind::Deployment, &format!("load-{:02}", number / 10), &format!("app-{number:03}"))
    };
    (0..pods.div_ceil(PODS_PER_DEPLOYMENT)).map(workload).collect()
}

/// Creates a namespace unless it already exists.
pub fn ensure_namespace(context: &Context, name: &str) {
    let namespace = json!({
        "metadata": { "name": name, "labels": { "kubernetes.io/metadata.name": name } },
        "spec": { "finalizers": ["kubernetes"] }, "status": { "phase": "Active" },
    });
    context.create(&NAMESPACES, namespace);
}

/// Starts deleting a namespace, after adding a finalizer that keeps it terminating.
fn terminate_namespace(store: &Store, namespace: &NamespaceSpec) {
    let updated = store.modify(&NAMESPACES, "", &namespace.name, |object| {
        object["spec"]["finalizers"] = json!(["kubernetes", "sim.pitstop.dev/held"]);
    });
    if updated.is_ok() {
        let _ = store.delete(&NAMESPACES, "", &namespace.name, &DeleteOptions::default());
    }
}

/// Creates a workload with its namespace and any Service, webhook, autoscaler and PDB.
pub fn create_workload(context: &Context, workload: &Workload) {
    ensure_namespace(context, &workload.namespace);
    if workload.claim && workload.kind != Kind::StatefulSet {
        let mut spec = claim_spec();
        // The replicas share the claim, and are spread over the nodes.
        if workload.replicas > 1 || workload.kind == Kind::DaemonSet {
            spec["accessModes"] = serde_json::json!(["ReadWriteMany"]);
        }
        let claim = attachments::bound_claim(&workload.namespace, &format!("{}-data", workload.name), &spec);
        context.create(&PERSISTENT_VOLUME_CLAIMS, claim);
    }

    if let Some(class) = workload.priority_class.as_ref().filter(|class| !class.starts_with("system-")) {
        context.create(&PRIORITY_CLASSES, json!({ "metadata": { "name": class }, "value": 0 }));
    }

    let (resource, mut object) = workload_object(context, workload);
    if let Some(manager) = &workload.managed_by {
        object["metadata"]["managedFields"] =
            managed_fields(context, manager, resource, &json!({ "f:replicas": {} }));
    }
    context.create(resource, object);

    if let Some(port) = workload.port {
        create_service(context, workload, port);
        if workload.webhook {
            create_webhook(context, workload, port);
        }
    }

    if let Some(bounds) = &workload.autoscale {
        let hpa = json!({
            "metadata": { "name": workload.name, "namespace": workload.namespace },
            "spec": {
                "minReplicas": bounds.min, "maxReplicas": bounds.max,
                "scaleTargetRef": { "apiVersion": "apps/v1", "kind": resource.kind, "name": workload.name },
                "metrics": [{ "type": "Resource", "resource": {
                    "name": "cpu", "target": { "type": "Utilization", "averageUtilization": 80 } } }],
            },
        });
        context.create(&HORIZONTAL_POD_AUTOSCALERS, hpa);
    }

    if let Some(budget) = &workload.budget {
        let mut budget = budget.clone();
        budget.namespace.clone_from(&workload.namespace);
        if budget.name.is_empty() {
            budget.name.clone_from(&workload.name);
        }
        if budget.managed_by.is_none() {
            budget.managed_by.clone_from(&workload.managed_by);
        }
        budget.selector.insert("app".to_owned(), workload.name.clone());
        create_pdb(context, &budget);
    }
}

/// Returns `managedFields` in which `manager` owns the given spec fields.
fn managed_fields(context: &Context, manager: &str, resource: &Resource, spec: &Value) -> Value {
    json!([{
        "manager": manager, "operation": "Update", "apiVersion": resource.api_version(),
        "time": context.stamp(manager), "fieldsType": "FieldsV1", "fieldsV1": { "f:spec": spec },
    }])
}

/// Returns a predictable UID for a custom object, so that pods can reference it as their owner.
pub fn custom_object_uid(name: &str) -> String {
    format!("uid-of-{name}")
}

/// Builds a pod's `ownerReferences` from `GROUP/VERSION KIND NAME`.
fn parse_owner_reference(text: &str) -> Value {
    let mut parts = text.split_whitespace();
    let mut next = || parts.next().unwrap_or_default();
    let api_version = next();
    let kind = next();
    let name = next();
    json!([{ "apiVersion": api_version, "kind": kind, "name": name, "uid": custom_object_uid(name),
             "controller": true, "blockOwnerDeletion": true }])
}

fn workload_object(context: &Context, workload: &Workload) -> (&'static Resource, Value) {
    let metadata = json!({
        "name": workload.name, "namespace": workload.namespace, "labels": { "app": workload.name },
    });
    let template = pod_template(workload);
    let (resource, spec) = match workload.kind {
        Kind::Deployment => (&DEPLOYMENTS, deployment_spec(workload)),
        Kind::StatefulSet => (&STATEFUL_SETS, stateful_set_spec(workload)),
        Kind::DaemonSet => {
            let update =
                json!({ "type": "RollingUpdate", "rollingUpdate": { "maxSurge": 0, "maxUnavailable": 1 } });
            (&DAEMON_SETS, json!({ "revisionHistoryLimit": 10, "updateStrategy": update }))
        }
        Kind::Job => (&JOBS, job_spec(workload)),
        Kind::CronJob => return (&CRON_JOBS, cron_job(context, workload, &metadata, &template)),
        Kind::Pod => return (&PODS, bare_pod(context, workload, template)),
    };

    let mut object = json!({ "metadata": metadata, "spec": spec });
    object["spec"]["selector"] = json!({ "matchLabels": { "app": workload.name } });
    object["spec"]["template"] = template;
    (resource, object)
}

fn job_spec(workload: &Workload) -> Value {
    json!({
        "completions": workload.replicas, "parallelism": 1, "backoffLimit": workload.backoff_limit.unwrap_or(6),
        "completionMode": "NonIndexed", "suspend": false,
    })
}

/// Turns a pod template into a pod without a controller.
fn bare_pod(context: &Context, workload: &Workload, mut pod: Value) -> Value {
    pod["metadata"]["name"] = workload.name.clone().into();
    pod["metadata"]["namespace"] = workload.namespace.clone().into();
    pod["status"] = json!({ "phase": "Pending", "qosClass": "BestEffort" });
    if let Some(owner) = &workload.owned_by {
        pod["metadata"]["ownerReferences"] = parse_owner_reference(owner);
    }
    pods::apply_defaults(context, &mut pod["spec"]);
    pod
}

fn cron_job(context: &Context, workload: &Workload, metadata: &Value, template: &Value) -> Value {
    let ago = |span: super::Span| {
        let seconds = i64::try_from(span.0.as_secs()).unwrap_or_default();
        clock::format_seconds(clock::add_seconds(context.store.clock().timestamp(), -seconds))
    };
    let mut cron = json!({ "metadata": metadata, "spec": {
        "schedule": workload.schedule.as_deref().unwrap_or("0 3 * * *"), "concurrencyPolicy": "Forbid", "suspend": false,
        "jobTemplate": { "spec": { "backoffLimit": 1, "template": template } },
    }, "status": {} });
    if let Some(succeeded) = workload.succeeded.map(ago) {
        cron["status"] = json!({ "lastScheduleTime": succeeded, "lastSuccessfulTime": succeeded });
    }
    cron
}

fn stateful_set_spec(workload: &Workload) -> Value {
    let update = if workload.on_delete {
        json!({ "type": "OnDelete" })
    } else {
        json!({ "type": "RollingUpdate", "rollingUpdate": { "partition": 0 } })
    };
    let mut spec = json!({
        "replicas": workload.replicas, "serviceName": workload.name,
        "podManagementPolicy": if workload.parallel { "Parallel" } else { "OrderedReady" },
        "updateStrategy": update, "revisionHistoryLimit": 10,
    });
    if workload.claim {
        spec["volumeClaimTemplates"] = json!([{ "metadata": { "name": "data" }, "spec": claim_spec() }]);
    }
    spec
}

fn claim_spec() -> Value {
    json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "20Gi" } } })
}

fn deployment_spec(workload: &Workload) -> Value {
    let limit = |amount: &Option<super::Amount>| amount.as_ref().map_or(json!("25%"), |amount| json!(amount));
    let limits =
        json!({ "maxSurge": limit(&workload.max_surge), "maxUnavailable": limit(&workload.max_unavailable) });
    json!({
        "replicas": workload.replicas, "strategy": { "type": "RollingUpdate", "rollingUpdate": limits },
        "revisionHistoryLimit": 10, "progressDeadlineSeconds": 600,
    })
}

fn pod_template(workload: &Workload) -> Value {
    let mut labels = json!({ "app": workload.name });
    for (key, value) in &workload.labels {
        labels[key] = value.clone().into();
    }
    let mut metadata = json!({ "labels": labels });
    for (key, value) in pod_annotations(workload) {
        metadata["annotations"][key] = value.into();
    }
    if let Some(finalizer) = &workload.finalizer {
        metadata["finalizers"] = json!([finalizer]);
    }
    json!({ "metadata": metadata, "spec": pod_spec(workload) })
}

fn pod_annotations(workload: &Workload) -> Vec<(String, String)> {
    let mut all: Vec<(String, String)> = workload.annotations.clone().into_iter().collect();
    let Workload { start, ready, stop, runs, .. } = workload;
    for (stage, span) in [("start", start), ("ready", ready), ("stop", stop), ("runs", runs)] {
        if let Some(span) = span {
            all.push((format!("{BEHAVIOUR}{stage}"), format!("{}ms", span.0.as_millis())));
        }
    }
    if !workload.log.is_empty() {
        all.push((pods::LOG.to_owned(), workload.log.join("\n")));
    }

    if workload.local {
        all.push((attachments::LOCAL_VOLUME_ANNOTATION.to_owned(), "true".to_owned()));
    }
    if workload.crash {
        all.push((format!("{BEHAVIOUR}crash"), "true".to_owned()));
        all.push((format!("{BEHAVIOUR}restarts"), "17".to_owned()));
    }
    all
}

fn pod_spec(workload: &Workload) -> Value {
    let default_image = format!("registry.example.net/{}:1.0", workload.name);
    let image = workload.image.as_ref().unwrap_or(&default_image);
    let mut container = json!({ "name": workload.name, "image": image, "imagePullPolicy": "IfNotPresent" });
    if !workload.command.is_empty() {
        container["command"] = json!(workload.command);
    }
    if let Some(port) = workload.port {
        container["ports"] = json!([{ "containerPort": port, "protocol": "TCP" }]);
        container["readinessProbe"] = json!({ "tcpSocket": { "port": port }, "periodSeconds": 10 });
    }

    let mut volumes = Vec::new();
    let mut mounts = Vec::new();
    if workload.empty_dir {
        volumes.push(json!({ "name": "scratch", "emptyDir": {} }));
        mounts.push(json!({ "name": "scratch", "mountPath": "/scratch" }));
    }
    for (name, path) in &workload.empty_dirs {
        volumes.push(json!({ "name": name, "emptyDir": {} }));
        mounts.push(json!({ "name": name, "mountPath": path }));
    }

    if workload.claim && workload.kind != Kind::StatefulSet {
        let claim = json!({ "claimName": format!("{}-data", workload.name) });
        volumes.push(json!({ "name": "data", "persistentVolumeClaim": claim }));
    }
    if workload.claim {
        mounts.push(json!({ "name": "data", "mountPath": "/data" }));
    }
    container["volumeMounts"] = mounts.into();

    for (resource, quantity) in [("cpu", &workload.cpu), ("memory", &workload.memory)] {
        if let Some(quantity) = quantity {
            container["resources"]["requests"][resource] = quantity.clone().into();
        }
    }

    let mut spec = json!({
        "containers": [container], "volumes": volumes,
        "terminationGracePeriodSeconds": workload.grace.unwrap_or(30),
        "restartPolicy": if matches!(workload.kind, Kind::Job | Kind::CronJob) { "OnFailure" } else { "Always" },
    });
    if !workload.node_selector.is_empty() {
        spec["nodeSelector"] = json!(workload.node_selector);
    }

    if let Some(class) = &workload.priority_class {
        spec["priorityClassName"] = class.clone().into();
    }
    if workload.host_network {
        spec["hostNetwork"] = true.into();
    }
    add_scheduling_constraints(workload, &mut spec);
    spec
}

/// Adds the workload's tolerations, affinities and topology spread constraint to a pod spec.
fn add_scheduling_constraints(workload: &Workload, spec: &mut Value) {
    if workload.tolerate_control_plane {
        spec["tolerations"] =
            json!([{ "key": nodes::CONTROL_PLANE, "operator": "Exists", "effect": "NoSchedule" }]);
    }

    for key in &workload.tolerates {
        spec["tolerations"].push_item(match key.as_str() {
            "*" => json!({ "operator": "Exists" }),
            key => json!({ "key": key, "operator": "Exists" }),
        });
    }

    let own_pods = json!({ "matchLabels": { "app": workload.name } });
    if workload.spread {
        spec["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!([{ "labelSelector": own_pods, "topologyKey": "kubernetes.io/hostname" }]);
    }

    if !workload.affinity.is_empty() {
        let to_expression = |(key, values): (&String, &Vec<String>)| json!({ "key": key, "operator": "In", "values": values });
        let expressions: Vec<Value> = workload.affinity.iter().map(to_expression).collect();
        spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!({ "nodeSelectorTerms": [{ "matchExpressions": expressions }] });
    }

    if let Some(label) = &workload.spread_over {
        spec["topologySpreadConstraints"] = json!([{
            "maxSkew": 1, "topologyKey": label, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": own_pods,
        }]);
    }
}

fn create_webhook(context: &Context, workload: &Workload, port: u16) {
    let webhook = json!({
        "metadata": { "name": workload.name },
        "webhooks": [{
            "name": format!("{}.{}.svc", workload.name, workload.namespace),
            "clientConfig": {
                "service": { "name": workload.name, "namespace": workload.namespace, "path": "/", "port": port },
            },
            "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"] }],
            "failurePolicy": "Fail", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        }],
    });
    context.create(&VALIDATING_WEBHOOKS, webhook);
}

fn create_service(context: &Context, workload: &Workload, port: u16) {
    let service = json!({
        "metadata": { "name": workload.name, "namespace": workload.namespace, "labels": { "app": workload.name } },
        "spec": {
            "selector": { "app": workload.name }, "type": "ClusterIP",
            "clusterIP": system::cluster_ip(&workload.namespace, &workload.name),
            "ports": [{ "name": "main", "port": port, "targetPort": port, "protocol": "TCP" }],
        },
        "status": { "loadBalancer": {} },
    });
    context.create(&SERVICES, service);
}

fn create_pdb(context: &Context, budget: &Budget) {
    ensure_namespace(context, &budget.namespace);
    let selector =
        if budget.selector.is_empty() { json!({}) } else { json!({ "matchLabels": budget.selector }) };
    let mut spec = if budget.no_selector { json!({}) } else { json!({ "selector": selector }) };
    if let Some(amount) = &budget.min_available {
        spec["minAvailable"] = json!(amount);
    }

    if let Some(amount) = &budget.max_unavailable {
        spec["maxUnavailable"] = json!(amount);
    }
    if let Some(policy) = budget.unhealthy {
        spec["unhealthyPodEvictionPolicy"] = json!(policy);
    }

    let mut metadata = json!({ "name": budget.name, "namespace": budget.namespace });
    if let Some(manager) = &budget.managed_by {
        let fields: Value = spec.fields().map(|(key, _)| (format!("f:{key}"), json!({}))).collect();
        metadata["managedFields"] = managed_fields(context, manager, &POD_DISRUPTION_BUDGETS, &fields);
    }
    if let Some(release) = budget.release {
        metadata["annotations"][RELEASE] = release.as_str().into();
    }
    context.create(&POD_DISRUPTION_BUDGETS, json!({ "metadata": metadata, "spec": spec }));
}
