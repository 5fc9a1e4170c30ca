//! Tests for converting Pods to rows.

use super::*;
use serde_json::{Value, json};

fn parse_row(pod: Value) -> PodRow {
    serde_json::from_value::<PodWire>(pod).unwrap().into_row().unwrap()
}

fn typical_pod() -> Value {
    let fields: serde_json::Map<String, Value> =
        (0..70).map(|i| (format!("f:field-{i}"), json!({}))).collect();
    let env: Vec<Value> =
        (0..20).map(|i| json!({"name": format!("NAME_{i}"), "value": "something"})).collect();
    json!({
        "metadata": {
            "name": "web-7d9c5b6f4-x2x9z", "namespace": "shop", "uid": "0b0c8a52-6a3e-4b0f-9c55-6f1d8a1f2b3c",
            "resourceVersion": "123", "creationTimestamp": "2026-01-02T03:04:05Z",
            "labels": {"app": "web", "pod-template-hash": "7d9c5b6f4", "team": "shop", "tier": "front"},
            "annotations": {"kubernetes.io/config.seen": "2026", "big": "x".repeat(3000)},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-7d9c5b6f4",
                                 "uid": "rs", "controller": true, "blockOwnerDeletion": true}],
            "managedFields": [{"manager": "kubelet", "fieldsV1": {"f:status": fields}}],
        },
        "spec": {
            "nodeName": "worker-1", "containers": [{"name": "web", "image": "web:1", "env": env}],
            "volumes": [{"name": "tmp", "emptyDir": {}}, {"name": "data", "persistentVolumeClaim": {"claimName": "d0"}},
                        {"name": "scratch", "ephemeral": {"volumeClaimTemplate": {}}},
                        {"name": "kube-api-access", "projected": {"sources": []}}],
            "tolerations": [{"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute"}],
            "priority": 100, "priorityClassName": "shop", "terminationGracePeriodSeconds": 60,
        },
        "status": {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [{"restartCount": 2, "state": {"running": {}}}, {"restartCount": 3, "state": {}}],
        },
    })
}

#[test]
fn parses_pod_from_api_json() {
    let pod = parse_row(typical_pod());
    assert_eq!(pod.node, Some("worker-1".into()));
    assert_eq!((pod.phase, pod.has_ready_condition, pod.restarts), (PodPhase::Running, true, 5));
    assert_eq!(
        (pod.empty_dirs.iter().map(|volume| volume.name.to_string()).collect(), pod.claims.clone()),
        (vec!["tmp".into()], vec!["d0".into(), "web-7d9c5b6f4-x2x9z-scratch".into()])
    );
    assert_eq!((pod.grace_secs, pod.priority, pod.mirror, pod.tolerates_cordon), (60, 100, false, false));
    assert_eq!(pod.owner.as_ref().map(|owner| owner.kind.as_str()), Some("ReplicaSet"));
}

#[test]
fn reports_waiting_reason() {
    let mut pod = typical_pod();
    pod["status"] = json!({"phase": "Pending", "conditions": [
        {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/3 nodes\u{7}"}]});
    assert_eq!(parse_row(pod.clone()).waiting.as_deref(), Some("Unschedulable: 0/3 nodes"));
    pod["status"]["initContainerStatuses"] =
        json!([{"restartCount": 9, "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]);
    assert_eq!(parse_row(pod).waiting.as_deref(), Some("CrashLoopBackOff"));
}

#[test]
fn detects_cordon_tolerations() {
    let mut pod = typical_pod();
    let rules = parse_row(pod.clone()).rules.clone().expect("an ephemeral volume");
    assert!(!parse_row(pod.clone()).tolerates_cordon && rules.tolerations.is_empty());
    assert_eq!(rules.ephemeral, ["scratch"]);
    pod["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    assert!(parse_row(pod.clone()).tolerates_cordon);
    pod["spec"]["tolerations"] =
        json!([{"key": "node.kubernetes.io/unschedulable", "operator": "Exists", "effect": "NoExecute"}]);
    assert!(!parse_row(pod).tolerates_cordon);
}

#[test]
fn computes_requests_like_scheduler() {
    let requesting = |cpu: &str| json!({"resources": {"requests": {"cpu": cpu, "memory": "1Mi"}}});
    let mut pod = typical_pod();
    pod["spec"]["containers"] = json!([requesting("100m"), requesting("200m")]);
    assert_eq!(parse_row(pod.clone()).requests.cpu_milli, 300);

    let mut sidecar = requesting("50m");
    sidecar["restartPolicy"] = json!("Always");
    pod["spec"]["initContainers"] = json!([sidecar, requesting("250m")]);
    assert_eq!(parse_row(pod.clone()).requests.cpu_milli, 350, "the sidecar runs alongside both");

    pod["spec"]["initContainers"] = json!([requesting("1"), sidecar]);
    assert_eq!(parse_row(pod.clone()).requests.cpu_milli, 1000, "an init container may request the most");

    pod["spec"]["overhead"] = json!({"cpu": "10m"});
    pod["spec"]["resources"] = json!({"requests": {"cpu": "2"}});
    pod["spec"]["containers"][0]["ports"] =
        json!([{"containerPort": 80, "hostPort": 8080}, {"containerPort": 1}]);

    let pod = parse_row(pod);
    assert_eq!((pod.requests.cpu_milli, pod.requests.memory), (2010, 3 << 20));
    assert_eq!(pod.rules.as_ref().map(|rules| rules.ports.clone()), Some(vec!["8080/TCP".to_owned()]));
}

#[test]
fn counts_sidecar_ports_resizes_and_pod_level_huge_pages() {
    let mut pod = typical_pod();
    pod["spec"]["initContainers"] =
        json!([{"restartPolicy": "Always", "ports": [{"hostPort": 81}]}, {"ports": [{"hostPort": 82}]}]);
    pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "8", "memory": "1"}});
    pod["spec"]["resources"] = json!({"requests": {"hugepages-2Mi": "4"}});
    pod["status"]["containerStatuses"] =
        json!([{"name": "web", "resources": {"requests": {"cpu": "1", "memory": "2"}}}]);

    let row = parse_row(pod.clone());
    assert_eq!(
        (row.requests.cpu_milli, row.requests.memory, row.requests.other("hugepages-2Mi")),
        (8000, 2, 4)
    );
    assert_eq!(row.rules.as_ref().expect("a port").ports, ["81/TCP"]);

    pod["status"]["conditions"] = json!([{"type": "PodResizePending", "reason": "Infeasible"}]);
    assert_eq!(parse_row(pod).requests.cpu_milli, 1000);
}

#[test]
fn last_termination_is_that_of_the_container_with_most_restarts() {
    let container = |restarts: u32, reason: &str| json!({"restartCount": restarts, "lastState": {"terminated": {"reason": reason}}});
    let mut pod = typical_pod();
    pod["status"]["containerStatuses"] = json!([container(3, "OOMKilled"), container(1, "Error")]);
    assert_eq!(parse_row(pod).last_termination.as_deref(), Some("OOMKilled"));
}

#[test]
fn pods_with_same_owner_share_data() {
    let first = parse_row(typical_pod());
    let mut second = parse_row(typical_pod());
    assert!(!Shared::ptr_eq(&first.labels, &second.labels));
    second.share_with(&first);
    assert!(Shared::ptr_eq(&first.labels, &second.labels));
    assert!(first.owner.as_ref().zip(second.owner.as_ref()).is_some_and(|(a, b)| Shared::ptr_eq(a, b)));
    assert!(size_of::<PodRow>() <= 400, "{}", size_of::<PodRow>());
}

#[test]
fn crash_is_an_exit_of_a_container_that_should_run() {
    let exit = |code: i32, reason: &str, minute: u32| {
        let finished = format!("2027-01-01T00:{minute:02}:05Z");
        json!({"terminated":
            {"exitCode": code, "reason": reason, "startedAt": "2027-01-01T00:00:00Z", "finishedAt": finished}})
    };
    let running = json!({"running": {"startedAt": "2027-01-01T01:00:00Z"}});
    // The list, the state, the last state, and whether a crash is recorded and its container is down.
    let cases = [
        ("containerStatuses", exit(1, "Error", 0), json!({}), Some(true)),
        ("containerStatuses", exit(0, "Completed", 30), json!({}), Some(true)),
        ("containerStatuses", running.clone(), exit(137, "OOMKilled", 0), Some(false)),
        ("containerStatuses", running.clone(), exit(137, "OOMKilled", 10), None),
        ("containerStatuses", running, exit(255, "Unknown", 0), None),
        ("initContainerStatuses", exit(1, "Error", 0), json!({}), Some(true)),
        ("initContainerStatuses", exit(0, "Completed", 0), exit(1, "Error", 0), None),
    ];
    for (list, state, last, expected) in cases {
        let mut pod = typical_pod();
        pod["status"][list] = json!([{"restartCount": 1, "state": state, "lastState": last}]);
        let is_down = parse_row(pod).crash.map(|crash| crash.restarted.is_none());
        assert_eq!(is_down, expected, "{list}: {state}, {last}");
    }
}

#[test]
fn exit_before_a_reboot_is_no_crash() {
    for (sandbox, is_crash) in [("2027-01-01T00:04:00Z", false), ("2026-12-31T00:00:00Z", true)] {
        let mut pod = typical_pod();
        pod["status"]["conditions"] =
            json!([{"type": "PodReadyToStartContainers", "status": "True", "lastTransitionTime": sandbox}]);
        pod["status"]["containerStatuses"] = json!([{
            "restartCount": 4,
            "state": {"running": {"startedAt": "2027-01-01T00:04:01Z"}},
            "lastState": {"terminated":
                {"exitCode": 143, "startedAt": "2027-01-01T00:00:00Z", "finishedAt": "2027-01-01T00:03:00Z"}},
        }]);
        assert_eq!(parse_row(pod).crash.is_some(), is_crash, "{sandbox}");
    }
}

#[test]
fn startup_time_ignores_the_time_without_a_node() {
    let mut pod = typical_pod();
    pod["status"] = json!({"phase": "Running", "conditions": [
        {"type": "PodScheduled", "status": "True", "lastTransitionTime": "2026-01-02T03:12:05Z"},
        {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-02T03:12:25Z"}]});
    let row = parse_row(pod);
    let pods = pitstop_domain::cluster::workload::apps::AppPods { ready: vec![&row], unready: Vec::new() };
    assert_eq!(pods.startup_time().as_secs(), 20);
}

#[test]
fn only_a_pod_that_has_run_can_have_lost_its_sandbox() {
    for (phase, status, expected) in
        [("Running", "False", true), ("Running", "True", false), ("Pending", "False", false)]
    {
        let mut pod = typical_pod();
        pod["status"] =
            json!({"phase": phase, "conditions": [{"type": "PodReadyToStartContainers", "status": status}]});
        assert_eq!(parse_row(pod).has_lost_sandbox, expected, "{phase} {status}");
    }
}
