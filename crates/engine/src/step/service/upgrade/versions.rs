//! Pre-upgrade checks: the version of each component, whether the target version is compatible, and whether
//! each host can be upgraded.

use crate::context::{StepContext, StepResult};
use crate::setup::settings::Backends;
use crate::step::checks::gates::checks_failure;
use futures::StreamExt;
use pitstop_backend::clock::now;
use pitstop_backend::{Error, Etcd, Hosts};
use pitstop_domain::base::text::{abbreviate, pluralize, sanitize};
use pitstop_domain::base::version::parse_version;
use pitstop_domain::health::drift::differences;
use pitstop_domain::health::gate::GateGroup;
use pitstop_domain::health::upgrade::RUNTIME_CONFIG_MIN_MINOR;
use pitstop_domain::health::upgrade::removed_flags::etcd_that_rejects;
use pitstop_domain::health::upgrade::{
    EtcdMember, Image, VersionChange, Versions, evaluate_rules, evaluate_version_skew, summarize_changes,
    version_changes,
};
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{
    EtcdView, Failure, FailureKind, Gate, GateId, MemberRow, NodeName, NodeRow, Offender, Outcome, Plan,
    Step, StepKind, Verdict, Version,
};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of hosts that are worked on concurrently.
pub(super) const HOST_CONCURRENCY: usize = 8;

const KUBELET_CONFIG_FORBIDDEN: &str = "no permission to get ConfigMap kube-system/kubelet-config, so hosts with cgroup v1 \
    are checked as if failCgroupV1 were unset; apply the current rbac.yaml";

/// The version changes that an upgrade would make, and the results of its checks.
#[derive(Debug, Clone, Serialize)]
pub struct UpgradePlan {
    pub versions: Vec<VersionChange>,
    pub gates: Vec<Gate>,
    /// What could not be determined or was skipped, and why.
    pub warnings: Vec<String>,
}

/// Returns the etcd and CoreDNS images that an upgrade to `target` deploys, or a warning if they are unknown.
pub(super) async fn fetch_bundled_images(
    backends: &Backends,
    rows: &[NodeRow],
    target: Version,
) -> Result<Vec<Image>, String> {
    let row = rows.iter().find(|row| row.is_control_plane() && row.is_ready());
    let mut images = super::offers::bundled_images(backends, row, target).await?;
    // `kubeadm config images list` ignores the cluster's configuration, but the upgrade does not
    let config = backends.cluster.fetch_config_map("kube-system", "kubeadm-config").await.ok().flatten();
    let config = config.and_then(|mut map| map.remove("ClusterConfiguration")).unwrap_or_default();
    for image in &mut images {
        let pointer = if image.name == "etcd" { "/etcd/local/imageTag" } else { "/dns/imageTag" };
        if let Some(Value::String(tag)) = yaml_field(&config, pointer) {
            image.version = sanitize(&tag);
        }
    }
    Ok(images)
}

/// Returns the names of a component's extra flags. kubeadm puts them into each manifest that it writes.
fn extra_flags(config: &str, component: &str) -> Vec<String> {
    match yaml_field(config, &format!("/{component}/extraArgs")) {
        Some(Value::Object(map)) => map.keys().map(|name| sanitize(name)).collect(),
        Some(Value::Array(list)) => {
            list.iter().filter_map(|flag| flag["name"].as_str()).map(sanitize).collect()
        }
        _ => Vec::new(),
    }
}

/// Names the `nodes` that run containerd 1.x, for which a later kubelet will end its support.
fn old_containerd(runtimes: &BTreeMap<String, String>, nodes: &[NodeName]) -> Option<String> {
    let is_old =
        |node: &&NodeName| runtimes.get(node.as_str()).is_some_and(|it| it.starts_with("containerd://1."));
    let old: Vec<&NodeName> = nodes.iter().filter(is_old).collect();
    if old.is_empty() {
        return None;
    }
    Some(format!("containerd 1.x on {} is deprecated; plan the upgrade to containerd 2", abbreviate(old, 3)))
}

/// Names the extra flags of the control plane. Nothing here knows whether a new minor version still has them.
fn unchecked_flags(config: &str, target: Version) -> Vec<String> {
    let current =
        yaml_field(config, "/kubernetesVersion").and_then(|it| Version::parse_lenient(it.as_str()?));
    if current.is_some_and(|current| current.minor == target.minor) {
        return Vec::new();
    }

    let mut warnings = Vec::new();
    for component in ["apiServer", "controllerManager", "scheduler"] {
        let flags = extra_flags(config, component).join(", --");
        if !flags.is_empty() {
            warnings.push(format!(
                "not checked: whether {target} accepts --{flags} ({component}.extraArgs in kubeadm-config); \
                 look for removed flags in its release notes"
            ));
        }
    }
    warnings
}

/// Reports the extra flags that the target's etcd rejects.
fn removed_etcd_flags(config: &str, target: Version) -> Vec<Offender> {
    let pinned = yaml_field(config, "/etcd/local/imageTag")
        .and_then(|tag| parse_version(tag.as_str()?.trim_start_matches('v')));

    let mut offenders = Vec::new();
    for flag in extra_flags(config, "etcd/local") {
        let Some(etcd) = etcd_that_rejects(&flag, target) else { continue };
        if pinned.is_none() || pinned >= parse_version(&format!("{etcd}.0")) {
            let problem = format!("passes --{flag} to etcd, which prevents etcd {etcd} from starting");
            offenders.push(
                Offender::new("ConfigMap", "kubeadm-config", problem)
                    .in_namespace("kube-system")
                    .hint("remove or replace the flag in etcd.local.extraArgs"),
            );
        }
    }
    offenders
}

/// Returns the value at a JSON pointer in a YAML document.
pub(super) fn yaml_field(document: &str, pointer: &str) -> Option<Value> {
    serde_saphyr::from_str::<Value>(document).ok()?.pointer(pointer).cloned()
}

/// Reads the component versions and evaluates the version rules for an upgrade of `nodes`.
pub async fn plan_upgrade(
    backends: &Backends,
    nodes: &[NodeName],
    target: Version,
) -> Result<UpgradePlan, Error> {
    let rows = backends.cluster.list_node_objects().await?;
    let mut versions = fetch_versions(backends, &rows, target).await?;
    let mut warnings = Vec::new();
    match fetch_bundled_images(backends, &rows, target).await {
        Ok(images) => versions.images = images,
        Err(warning) => warnings.push(warning),
    }

    let config = backends.cluster.fetch_config_map("kube-system", "kubeadm-config").await?;
    let config = config.and_then(|mut map| map.remove("ClusterConfiguration")).unwrap_or_default();
    warnings.extend(unchecked_flags(&config, target));
    if target.minor >= RUNTIME_CONFIG_MIN_MINOR {
        let runtimes = backends.cluster.list_container_runtimes().await?;
        warnings.extend(old_containerd(&runtimes, nodes));
    }

    let mut gates = evaluate_rules(&versions, nodes, target, now());
    let mut removed = removed_etcd_flags(&config, target);
    if let Some(gate) = gates.iter_mut().find(|gate| gate.name == GateId::EtcdUpgrade && !removed.is_empty())
    {
        removed.append(&mut gate.offenders);
        *gate = GateId::EtcdUpgrade.failed(removed, gate.at);
    }

    let skipped =
        gates.iter().find(|gate| gate.name == GateId::RemovedApis && versions.are_metrics_forbidden);
    warnings.extend(skipped.map(|gate| format!("check {} {}", gate.name, gate.evidence)));
    Ok(UpgradePlan { versions: version_changes(&versions, target, &versions.images), gates, warnings })
}

/// Evaluates the version rules and checks every host that the upgrade will change. Read-only.
pub(crate) async fn check_upgrade(
    backends: &Backends,
    plan: &Plan,
    target: Version,
) -> Result<UpgradePlan, Error> {
    let mut upgrade = plan_upgrade(backends, &plan.nodes, target).await?;
    let pending = crate::setup::pending::pending_nodes(backends, plan).await?;
    // The upgrade applies this configuration to every kubelet.
    let allows_v1 = match backends.cluster.fetch_config_map("kube-system", "kubelet-config").await {
        Err(error) if error.kind == FailureKind::Forbidden => {
            upgrade.warnings.push(KUBELET_CONFIG_FORBIDDEN.to_owned());
            false
        }
        kubelet => kubelet?.unwrap_or_default().values().any(|config| allows_cgroup_v1(config)),
    };
    let (mut removed, unread) =
        Box::pin(super::feature_gates::find_removed(&backends.cluster, target)).await?;
    upgrade.warnings.extend(unread);
    let mut hosts = check_hosts(backends, &pending, target, allows_v1).await?;
    if !removed.is_empty() {
        removed.append(&mut hosts.offenders);
        hosts = GateId::UpgradeHosts.failed(removed, hosts.at);
    }
    upgrade.gates.push(hosts);
    Ok(upgrade)
}

/// Checks the version skew between components, and that all control planes have the same versions and flags.
pub async fn check_version_skew(backends: &Backends) -> [Gate; 2] {
    const CONSISTENCY_CHECK: GateId = GateId::ControlPlanesAlike;

    let cluster = &backends.cluster;
    let read = async {
        let rows = cluster.list_node_objects().await?;
        let components = cluster.list_components(&rows).await?;
        Ok::<_, Error>((rows, components))
    };

    let unknown = |id: GateId, error: &Error| id.gate(Verdict::Unknown, error.to_failure().to_line(), now());
    let (rows, components) = match read.await {
        Ok(found) => found,
        // Without read access to everything, report both checks as unknown.
        Err(error) => return [GateId::VersionSkew, CONSISTENCY_CHECK].map(|id| unknown(id, &error)),
    };

    let consistency = match cluster.list_control_plane_pods().await {
        Err(error) => unknown(CONSISTENCY_CHECK, &error),
        Ok(pods) => {
            let offenders = differences(&pods, &components, &rows.into_iter().collect());
            CONSISTENCY_CHECK.result(offenders, "no differences", now())
        }
    };
    [evaluate_version_skew(&components, now()), consistency]
}

/// Timeout for reading the member lists from the etcd databases.
const DATABASE_READ_TIMEOUT: Duration = Duration::from_mins(1);

async fn fetch_versions(backends: &Backends, rows: &[NodeRow], target: Version) -> Result<Versions, Error> {
    let mut versions = backends.cluster.fetch_versions(rows).await?;
    if let Some(etcd) = &backends.etcd
        && let Ok(view) = etcd.fetch_status().await
    {
        versions.etcd = etcd_members(etcd, &view, target).await;
    }
    Ok(versions)
}

/// Returns the etcd members. For an upgrade to etcd 3.6, which trusts the member list in its database, also
/// compares that list with the live one.
async fn etcd_members(etcd: &Etcd, view: &EtcdView, target: Version) -> Vec<EtcdMember> {
    let version = |row: &MemberRow| row.status.as_ref().map(|status| status.version.clone());
    let is_old =
        |row| version(row).and_then(|text| parse_version(&text)).is_none_or(|current| current < (3, 6, 0));
    let upgrades_to_3_6 = (34..=36).contains(&target.minor) && view.members.iter().any(is_old);
    let stored = if upgrades_to_3_6 {
        etcd.fetch_stored_members(view, DATABASE_READ_TIMEOUT).await
    } else {
        Vec::new()
    };

    let mut stored = stored.into_iter();
    let member = |row: &MemberRow| EtcdMember {
        name: row.label(),
        version: version(row).unwrap_or_else(|| "an unknown version".to_owned()),
        member_mismatches: match stored.next() {
            Some(Ok(stored)) => Ok(stored.differences(&view.members)),
            Some(Err(error)) => {
                Err(format!(", and its database could not be read: {}", Failure::from(error).to_line()))
            }
            None => Err(String::new()),
        },
    };
    view.members.iter().map(member).collect()
}

/// Plans the version check step.
pub(crate) fn plan(nodes: &[NodeName], target: Version) -> Step {
    let host_count = pluralize(nodes.len(), "host");
    let what = format!("verify that all components and {host_count} can be upgraded to {target}");
    Step {
        gates: GateId::all_in(GateGroup::Upgrade).chain([GateId::UpgradeHosts]).collect(),
        timeout: SHORT_TIMEOUT * 3,
        unchecked: vec![
            "deprecated API versions in manifests that were not applied recently".to_owned(),
            "the network plugin and other add-ons".to_owned(),
        ],
        ..Step::new(StepKind::Versions, what, format!("kubeadm upgrade plan {target}"))
    }
}

/// Runs the version and host checks, failing unless all of them pass.
pub(crate) async fn check_versions(ctx: &StepContext) -> StepResult {
    let target = super::planned_upgrade(ctx)?.to;
    ctx.set_status("checking component versions, etcd databases and hosts");

    let check = || check_upgrade(ctx.backends(), &ctx.shared.plan, target);
    let UpgradePlan { versions, gates, warnings } = ctx.retry("reading component versions", check).await?;
    for line in summarize_changes(&versions) {
        ctx.note(line).await;
    }
    for warning in warnings {
        ctx.warn(warning).await;
    }

    let apply_overrides = |gate: Gate| ctx.shared.accepted.apply(gate, ctx.step.kind);
    let gates: Vec<Gate> = gates.into_iter().map(apply_overrides).collect();
    ctx.emit_gates(&gates).await;
    match checks_failure(&gates) {
        Some(failure) => Err(failure),
        None => Ok(Outcome::Done(format!("{} passed", pluralize(gates.len(), "check")))),
    }
}

async fn check_hosts(
    backends: &Backends,
    nodes: &[NodeName],
    target: Version,
    allows_v1: bool,
) -> Result<Gate, Error> {
    let Some(hosts) = &backends.hosts else {
        let evidence = "an upgrade needs host access, but SSH is disabled; enable it or use --via pod";
        return Ok(GateId::UpgradeHosts.gate(Verdict::Unknown, evidence, now()));
    };
    let rows =
        backends.cluster.list_node_objects().await?.into_iter().filter(|row| nodes.contains(&row.name));
    let query = |row: NodeRow| host_offenders(hosts.clone(), row, target, allows_v1);
    let queries: Vec<_> = rows.map(query).collect();
    let per_host: Vec<Vec<Offender>> =
        futures::stream::iter(queries).buffered(HOST_CONCURRENCY).collect().await;
    let evidence = format!("{} checked", pluralize(nodes.len(), "host"));
    Ok(GateId::UpgradeHosts.result(per_host.concat(), evidence, now()))
}

fn allows_cgroup_v1(kubelet_config: &str) -> bool {
    yaml_field(kubelet_config, "/failCgroupV1") == Some(Value::Bool(false))
}

async fn host_offenders(hosts: Hosts, row: NodeRow, target: Version, allows_v1: bool) -> Vec<Offender> {
    let problems = match hosts.fetch_software(&row).await {
        Ok(software) => software.upgrade_blockers(target, allows_v1),
        Err(error) => vec![Failure::from(error).to_line()],
    };
    let offender = |problem| Offender::new("Host", row.name.as_str(), problem).on_node(Some(&row.name));
    problems.into_iter().map(offender).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_flags_are_named_without_their_values_before_a_new_minor_version() {
        let config =
            "kubernetesVersion: v1.32.3\napiServer: {extraArgs: [{name: cloud-provider, value: PLANTED}]}";
        let warnings = unchecked_flags(config, Version { minor: 33, patch: 4 }).concat();
        assert!(warnings.contains("--cloud-provider") && !warnings.contains("PLANTED"), "{warnings}");
        assert!(unchecked_flags(config, Version { minor: 32, patch: 9 }).is_empty());
    }

    #[test]
    fn cgroup_v1_setting_is_parsed_as_yaml() {
        for config in [
            "failCgroupV1: false\n",
            "kind: X\n\"failCgroupV1\":   false # old hosts\n",
            "{\"failCgroupV1\":false}",
        ] {
            assert!(allows_cgroup_v1(config), "{config}");
        }

        for config in [
            "# failCgroupV1: false\nkind: X\n",
            "failCgroupV1: true # not failCgroupV1: false",
            "a:\n  failCgroupV1: false\n",
            "",
        ] {
            assert!(!allows_cgroup_v1(config), "{config}");
        }
    }
}
