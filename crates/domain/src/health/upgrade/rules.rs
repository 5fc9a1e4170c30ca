//! Pre-upgrade checks for the version skew policy and the requirements of kubeadm and etcd.
//!
//! The letters in the check IDs refer to these sources: <https://kubernetes.io/releases/version-skew-policy/>
//! (V), `cmd/kubeadm/app/phases/upgrade/policy.go` (U), and <https://etcd.io/docs/v3.6/upgrades/> with
//! <https://etcd.io/blog/2025/zombie_members_upgrade/> (E).

use super::{Component, DeprecatedApi, Versions, etcd_downgrade, upgrade_path};
use crate::base::ids::NodeName;
use crate::base::offender::{Offender, OffenderKind};
use crate::base::text::{join, pluralize};
use crate::base::time::Stamp;
use crate::base::version::{NEWEST_KNOWN_MINOR, Version, parse_version};
use crate::cluster::etcd::stored::MEMBERSHIP_FIX_VERSION;
use crate::health::gate::{Gate, GateId, Verdict};
use std::collections::BTreeMap;

/// How many minor versions a kubelet or kube-proxy may be behind the API server.
const MAX_SKEW: u32 = 3;

/// Returns the allowed skew for a component of `version`. Before 1.25 it was one minor version less.
fn max_skew(version: Version) -> u32 {
    if version.minor < 25 { MAX_SKEW - 1 } else { MAX_SKEW }
}

struct UpgradeChecker<'a> {
    versions: &'a Versions,
    /// The oldest and newest API server versions, if known.
    servers: Option<(Version, Version)>,
    to: Version,
    at: Stamp,
}

/// Evaluates all checks for upgrading `nodes` to version `to`.
pub fn evaluate_rules(versions: &Versions, nodes: &[NodeName], to: Version, at: Stamp) -> Vec<Gate> {
    let checker = UpgradeChecker { versions, servers: versions.version_range("kube-apiserver"), to, at };
    vec![
        checker.check_managed_by_kubeadm(),
        checker.check_known_minor(),
        checker.check_single_minor_step(),
        checker.check_no_downgrade(),
        checker.check_api_server_skew(),
        checker.check_component_skew(&GateId::Kubelets, "kubelet"),
        checker.check_control_plane_first(nodes),
        checker.check_component_skew(&GateId::KubeProxies, "kube-proxy"),
        checker.check_proxy_kubelet_skew(),
        checker.check_controller_skew(),
        checker.check_old_kubelets(),
        checker.check_control_plane_running(),
        checker.check_webhooks(),
        checker.check_removed_apis(),
        checker.check_etcd(),
    ]
}

/// Describes how a kubelet of `version` on `node` violates the version skew policy, if it does.
pub fn kubelet_skew(components: &[Component], node: &NodeName, version: Version) -> Option<String> {
    let mut servers: Vec<&Component> = components.iter().filter(|it| it.name == "kube-apiserver").collect();
    // An upgrade takes a control-plane node's kubelet along with its own API server.
    if let Some(own) = servers.iter().find(|server| server.node.as_ref() == Some(node)) {
        servers = vec![own];
    }

    servers.iter().filter_map(|server| server.kubernetes_version()).find_map(|server| {
        if version.minor > server.minor {
            return Some(format!("newer than the API server ({server})"));
        }
        (version.minor + max_skew(version) < server.minor)
            .then(|| format!("too old for the API server ({server})"))
    })
}

/// Checks that the current component versions comply with the version skew policy.
pub fn evaluate_version_skew(components: &[Component], at: Stamp) -> Gate {
    const NAME: GateId = GateId::VersionSkew;

    // An image that is pinned by its digest alone has no version to compare.
    let (untagged, components): (Vec<Component>, _) =
        components.iter().cloned().partition(|it| it.version.is_empty() && it.name == "kube-proxy");
    let versions = &Versions { components, ..Versions::default() };
    let servers = versions.version_range("kube-apiserver");
    let Some((oldest, newest)) = servers else {
        return NAME.gate(Verdict::Unknown, "API server version is unknown", at);
    };

    let checker = UpgradeChecker { versions, servers, to: newest, at };
    let gates = [
        checker.check_api_server_skew(),
        checker.check_component_skew(&GateId::Kubelets, "kubelet"),
        checker.check_component_skew(&GateId::KubeProxies, "kube-proxy"),
        checker.check_proxy_kubelet_skew(),
        checker.check_controller_skew(),
    ];

    let offenders: Vec<Offender> = gates.into_iter().flat_map(|gate| gate.offenders).collect();
    let range = if oldest == newest { newest.to_string() } else { format!("{oldest} to {newest}") };
    let note =
        if untagged.is_empty() { "" } else { "; kube-proxy was not checked, because its image has no tag" };
    NAME.result(offenders, format!("API servers {range}{note}"), at)
}

impl UpgradeChecker<'_> {
    /// Returns the result of a check that needs the API server versions if they are unknown.
    fn unknown_servers(&self, name: &GateId) -> Gate {
        name.gate(Verdict::Unknown, "could not read the API server versions from their pods", self.at)
    }

    /// Checks that the kubeadm ConfigMap, which `kubeadm upgrade` requires, exists and that the kubelets are
    /// upstream builds.
    fn check_managed_by_kubeadm(&self) -> Gate {
        const HINT: crate::base::command::LazyText = crate::base::command::LazyText(|| {
            let roll = crate::cmd!("pitstop roll --all --action command:NAME");
            format!(
                "other distributions have their own upgrade procedure; define it in [cluster.CONTEXT.command.NAME] \
                 and run {roll}"
            )
        });

        // Other distributions add build metadata, as in `v1.34.2+k3s1` or `v1.34.2+rke2r1`.
        let others = self.versions.named("kubelet").filter(|kubelet| kubelet.version.contains('+'));
        let others = others.filter_map(|kubelet| {
            let message = format!("runs kubelet {} from another distribution", kubelet.version);
            Some(Offender::new(OffenderKind::Node, kubelet.node.as_ref()?.as_str(), message).hint(HINT))
        });

        let others: Vec<Offender> = others.collect();
        if !others.is_empty() {
            return GateId::Kubeadm.failed(others, self.at);
        }
        if let Some(version) = &self.versions.configured {
            let message = format!("ConfigMap kube-system/kubeadm-config specifies {version}");
            return GateId::Kubeadm.gate(Verdict::Passed, message, self.at);
        }

        let offender =
            Offender::new("ConfigMap", "kubeadm-config", "does not exist").in_namespace("kube-system");
        GateId::Kubeadm.failed(vec![offender.hint(HINT)], self.at)
    }

    /// K3: Checks that the target is not newer than the rules implemented here.
    fn check_known_minor(&self) -> Gate {
        let newest = format!("this pitstop release supports up to 1.{NEWEST_KNOWN_MINOR}");
        if self.to.minor <= NEWEST_KNOWN_MINOR {
            return GateId::KnownMinor.gate(Verdict::Passed, newest, self.at);
        }
        let offender = Offender::new("Version", self.to.to_string(), format!("is too new: {newest}"));
        let hint =
            "upgrade pitstop, or read the Kubernetes release notes and override this check with a reason";
        GateId::KnownMinor.failed(vec![offender.hint(hint)], self.at)
    }

    /// V7, U1, U8: Checks that no minor version is skipped. Any patch version is allowed.
    fn check_single_minor_step(&self) -> Gate {
        let Some((oldest, _)) = self.servers else { return self.unknown_servers(&GateId::OneMinor) };
        let minors = upgrade_path(oldest, self.to);
        if minors.len() <= 1 {
            return GateId::OneMinor.gate(Verdict::Passed, format!("{oldest} to {}", self.to), self.at);
        }
        let steps = join(minors.iter().map(|minor| format!("1.{minor}")), ", ");
        let message =
            format!("skips a minor version: the upgrade path from {oldest} is {steps}, one run each");
        let plan = crate::cmd!("pitstop plan upgrade");
        let hint = format!("first upgrade to the latest 1.{} patch; to find it, run {plan}", minors[0]);
        let offender = Offender::new("Version", self.to.to_string(), message).hint(hint);
        GateId::OneMinor.failed(vec![offender], self.at)
    }

    /// U2: Checks that nothing is downgraded, although kubeadm would allow going back one minor version.
    fn check_no_downgrade(&self) -> Gate {
        let is_newer =
            |component: &&Component| component.kubernetes_version().is_some_and(|version| version > self.to);
        let parts = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet"];
        let newer = parts.iter().flat_map(|name| self.versions.named(name)).filter(is_newer);
        let plan = crate::cmd!("pitstop plan upgrade");
        let hint = format!("downgrades are not supported; to list newer versions, run {plan}");
        let offender =
            |component| version_offender(component, ", which is newer than the target").hint(&hint);
        let offenders =
            newer.map(offender).chain(etcd_downgrade(&self.versions.components, &self.versions.images));
        GateId::NoDowngrade.result(offenders.collect(), "no component is newer than the target", self.at)
    }

    /// V1: Checks that the API servers are within one minor version of each other.
    fn check_api_server_skew(&self) -> Gate {
        let Some((oldest, newest)) = self.servers else { return self.unknown_servers(&GateId::ApiServers) };
        let range = format!("{oldest} to {newest}");
        let offender = Offender::new(
            OffenderKind::ApiServer,
            "all",
            format!("exceed the supported version skew: {range}"),
        );
        let offenders = if newest.minor > oldest.minor + 1 { vec![offender] } else { Vec::new() };
        GateId::ApiServers.result(offenders, range, self.at)
    }

    /// V2, V3: Checks that no kubelet or kube-proxy has a newer minor version than both the target and the
    /// API servers, or is too far behind the newest API server.
    fn check_component_skew(&self, gate: &GateId, name: &str) -> Gate {
        let Some((_, newest)) = self.servers else { return self.unknown_servers(gate) };
        let to_offender = |component: &Component| {
            let Some(version) = component.kubernetes_version() else {
                let message = format!("has an unrecognized version: {}", component.version);
                return Some(component_offender(component, message));
            };

            // This upgrade fixes a component that is ahead of the API servers, unless it is also ahead of the
            // target.
            if version.minor > self.to.minor.max(newest.minor) {
                let message = format!("runs {version}, newer than API server {newest}");
                let hint = "upgrade the control plane to that minor version";
                return Some(component_offender(component, message).hint(hint));
            }

            let skew = max_skew(version);
            let message = format!("runs {version}, more than {skew} minor versions behind {newest}");
            (version.minor + skew < newest.minor).then(|| component_offender(component, message))
        };

        let mut all = self.versions.named(name).peekable();
        if all.peek().is_none() {
            return gate.gate(Verdict::NotApplicable, format!("no {name} found"), self.at);
        }

        let evidence =
            format!("none is newer than {} or more than {MAX_SKEW} minor versions behind {newest}", self.to);
        gate.result(all.filter_map(to_offender).collect(), evidence, self.at)
    }

    /// V2: Checks that all API servers are upgraded before any worker, whose kubelet would otherwise be newer
    /// than one of them.
    fn check_control_plane_first(&self, nodes: &[NodeName]) -> Gate {
        const NAME: GateId = GateId::ControlPlaneFirst;

        if self.servers.is_none() {
            return self.unknown_servers(&NAME);
        }

        let has_server = |node: &NodeName| {
            self.versions.named("kube-apiserver").any(|component| component.node.as_ref() == Some(node))
        };
        if nodes.iter().all(has_server) {
            return NAME.gate(Verdict::NotApplicable, "no workers are being upgraded", self.at);
        }

        let is_selected =
            |component: &&Component| component.node.as_ref().is_some_and(|node| nodes.contains(node));
        let outdated =
            self.versions.servers_before(self.to.minor).filter(|component| !is_selected(component));

        let hint = |component: &Component| match component.node {
            Some(_) => "include its node, or omit the node names to upgrade all nodes",
            None => "kubeadm upgrades only static pods; upgrade this API server separately first",
        };
        let offender =
            |server| version_offender(server, " and is not upgraded in this run").hint(hint(server));
        let offenders = outdated.map(offender).collect();
        NAME.result(offenders, "no API server remains on an older minor version", self.at)
    }

    /// V4: Checks that kube-proxy is compatible with the kubelet on each node.
    fn check_proxy_kubelet_skew(&self) -> Gate {
        const NAME: GateId = GateId::ProxiesBesideKubelets;
        let Some((_, proxy)) = self.versions.version_range("kube-proxy") else {
            return NAME.gate(Verdict::NotApplicable, "no kube-proxy found", self.at);
        };
        let is_apart = |component: &&Component| {
            component.kubernetes_version().is_none_or(|kubelet| {
                kubelet.minor.abs_diff(proxy.minor) > max_skew(kubelet).min(max_skew(proxy))
            })
        };
        let apart = self.versions.named("kubelet").filter(is_apart);
        let to_offender = |kubelet| version_offender(kubelet, &format!(", but kube-proxy runs {proxy}"));
        NAME.result(apart.map(to_offender).collect(), format!("kube-proxy {proxy}"), self.at)
    }

    /// V5: Checks that controller managers and schedulers match the API servers' minor version or are one
    /// behind.
    fn check_controller_skew(&self) -> Gate {
        let Some((oldest, newest)) = self.servers else { return self.unknown_servers(&GateId::Controllers) };
        let parts = ["kube-controller-manager", "kube-scheduler"];
        let is_apart = |version: Version| version.minor > newest.minor || version.minor + 1 < oldest.minor;
        let all = parts.iter().flat_map(|name| self.versions.named(name));
        let offending = all.filter(|component| component.kubernetes_version().is_none_or(is_apart));
        let offenders = offending.map(|component| version_offender(component, "")).collect();
        GateId::Controllers.result(
            offenders,
            format!("compatible with API servers {oldest} to {newest}"),
            self.at,
        )
    }

    /// V9, U7: Checks that no kubelet is too old for the target. Such kubelets must be upgraded before the
    /// control plane.
    fn check_old_kubelets(&self) -> Gate {
        let is_old = |version: Version| version.minor + max_skew(version) < self.to.minor;
        let old = self.versions.named("kubelet").filter(|one| one.kubernetes_version().is_none_or(is_old));
        let hint = "first upgrade that node to the cluster's current minor version";
        let required = format!("1.{} or later", self.to.minor.saturating_sub(MAX_SKEW));
        let problem = format!(", but {} requires kubelet {required}", self.to);
        let offenders = old.map(|kubelet| version_offender(kubelet, &problem).hint(hint)).collect();
        GateId::OldKubelets.result(offenders, format!("all are {required}"), self.at)
    }

    /// Checks that all control-plane pods are running. kubeadm waits for a component's pods on all nodes and
    /// rolls back if one is not running.
    fn check_control_plane_running(&self) -> Gate {
        let offending = self.versions.components.iter().filter(|component| !component.is_running);
        let hint = "kubeadm waits for this component on every node and rolls back if it does not start";
        let offenders = offending.map(|one| component_offender(one, "is not running".to_owned()).hint(hint));
        GateId::ControlPlanePods.result(offenders.collect(), "all running", self.at)
    }

    /// V11: Lists the webhooks that use `matchPolicy: Exact`. This check always passes.
    fn check_webhooks(&self) -> Gate {
        let exact = &self.versions.exact_webhooks;
        let evidence = if exact.is_empty() {
            "all match equivalent versions".to_owned()
        } else {
            // Nothing breaks, but these webhooks do not see writes that use a version that they do not list.
            format!("not called for API versions they do not list (matchPolicy: Exact): {}", exact.join(", "))
        };
        GateId::Webhooks.gate(Verdict::Passed, evidence, self.at)
    }

    fn check_removed_apis(&self) -> Gate {
        if self.versions.are_metrics_forbidden {
            let reason = "skipped: no permission to get /metrics, so use of removed APIs is unknown; apply the \
                 current rbac.yaml";
            return GateId::RemovedApis.gate(Verdict::NotApplicable, reason, self.at);
        }

        let Some((requested, unreachable_servers)) = &self.versions.deprecated else {
            return GateId::RemovedApis.gate(
                Verdict::Unknown,
                "cannot read /metrics from the API server",
                self.at,
            );
        };

        let removed =
            requested.iter().filter(|api| api.removed_in.is_some_and(|minor| minor <= self.to.minor));
        let hint = "find the client in the audit log (k8s.io/removed-release); restarting the API server resets this metric";
        let offender = |api: &DeprecatedApi| {
            Offender::new("API", &api.name, "was requested but is removed in the target version").hint(hint)
        };
        let offenders: Vec<Offender> = removed.map(offender).collect();
        if offenders.is_empty() && *unreachable_servers > 0 {
            let servers = pluralize(*unreachable_servers, "API server");
            let reason =
                format!("could not query {servers}; each server reports only the requests it served");
            return GateId::RemovedApis.gate(Verdict::Unknown, reason, self.at);
        }
        GateId::RemovedApis.result(offenders, "none requested on any API server since it started", self.at)
    }

    /// E2: Checks that etcd is ready for the version that kubeadm installs: 3.6 from Kubernetes 1.34, and 3.7
    /// from 1.37.
    fn check_etcd(&self) -> Gate {
        const NAME: GateId = GateId::EtcdUpgrade;

        let (next, minimum) = match self.to.minor {
            34..=36 => ("3.6", MEMBERSHIP_FIX_VERSION),
            37.. => ("3.7", (3, 6, 11)),
            _ => return NAME.gate(Verdict::NotApplicable, "etcd minor version is unchanged", self.at),
        };

        if self.versions.named("etcd").next().is_none() {
            let reason = "kubeadm does not upgrade this etcd: see its documentation";
            return NAME.gate(Verdict::NotApplicable, reason, self.at);
        }
        if self.versions.etcd.is_empty() {
            return NAME.gate(Verdict::Unknown, "no member reported its version", self.at);
        }

        let required = format!("{}.{}.{}", minimum.0, minimum.1, minimum.2);
        let mut inconsistent = BTreeMap::<String, Vec<&str>>::new();
        let mut unverified = Vec::new();
        for member in &self.versions.etcd {
            match &member.member_mismatches {
                Ok(mismatches) if mismatches.is_empty() => {}
                Ok(mismatches) => inconsistent.entry(mismatches.join(", ")).or_default().push(&member.name),
                Err(_) if parse_version(&member.version).is_some_and(|version| version >= minimum) => {}
                Err(reason) => unverified.push(format!("{} runs {}{reason}", member.name, member.version)),
            }
        }

        if !inconsistent.is_empty() {
            let offender = |(mismatches, names): (String, Vec<&str>)| {
                let message = format!(
                    "would start {next} with an incorrect member list and may lose quorum: {mismatches}"
                );
                Offender::new(OffenderKind::EtcdMember, names.join(", "), message)
                    .hint(self.repair_hint(&required))
            };
            return NAME.failed(inconsistent.into_iter().map(offender).collect(), self.at);
        }

        if !unverified.is_empty() {
            let reason = format!("{required} or later is safe; {}", unverified.join("; "));
            return NAME.gate(Verdict::Unknown, reason, self.at);
        }

        let is_read = self.versions.etcd.iter().all(|member| member.member_mismatches.is_ok());
        let read = "every member's database matches the current member list";
        let evidence = if is_read { read.to_owned() } else { format!("{required} or later") };
        NAME.gate(Verdict::Passed, evidence, self.at)
    }

    /// Explains how to repair the databases, which a newer etcd patch release does at startup.
    fn repair_hint(&self, required: &str) -> String {
        let nodes = self.versions.named("etcd").filter_map(|component| component.node.as_ref());
        let version = self.versions.configured.as_deref().unwrap_or("CURRENT-VERSION");
        format!(
            "etcd {required} repairs this: set etcd.local.imageTag to {required}-0 in ConfigMap \
             kube-system/kubeadm-config, run {}, then remove the tag and upgrade to {}",
            crate::cmd!("pitstop upgrade --to {} {}", version, ..nodes),
            self.to
        )
    }
}

/// Builds an offender whose message is `runs VERSION`, followed by `problem`.
fn version_offender(component: &Component, problem: &str) -> Offender {
    component_offender(component, format!("runs {}{problem}", component.version))
}

fn component_offender(component: &Component, message: String) -> Offender {
    let name = match &component.node {
        Some(node) => format!("{} on {node}", component.name),
        None => component.name.clone(),
    };
    Offender::new("Component", name, message).on_node(component.node.as_ref())
}
