//! Tests each upgrade rule against a compliant and a violating cluster.

use super::*;
use crate::base::time::Stamp;
use crate::health::gate::{Gate, GateGroup, GateId, Verdict};

fn component(name: &str, node: Option<&str>, version: &str) -> Component {
    Component { name: name.into(), node: node.map(Into::into), version: version.into(), is_running: true }
}

fn versions(all: &str) -> Versions {
    let mut components = Vec::new();
    for node in ["cp-1", "cp-2", "cp-3"] {
        for name in ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet"] {
            components.push(component(name, Some(node), all));
        }
        components.push(component("etcd", Some(node), "3.6.6-0"));
    }

    components.push(component("kubelet", Some("worker-1"), all));
    components.push(component("kube-proxy", None, all));
    Versions {
        components,
        configured: Some(all.into()),
        etcd: etcd("3.6.6"),
        exact_webhooks: Vec::new(),
        deprecated: Some((Vec::new(), 0)),
        ..Versions::default()
    }
}

fn etcd(version: &str) -> Vec<EtcdMember> {
    let member = |name: &str| EtcdMember {
        name: name.into(),
        version: version.into(),
        member_mismatches: Err(String::new()),
    };
    ["cp-1", "cp-2", "cp-3"].map(member).into()
}

fn deprecated_api(removed_in: u32) -> DeprecatedApi {
    DeprecatedApi { name: "flowschemas".into(), removed_in: Some(removed_in) }
}

fn with_new_etcd(versions: Versions) -> Versions {
    Versions { etcd: etcd("3.7.0"), ..versions }
}

fn parse_target(text: &str) -> Version {
    text.parse().unwrap()
}

const ALL_NODES: [&str; 4] = ["cp-1", "cp-2", "cp-3", "worker-1"];

fn failed_checks(versions: &Versions, target: &str) -> Vec<String> {
    failed_checks_for(versions, &ALL_NODES, target)
}

fn failed_checks_for(versions: &Versions, nodes: &[&str], target: &str) -> Vec<String> {
    let nodes: Vec<NodeName> = nodes.iter().copied().map(Into::into).collect();
    let gates = evaluate_rules(versions, &nodes, parse_target(target), Stamp(0));
    gates.into_iter().filter(|gate| !gate.verdict.allows_progress()).map(|gate| gate.name.into()).collect()
}

#[test]
fn allows_next_minor_and_any_patch() {
    for target in ["v1.36.0", "v1.35.9", "v1.35.2"] {
        assert_eq!(failed_checks(&versions("v1.35.2"), target), Vec::<String>::new(), "{target}");
    }
}

#[test]
fn workers_require_upgraded_api_servers() {
    let old = versions("v1.35.2");
    for (nodes, target, should_fail) in [
        (&["cp-2", "worker-1"][..], "v1.36.0", true),
        (&["worker-1"], "v1.36.0", true),
        (&["cp-2"], "v1.36.0", false),
        (&ALL_NODES, "v1.36.0", false),
        // A patch release does not change the minor version.
        (&["worker-1"], "v1.35.9", false),
    ] {
        let expected = if should_fail { vec!["V2-control-plane-first"] } else { Vec::new() };
        assert_eq!(failed_checks_for(&old, nodes, target), expected, "{nodes:?} to {target}");
    }

    // API servers that are already upgraded need not be selected.
    let mut partial = versions("v1.35.2");
    for component in partial
        .components
        .iter_mut()
        .filter(|component| component.node.as_ref().is_some_and(|node| node.as_str() != "cp-3"))
    {
        component.version = "v1.36.0".into();
    }
    assert_eq!(failed_checks_for(&partial, &["cp-3", "worker-1"], "v1.36.0"), Vec::<&str>::new());
}

#[test]
fn each_violation_fails_its_check() {
    let with = |change: &dyn Fn(&mut Versions)| {
        let mut all = versions("v1.35.2");
        change(&mut all);
        all
    };
    let set = |name: &'static str, node: Option<&'static str>, version: &'static str| {
        with(&|all| {
            for component in &mut all.components {
                if component.name == name
                    && (node.is_none() || component.node.as_ref().map(NodeName::as_str) == node)
                {
                    component.version = version.into();
                }
            }
        })
    };

    let cases: [(Versions, &str, &[&str]); 21] = [
        (versions("v1.35.2"), "v1.37.1", &["V7-one-minor", "E2-etcd"]),
        (with(&|all| all.etcd = etcd("3.7.0")), "v1.35.9", &[]),
        (with_new_etcd(versions("v1.37.2")), "v1.38.0", &[]),
        (with_new_etcd(versions("v1.38.2")), "v1.39.0", &["K3-known-minor"]),
        (versions("v1.36.2"), "v1.36.1", &["U2-no-downgrade"]),
        (set("kubelet", Some("worker-1"), "v1.36.0"), "v1.36.0", &[]),
        (set("kubelet", Some("worker-1"), "v1.37.0"), "v1.36.0", &["U2-no-downgrade", "V2-kubelets"]),
        (set("kubelet", Some("worker-1"), "v1.32.9"), "v1.36.0", &["V9-old-kubelets"]),
        (
            set("kubelet", Some("worker-1"), "v1.31.9"),
            "v1.35.3",
            &["V2-kubelets", "V4-proxies-beside-kubelets", "V9-old-kubelets"],
        ),
        (set("kube-proxy", None, "v1.31.0"), "v1.36.0", &["V3-kube-proxies", "V4-proxies-beside-kubelets"]),
        (with(&|all| all.components.retain(|component| component.name != "kube-proxy")), "v1.36.0", &[]),
        (
            with(&|all| all.components.retain(|component| component.name != "etcd")),
            "v1.37.0",
            &["V7-one-minor"],
        ),
        (set("kubelet", Some("worker-1"), "v1.35.2+k3s1"), "v1.36.0", &["kubeadm"]),
        (set("kube-scheduler", Some("cp-2"), "v1.33.0"), "v1.36.0", &["V5-controllers"]),
        (with(&|all| all.configured = None), "v1.36.0", &["kubeadm"]),
        (with(&|all| all.exact_webhooks.push("policy".into())), "v1.36.0", &[]),
        (with(&|all| all.deprecated = Some((vec![deprecated_api(36)], 1))), "v1.36.0", &["removed-apis"]),
        (with(&|all| all.deprecated = Some((vec![deprecated_api(37)], 0))), "v1.36.0", &[]),
        (with(&|all| all.deprecated = Some((Vec::new(), 1))), "v1.36.0", &["removed-apis"]),
        (with(&|all| all.components[1].is_running = false), "v1.36.0", &["control-plane-pods"]),
        (with(&|all| all.etcd[2].version = "3.5.25".into()), "v1.36.0", &["E2-etcd"]),
    ];

    for (versions, target, expected) in cases {
        assert_eq!(failed_checks(&versions, target), expected, "{target}");
    }

    // Before 1.25, a kubelet could be only two minor versions behind.
    let old = |kubelet: &str| {
        let mut all = versions("v1.27.3");
        all.components
            .iter_mut()
            .filter(|component| component.name == "kubelet")
            .for_each(|component| component.version = kubelet.into());
        failed_checks(&all, "v1.27.9")
    };

    assert_eq!(old("v1.25.1"), Vec::<String>::new());
    assert!(old("v1.24.1").contains(&"V2-kubelets".to_owned()));
    let apart = set("kube-apiserver", Some("cp-1"), "v1.33.1");
    assert!(failed_checks(&apart, "v1.35.3").contains(&"V1-api-servers".to_owned()));
}

#[test]
fn etcd_check_compares_member_lists() {
    let gate = |version: &str, mismatches: Result<&str, &str>| {
        let mut all = versions("v1.33.4");
        all.etcd = etcd(version);
        for member in &mut all.etcd {
            member.member_mismatches = match mismatches {
                Ok("") => Ok(Vec::new()),
                Ok(message) => Ok(vec![message.into()]),
                Err(reason) => Err(reason.into()),
            };
        }
        evaluate_rules(&all, &[], parse_target("v1.34.3"), Stamp(0)).pop().unwrap()
    };

    assert_eq!(gate("3.5.21", Ok("")).verdict, Verdict::Passed);
    assert_eq!(gate("3.5.26", Err("")).verdict, Verdict::Passed);
    let unread = gate("3.5.21", Err(", and its database could not be read: no certificate"));
    assert_eq!((&unread.verdict, unread.is_final()), (&Verdict::Unknown, false));
    assert!(unread.evidence.contains("cp-1 runs 3.5.21, and its database could not be read"), "{unread:?}");

    let inconsistent = gate("3.5.21", Ok("old-cp (77ed), which is no longer a member"));
    assert_eq!(
        (&inconsistent.verdict, inconsistent.is_final(), inconsistent.offenders.len()),
        (&Verdict::Failed, true, 1)
    );

    let hint = inconsistent.offenders[0].hint.as_deref().unwrap();
    assert!(hint.contains("3.5.26-0") && hint.contains("--to v1.33.4 cp-1 cp-2 cp-3"), "{hint}");
}

#[test]
fn missing_data_yields_unknown_verdict() {
    let mut all = versions("v1.35.2");
    all.components.retain(|component| component.name != "kube-apiserver");
    all.etcd.clear();
    let gates = evaluate_rules(&all, &ALL_NODES.map(Into::into), parse_target("v1.36.0"), Stamp(0));
    let unknown = |gate: &&Gate| gate.verdict == Verdict::Unknown;
    let names: Vec<&str> = gates.iter().filter(unknown).map(|gate| gate.name.as_str()).collect();
    assert!(names.contains(&"V7-one-minor") && names.contains(&"E2-etcd"), "{names:?}");
}

#[test]
fn detects_skew_without_upgrade() {
    let found = |kubelet: &str| {
        let mut all = versions("v1.34.2");
        all.components
            .iter_mut()
            .filter(|component| component.name == "kubelet")
            .for_each(|component| component.version = kubelet.into());
        evaluate_version_skew(&all.components, Stamp(0))
    };
    assert_eq!(found("v1.33.9").verdict, Verdict::Passed);

    for kubelet in ["v1.36.0", "v1.29.4"] {
        let gate = found(kubelet);
        assert_eq!(gate.verdict, Verdict::Failed, "{kubelet}");
        assert!(gate.evidence.contains(kubelet), "{}", gate.evidence);
    }
}

#[test]
fn check_ids_match_evaluation_order() {
    let gates = evaluate_rules(&versions("v1.35.2"), &[], parse_target("v1.36.0"), Stamp(0));
    assert_eq!(
        gates.iter().map(|gate| gate.name.clone()).collect::<Vec<_>>(),
        GateId::all_in(GateGroup::Upgrade).collect::<Vec<_>>()
    );
}

#[test]
fn lists_planned_version_per_component() {
    let lines = version_changes(&versions("v1.35.2"), parse_target("v1.36.1"), &[]);
    let (etcd, others): (Vec<VersionChange>, Vec<VersionChange>) =
        lines.iter().cloned().partition(|line| line.component == "etcd");
    assert!(others.iter().all(|line| line.then == "v1.36.1"));
    assert!(etcd.iter().all(|line| line.then.contains("kubeadm")));
    assert_eq!(summarize_changes(&lines)[0], "kube-apiserver v1.35.2 -> v1.36.1 (3 nodes)");
    assert_eq!(upgrade_path(parse_target("v1.34.2"), parse_target("v1.36.1")), [35, 36]);
}

#[test]
fn pulls_images_from_configured_registry() {
    let pull = |text: &str| {
        let software = HostSoftware { socket: Some("unix:///run/x.sock".into()), ..HostSoftware::default() };
        let task =
            KubeadmConfig::parse(text).unwrap().pull_images_task(parse_target("v1.36.1"), &software)?;
        Some(task.argv[5..].join(" "))
    };
    let plain = "kind: ClusterConfiguration\nkubernetesVersion: v1.35.2\nimageRepository: registry.k8s.io\n";
    assert_eq!(pull(plain).as_deref(), Some("v1.36.1 --cri-socket unix:///run/x.sock"));

    let proxy = KubeadmConfig::parse(plain).unwrap().pull_proxy_task(parse_target("v1.36.1")).unwrap();
    for expected in ["exec crictl pull registry", "pull --hosts-dir /etc/containerd/certs.d registry"] {
        assert!(proxy.argv[2].contains(expected), "{proxy:?}");
    }

    let mirrored = plain.replace("registry.k8s.io", "mirror.lab:5000/k8s");
    assert_eq!(
        pull(&mirrored).as_deref(),
        Some("v1.36.1 --image-repository mirror.lab:5000/k8s --cri-socket unix:///run/x.sock")
    );
    assert_eq!(pull(&format!("{mirrored}dns:\n  imageRepository: mirror.lab:5000/dns\n")), None);
    assert_eq!(KubeadmConfig::parse("kind: ClusterConfiguration\n"), None);
}

#[test]
fn newest_member_decides_whether_etcd_would_be_downgraded() {
    let image = |name: &str, version: &str| Image { name: name.into(), version: version.into() };
    let images = [image("coredns", "1.12.1"), image("etcd", "3.5.21-0")];
    let running = |versions: [&str; 2]| {
        let members = versions.map(|version| component("etcd", Some("cp-1"), version));
        [&members[..], &[component("other", None, "9.0.0")]].concat()
    };
    assert!(etcd_downgrade(&running(["3.5.16-0", "3.5.21-0"]), &images).is_none());
    assert!(etcd_downgrade(&running(["3.5.16-0", "3.6.4-0"]), &images).is_some());
}

#[test]
fn kubelet_is_compared_with_its_own_api_server_or_else_with_each() {
    let components = [
        component("kube-scheduler", Some("cp-2"), "v1.20.0"),
        component("kube-apiserver", Some("cp-1"), "v1.34.2"),
        component("kube-apiserver", Some("cp-2"), "v1.35.0"),
    ];
    for (node, version, is_skewed) in [
        ("cp-2", "v1.35.0", false),
        ("cp-1", "v1.35.0", true),
        ("worker-1", "v1.35.0", true),
        ("worker-1", "v1.32.0", false),
        ("worker-1", "v1.31.0", true),
    ] {
        assert_eq!(
            kubelet_skew(&components, &node.into(), parse_target(version)).is_some(),
            is_skewed,
            "{node} {version}"
        );
    }
}

#[test]
fn scheduler_must_not_be_ahead_of_the_api_servers() {
    let mut ahead = versions("v1.35.2");
    ahead.components.push(component("kube-scheduler", Some("cp-1"), "v1.36.0"));
    assert_eq!(failed_checks(&ahead, "v1.36.0"), ["V5-controllers"]);
}
