//! Pre-upgrade checks: the version of each component, whether the target version is compatible, and whether each host
//! can be upgraded.

use super::super::gates::not_passed;
use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::backend::etcd::Etcd;
use crate::backend::host::Hosts;
use crate::domain::alike::differences;
use crate::domain::etcd::{EtcdView, MemberRow, parse_version};
use crate::domain::gate::{Gate, GateGroup, GateId, Offender, Verdict};
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::plan::{Plan, SHORT, Step, StepKind};
use crate::domain::report::Report;
use crate::domain::run::Outcome;
use crate::domain::text::count;
use crate::domain::upgrade::{EtcdMember, Image, VersionChange, Versions, judge, skew, summary, table};
use crate::domain::version::Version;
use crate::engine::job::{Job, StepEnding};
use crate::engine::settings::Backends;
use futures::StreamExt;
use serde::Serialize;
use serde_json::Value;
use std::time::Duration;

/// Maximum number of hosts that are worked on concurrently.
pub(super) const TOGETHER: usize = 8;

/// The version changes that an upgrade would make, and the results of its checks.
#[derive(Debug, Clone, Serialize)]
pub struct UpgradePlan {
    pub versions: Vec<VersionChange>,
    pub gates: Vec<Gate>,
}

/// Returns the etcd and CoreDNS images that an upgrade to `to` deploys; empty if the installed kubeadm cannot list them.
pub(super) async fn beside(backends: &Backends, rows: &[NodeRow], to: Version) -> Vec<Image> {
    let Some(row) = rows.iter().find(|row| row.is_control_plane() && row.is_ready()) else {
        return Vec::new();
    };
    let mut images = super::offers::images(backends, row, to).await;
    // `kubeadm config images list` ignores the cluster's configuration, but the upgrade does not
    let config = backends.cluster.config_map("kube-system", "kubeadm-config").await.ok().flatten();
    let pinned = config.and_then(|map| yaml_field(map.get("ClusterConfiguration")?, "/etcd/local/imageTag"));
    let etcd = images.iter_mut().find(|image| image.name == "etcd");
    if let (Some(etcd), Some(Value::String(tag))) = (etcd, pinned) {
        etcd.version = tag;
    }
    images
}

/// Returns the value at a JSON pointer in a YAML document.
fn yaml_field(document: &str, pointer: &str) -> Option<Value> {
    serde_saphyr::from_str::<Value>(document).ok()?.pointer(pointer).cloned()
}

/// Reads the component versions and evaluates the version rules for an upgrade of `nodes`.
pub async fn upgrade_plan(
    backends: &Backends,
    nodes: &[NodeName],
    to: Version,
) -> Result<UpgradePlan, Error> {
    let rows = backends.cluster.node_objects().await?;
    let versions = read(backends, &rows, to).await?;
    Ok(UpgradePlan {
        versions: table(&versions, to, &versions.images),
        gates: judge(&versions, nodes, to, now()),
    })
}

/// Evaluates the version rules and checks every host that the upgrade will change. Read-only.
pub(in crate::engine) async fn check_upgrade(
    backends: &Backends,
    plan: &Plan,
    to: Version,
) -> Result<UpgradePlan, Error> {
    let mut upgrade = upgrade_plan(backends, &plan.nodes, to).await?;
    let pending = super::pending_nodes(backends, plan).await?;
    upgrade.gates.push(check_hosts(backends, &pending, to).await?);
    Ok(upgrade)
}

/// Checks the version skew between components, and that all control planes have the same versions and flags.
pub async fn version_skew(backends: &Backends) -> [Gate; 2] {
    const SAME: GateId = GateId::ControlPlanesAlike;
    let cluster = &backends.cluster;
    let read = async {
        let rows = cluster.node_objects().await?;
        let components = cluster.components(&rows).await?;
        Ok::<_, Error>((rows, components))
    };
    match read.await {
        Ok((rows, components)) => {
            let alike = match cluster.control_pods().await {
                Err(error) => SAME.gate(Verdict::Unknown, Report::from(error).line(), now()),
                Ok(pods) => SAME.result(
                    differences(&pods, &components, &rows.into_iter().collect()),
                    "no difference",
                    now(),
                ),
            };
            [skew(&components, now()), alike]
        }
        // Without read access to everything, report both checks as unknown.
        Err(error) => {
            let why = Report::from(error).line();
            [GateId::VersionSkew, SAME].map(|id| id.gate(Verdict::Unknown, &why, now()))
        }
    }
}

/// Timeout for reading the member lists from the etcd databases.
const DATABASES: Duration = Duration::from_mins(1);

async fn read(backends: &Backends, rows: &[NodeRow], to: Version) -> Result<Versions, Error> {
    let mut versions = backends.cluster.versions(rows).await?;
    if let Some(etcd) = &backends.etcd
        && let Ok(view) = etcd.look().await
    {
        versions.etcd = etcd_members(etcd, &view, to).await;
    }
    versions.images = beside(backends, rows, to).await;
    Ok(versions)
}

/// Returns the etcd members. For an upgrade to etcd 3.6, which trusts the member list in its database, also compares
/// that list with the live one.
async fn etcd_members(etcd: &Etcd, view: &EtcdView, to: Version) -> Vec<EtcdMember> {
    let version = |row: &MemberRow| row.status.as_ref().map(|status| status.version.clone());
    let is_old = |row| version(row).and_then(|text| parse_version(&text)).is_none_or(|has| has < (3, 6, 0));
    let goes_up = (34..=36).contains(&to.minor) && view.members.iter().any(is_old);
    let stored = if goes_up { etcd.stored_members(view, DATABASES).await } else { Vec::new() };
    let mut stored = stored.into_iter();
    let member = |row: &MemberRow| EtcdMember {
        name: row.label(),
        version: version(row).unwrap_or_else(|| "no known version".to_owned()),
        untrue: match stored.next() {
            Some(Ok(stored)) => Ok(stored.differences(&view.members)),
            Some(Err(error)) => {
                Err(format!(", and its database was not read: {}", Report::from(error).line()))
            }
            None => Err(String::new()),
        },
    };
    view.members.iter().map(member).collect()
}

/// Plans the version check step.
pub(in crate::engine) fn plan(nodes: &[NodeName], to: Version) -> Step {
    Step {
        gates: GateId::all_in(GateGroup::Upgrade).chain([GateId::UpgradeHosts]).collect(),
        timeout: SHORT * 3,
        unchecked: vec![
            "old API versions in manifests that were not applied lately".to_owned(),
            "the network plugin and other add-ons".to_owned(),
        ],
        ..Step::new(
            StepKind::Versions,
            format!("every component can be upgraded to {to}, and {} too", count(nodes.len(), "host")),
            format!("kubeadm upgrade plan {to}"),
        )
    }
}

/// Runs the version and host checks, failing unless all of them pass.
pub(in crate::engine) async fn look(job: &Job) -> StepEnding {
    let to = super::goal(job)?.to;
    job.say("checking component versions, etcd's databases and the hosts");
    let check = || check_upgrade(job.backends(), &job.shared.plan, to);
    let UpgradePlan { versions, gates } = job.patiently("reading the versions", check).await?;
    for line in summary(&versions) {
        job.note(line).await;
    }
    let weigh = |gate: Gate| job.shared.accepted.weigh(gate, job.step.kind);
    let gates: Vec<Gate> = gates.into_iter().map(weigh).collect();
    for gate in &gates {
        job.show(gate.clone()).await;
    }
    match not_passed(&gates) {
        Some(report) => Err(report),
        None => Ok(Outcome::Done(format!("{} passed", count(gates.len(), "rule")))),
    }
}

async fn check_hosts(backends: &Backends, nodes: &[NodeName], to: Version) -> Result<Gate, Error> {
    let Some(hosts) = &backends.hosts else {
        return Ok(GateId::UpgradeHosts.gate(
            Verdict::Unknown,
            "an upgrade needs SSH, which is disabled",
            now(),
        ));
    };
    // The upgrade applies this configuration to every kubelet.
    let kubelet = backends.cluster.config_map("kube-system", "kubelet-config").await?.unwrap_or_default();
    let may_cgroup_1 = kubelet.values().any(|config| allows_cgroup_v1(config));
    let rows = backends.cluster.node_objects().await?.into_iter().filter(|row| nodes.contains(&row.name));
    let asked: Vec<_> = rows.map(|row| obstacles(hosts.clone(), row, to, may_cgroup_1)).collect();
    let found: Vec<Vec<Offender>> = futures::stream::iter(asked).buffered(TOGETHER).collect().await;
    Ok(GateId::UpgradeHosts.result(found.concat(), format!("{} asked", count(nodes.len(), "host")), now()))
}

fn allows_cgroup_v1(kubelet_config: &str) -> bool {
    yaml_field(kubelet_config, "/failCgroupV1") == Some(Value::Bool(false))
}

async fn obstacles(hosts: Hosts, row: NodeRow, to: Version, may_cgroup_1: bool) -> Vec<Offender> {
    let words = match hosts.software(&row).await {
        Ok(software) => software.obstacles(to, may_cgroup_1),
        Err(error) => vec![Report::from(error).line()],
    };
    let offender = |what| Offender::new("Host", row.name.as_str(), what).on(Some(&row.name));
    words.into_iter().map(offender).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
