//! Pre-upgrade checks for the version skew policy and the requirements of kubeadm and etcd.
//!
//! The letters in the check IDs refer to these sources: <https://kubernetes.io/releases/version-skew-policy/> (V),
//! `cmd/kubeadm/app/phases/upgrade/policy.go` (U), and <https://etcd.io/docs/v3.6/upgrades/> with
//! <https://etcd.io/blog/2025/zombie_members_upgrade/> (E).

use super::{AskedApi, Component, Versions, etcd_downgrade, path};
use crate::etcd::{parse_version, stored::REPAIRS};
use crate::gate::{Gate, GateId, Offender, Verdict};
use crate::ids::NodeName;
use crate::text::count;
use crate::time::Stamp;
use crate::version::{NEWEST_KNOWN, Version};
use std::collections::BTreeMap;

/// How many minor versions a kubelet or kube-proxy may be behind the API server.
const BEHIND: u32 = 3;

/// Returns the allowed skew for a component of `version`. Before 1.25 it was one minor version less.
fn behind(version: Version) -> u32 {
    if version.minor < 25 { BEHIND - 1 } else { BEHIND }
}

struct UpgradeJudge<'a> {
    versions: &'a Versions,
    /// The oldest and newest API server versions, if known.
    servers: Option<(Version, Version)>,
    to: Version,
    at: Stamp,
}

/// Evaluates all checks for upgrading `nodes` to version `to`.
pub fn judge(versions: &Versions, nodes: &[NodeName], to: Version, at: Stamp) -> Vec<Gate> {
    let judge = UpgradeJudge { versions, servers: versions.span("kube-apiserver"), to, at };
    vec![
        judge.managed(),
        judge.known_minor(),
        judge.step(),
        judge.no_way_back(),
        judge.servers_together(),
        judge.not_newer(&GateId::Kubelets, "kubelet"),
        judge.control_plane_first(nodes),
        judge.not_newer(&GateId::KubeProxies, "kube-proxy"),
        judge.beside(),
        judge.controllers(),
        judge.old_kubelets(),
        judge.running(),
        judge.webhooks(),
        judge.removed_apis(),
        judge.etcd(),
    ]
}

/// Checks that the current component versions comply with the version skew policy.
pub fn skew(components: &[Component], at: Stamp) -> Gate {
    const NAME: GateId = GateId::VersionSkew;
    let versions = &Versions { components: components.to_vec(), ..Versions::default() };
    let servers = versions.span("kube-apiserver");
    let Some((oldest, newest)) = servers else {
        return NAME.gate(Verdict::Unknown, "the version of the API servers is unknown", at);
    };
    let judge = UpgradeJudge { versions, servers, to: newest, at };
    let gates = [
        judge.servers_together(),
        judge.not_newer(&GateId::Kubelets, "kubelet"),
        judge.not_newer(&GateId::KubeProxies, "kube-proxy"),
        judge.beside(),
        judge.controllers(),
    ];
    let offenders: Vec<Offender> = gates.into_iter().flat_map(|gate| gate.offenders).collect();
    let span = if oldest == newest { newest.to_string() } else { format!("{oldest} to {newest}") };
    NAME.result(offenders, format!("API servers {span}"), at)
}

impl UpgradeJudge<'_> {
    /// Returns the oldest and newest API server versions, or a check with an unknown result.
    fn servers(&self, name: &GateId) -> Result<(Version, Version), Gate> {
        let why = "the versions of the API servers cannot be read off their pods";
        self.servers.ok_or_else(|| name.gate(Verdict::Unknown, why, self.at))
    }

    /// Checks that the kubeadm ConfigMap, which `kubeadm upgrade` requires, exists and that the kubelets are upstream
    /// builds.
    fn managed(&self) -> Gate {
        const HINT: crate::command::LazyText = crate::command::LazyText(|| {
            let roll = crate::cmd!("pitstop roll --all --action command:NAME");
            format!(
                "other distributions have upgrades of their own: name theirs in [cluster.X.command.NAME] and run {roll}"
            )
        });
        // Other distributions add build metadata, as in `v1.34.2+k3s1` or `v1.34.2+rke2r1`.
        let others =
            self.versions.components.iter().filter(|one| one.name == "kubelet" && one.version.contains('+'));
        let others: Vec<Offender> = others
            .filter_map(|one| {
                let words = format!("its kubelet is {}, of another distribution", one.version);
                Some(Offender::new("Node", one.node.as_ref()?.as_str(), words).hint(HINT))
            })
            .collect();
        if !others.is_empty() {
            return GateId::Kubeadm.failed(others, self.at);
        }
        if let Some(version) = &self.versions.configured {
            let words = format!("ConfigMap kube-system/kubeadm-config says {version}");
            return GateId::Kubeadm.gate(Verdict::Passed, words, self.at);
        }
        let offender = Offender::new("ConfigMap", "kubeadm-config", "is not there").within("kube-system");
        GateId::Kubeadm.failed(vec![offender.hint(HINT)], self.at)
    }

    /// K3: Checks that the target is not newer than the rules implemented here.
    fn known_minor(&self) -> Gate {
        let newest = format!("1.{NEWEST_KNOWN} is the newest that this pitstop knows");
        if self.to.minor <= NEWEST_KNOWN {
            return GateId::KnownMinor.gate(Verdict::Passed, newest, self.at);
        }
        let offender = Offender::new("Version", self.to.to_string(), format!("is newer: {newest}"));
        let hint = "use a newer pitstop; or read its release notes, and accept this gate with the reason";
        GateId::KnownMinor.failed(vec![offender.hint(hint)], self.at)
    }

    /// V7, U1, U8: Checks that no minor version is skipped. Any patch version is allowed.
    fn step(&self) -> Gate {
        let (oldest, _) = match self.servers(&GateId::OneMinor) {
            Ok(servers) => servers,
            Err(gate) => return gate,
        };
        let way = path(oldest, self.to);
        if way.len() <= 1 {
            return GateId::OneMinor.gate(Verdict::Passed, format!("{oldest} to {}", self.to), self.at);
        }
        let steps: Vec<String> = way.iter().map(|minor| format!("1.{minor}")).collect();
        let what =
            format!("skips a minor: from {oldest} the way is {}, each in a run of its own", steps.join(", "));
        let hint = format!(
            "first the latest patch of 1.{}, which {} names",
            way[0],
            crate::cmd!("pitstop plan upgrade")
        );
        let offender = Offender::new("Version", self.to.to_string(), what).hint(hint);
        GateId::OneMinor.failed(vec![offender], self.at)
    }

    /// U2: Checks that nothing is downgraded, although kubeadm would allow going back one minor version.
    fn no_way_back(&self) -> Gate {
        let is_newer = |one: &&Component| one.kubernetes().is_some_and(|version| version > self.to);
        let parts = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet"];
        let newer = parts.iter().flat_map(|name| self.versions.of(name)).filter(is_newer);
        let hint = format!(
            "there is no way back to an older version; {} names the newer ones",
            crate::cmd!("pitstop plan upgrade")
        );
        let offender = |one| about(one, format!("has {}, newer than the target", one.version)).hint(&hint);
        let offenders =
            newer.map(offender).chain(etcd_downgrade(&self.versions.components, &self.versions.images));
        GateId::NoDowngrade.result(offenders.collect(), "no component is newer than the target", self.at)
    }

    /// V1: Checks that the API servers are within one minor version of each other.
    fn servers_together(&self) -> Gate {
        match self.servers(&GateId::ApiServers) {
            Err(gate) => gate,
            Ok((oldest, newest)) => {
                let words = format!("{oldest} to {newest}");
                let is_apart = newest.minor > oldest.minor + 1;
                let offender = || Offender::new("APIServer", "all", format!("are apart: {words}"));
                let offenders = is_apart.then(offender).into_iter().collect();
                GateId::ApiServers.result(offenders, words.clone(), self.at)
            }
        }
    }

    /// V2, V3: Checks that no kubelet or kube-proxy has a newer minor version than both the target and the API servers,
    /// or is too far behind the newest API server.
    fn not_newer(&self, gate: &GateId, name: &str) -> Gate {
        let (_, newest) = match self.servers(gate) {
            Ok(servers) => servers,
            Err(gate) => return gate,
        };
        let offends = |one: &Component| {
            let Some(version) = one.kubernetes() else {
                return Some(about(one, format!("has a version that cannot be read: {}", one.version)));
            };
            // This upgrade fixes a component that is ahead of the API servers, unless it is also ahead of the target.
            if version.minor > self.to.minor.max(newest.minor) {
                let what = format!("has {version}, newer than the API server {newest}");
                return Some(about(one, what).hint("upgrade the control plane to its minor"));
            }
            (version.minor + behind(version) < newest.minor).then(|| {
                about(one, format!("has {version}, more than {} minors behind {newest}", behind(version)))
            })
        };
        let mut all = self.versions.of(name).peekable();
        if all.peek().is_none() {
            return gate.gate(Verdict::NotApplicable, format!("there is no {name}"), self.at);
        }
        gate.result(
            all.filter_map(offends).collect(),
            format!("none is newer than {}, or {BEHIND} minors behind {newest}", self.to),
            self.at,
        )
    }

    /// V2: Checks that all API servers are upgraded before any worker, whose kubelet would otherwise be newer than one
    /// of them.
    fn control_plane_first(&self, nodes: &[NodeName]) -> Gate {
        const NAME: GateId = GateId::ControlPlaneFirst;
        if let Err(gate) = self.servers(&NAME) {
            return gate;
        }
        let has_server =
            |node: &NodeName| self.versions.of("kube-apiserver").any(|one| one.node.as_ref() == Some(node));
        if nodes.iter().all(has_server) {
            return NAME.gate(Verdict::NotApplicable, "no worker is upgraded", self.at);
        }
        let is_in_turn = |one: &&Component| one.node.as_ref().is_some_and(|node| nodes.contains(node));
        let left = self.versions.servers_before(self.to.minor).filter(|one| !is_in_turn(one));
        let hint = |one: &Component| match one.node {
            Some(_) => "name its node too, or no node at all",
            None => {
                "it is no static pod, so kubeadm does not upgrade it: bring it to the version by its own way first"
            }
        };
        let offenders = left
            .map(|one| {
                about(one, format!("has {}, and is not upgraded in this run", one.version)).hint(hint(one))
            })
            .collect();
        NAME.result(offenders, "none stays behind", self.at)
    }

    /// V4: Checks that kube-proxy is compatible with the kubelet on each node.
    fn beside(&self) -> Gate {
        const NAME: GateId = GateId::ProxiesBesideKubelets;
        let Some((_, proxy)) = self.versions.span("kube-proxy") else {
            return NAME.gate(Verdict::NotApplicable, "there is no kube-proxy", self.at);
        };
        let is_apart = |one: &&Component| {
            one.kubernetes().is_none_or(|kubelet| {
                kubelet.minor.abs_diff(proxy.minor) > behind(kubelet).min(behind(proxy))
            })
        };
        let apart = self.versions.of("kubelet").filter(is_apart);
        let words = |one: &Component| about(one, format!("has {}, and kube-proxy {proxy}", one.version));
        NAME.result(apart.map(words).collect(), format!("kube-proxy {proxy}"), self.at)
    }

    /// V5: Checks that controller managers and schedulers match the API servers' minor version or are one behind.
    fn controllers(&self) -> Gate {
        let (oldest, newest) = match self.servers(&GateId::Controllers) {
            Ok(servers) => servers,
            Err(gate) => return gate,
        };
        let parts = ["kube-controller-manager", "kube-scheduler"];
        let offends = |one: &&Component| {
            one.kubernetes()
                .is_none_or(|version| version.minor > newest.minor || version.minor + 1 < oldest.minor)
        };
        let off = parts.iter().flat_map(|name| self.versions.of(name)).filter(offends);
        let offenders = off.map(|one| about(one, format!("has {}", one.version))).collect();
        GateId::Controllers.result(offenders, format!("beside API servers {oldest} to {newest}"), self.at)
    }

    /// V9, U7: Checks that no kubelet is too old for the target. Such kubelets must be upgraded before the control
    /// plane.
    fn old_kubelets(&self) -> Gate {
        let is_old = |one: &&Component| {
            one.kubernetes().is_none_or(|version| version.minor + behind(version) < self.to.minor)
        };
        let old = self.versions.of("kubelet").filter(is_old);
        let hint = "upgrade that node to the cluster's present minor first";
        let words = |one: &Component| {
            format!(
                "has {}: {} takes kubelets from 1.{} on",
                one.version,
                self.to,
                self.to.minor.saturating_sub(BEHIND)
            )
        };
        let offenders = old.map(|one| about(one, words(one)).hint(hint)).collect();
        GateId::OldKubelets.result(
            offenders,
            format!("all are from 1.{} on", self.to.minor.saturating_sub(BEHIND)),
            self.at,
        )
    }

    /// Checks that all control-plane pods are running. kubeadm waits for a component's pods on all nodes and rolls back
    /// if one is not running.
    fn running(&self) -> Gate {
        let off = self.versions.components.iter().filter(|one| !one.is_running);
        let hint = "kubeadm waits for it at every node, and rolls back when it does not come";
        let offenders = off.map(|one| about(one, "does not run".to_owned()).hint(hint)).collect();
        GateId::ControlPlanePods.result(offenders, "all of them", self.at)
    }

    /// V11: Lists the webhooks that use `matchPolicy: Exact`. This check always passes.
    fn webhooks(&self) -> Gate {
        let exact = &self.versions.exact_webhooks;
        let evidence = if exact.is_empty() {
            "all match equivalent versions".to_owned()
        } else {
            // Nothing breaks, but these webhooks do not see writes that use a version that they do not list.
            format!(
                "not called for versions that they do not name (matchPolicy: Exact): {}",
                exact.join(", ")
            )
        };
        GateId::Webhooks.gate(Verdict::Passed, evidence, self.at)
    }

    fn removed_apis(&self) -> Gate {
        let Some((asked, unasked)) = &self.versions.deprecated else {
            let why =
                "the API server's /metrics cannot be read: nonResourceURLs: [\"/metrics\"], verbs: [\"get\"]";
            return GateId::RemovedApis.gate(Verdict::Unknown, why, self.at);
        };
        let gone = asked.iter().filter(|api| api.removed_in.is_some_and(|minor| minor <= self.to.minor));
        let hint =
            "the audit log names the client (k8s.io/removed-release); a restart of the API server forgets it";
        let offender = |api: &AskedApi| {
            Offender::new("API", &api.name, "was asked for, and the target does not have it").hint(hint)
        };
        let offenders: Vec<Offender> = gone.map(offender).collect();
        if offenders.is_empty() && *unasked > 0 {
            let why = format!(
                "{} could not be asked, and each knows only what it was asked itself",
                count(*unasked, "API server")
            );
            return GateId::RemovedApis.gate(Verdict::Unknown, why, self.at);
        }
        GateId::RemovedApis.result(offenders, "by the word of every API server, since its start", self.at)
    }

    /// E2: Checks that etcd is ready for the version that kubeadm installs: 3.6 from Kubernetes 1.34, and 3.7 from
    /// 1.37.
    fn etcd(&self) -> Gate {
        const NAME: GateId = GateId::EtcdUpgrade;
        let (next, least) = match self.to.minor {
            34..=36 => ("3.6", REPAIRS),
            37.. => ("3.7", (3, 6, 11)),
            _ => return NAME.gate(Verdict::NotApplicable, "the same minor of etcd", self.at),
        };
        if self.versions.of("etcd").next().is_none() {
            let why = "kubeadm does not upgrade this etcd: see its documentation";
            return NAME.gate(Verdict::NotApplicable, why, self.at);
        }
        if self.versions.etcd.is_empty() {
            return NAME.gate(Verdict::Unknown, "no member told its version", self.at);
        }
        let wanted = format!("{}.{}.{}", least.0, least.1, least.2);
        let (mut wrong, mut doubts) = (BTreeMap::<String, Vec<&str>>::new(), Vec::new());
        for member in &self.versions.etcd {
            match &member.untrue {
                Ok(untrue) if untrue.is_empty() => {}
                Ok(untrue) => wrong.entry(untrue.join(", ")).or_default().push(&member.name),
                Err(_) if parse_version(&member.version).is_some_and(|has| has >= least) => {}
                Err(why) => doubts.push(format!("{} has {}{why}", member.name, member.version)),
            }
        }
        if !wrong.is_empty() {
            let offender = |(untrue, names): (String, Vec<&str>)| {
                let what =
                    format!("would begin {next} with wrong members, and may lose the quorum: {untrue}");
                Offender::new("EtcdMember", names.join(", "), what).hint(self.repair(&wanted))
            };
            return NAME.failed(wrong.into_iter().map(offender).collect(), self.at);
        }
        if !doubts.is_empty() {
            let words = format!("{wanted} or newer is safe; {}", doubts.join("; "));
            return NAME.gate(Verdict::Unknown, words, self.at);
        }
        let is_read = self.versions.etcd.iter().all(|member| member.untrue.is_ok());
        let read = "the database of every member names the members that there are";
        NAME.gate(
            Verdict::Passed,
            if is_read { read.to_owned() } else { format!("{wanted} or newer") },
            self.at,
        )
    }

    /// Explains how to repair the databases, which a newer etcd patch release does at startup.
    fn repair(&self, wanted: &str) -> String {
        let nodes: Vec<&str> =
            self.versions.of("etcd").filter_map(|one| Some(one.node.as_ref()?.as_str())).collect();
        format!(
            "etcd {wanted} repairs it: set etcd.local.imageTag to {wanted}-0 in ConfigMap kube-system/kubeadm-config, run {}, \
             then take the tag out again and upgrade to {}",
            crate::cmd!(
                "pitstop upgrade --to {} {}",
                self.versions.configured.as_deref().unwrap_or("VERSION-OF-NOW"),
                ..nodes
            ),
            self.to
        )
    }
}

fn about(one: &Component, what: String) -> Offender {
    let name = match &one.node {
        Some(node) => format!("{} on {node}", one.name),
        None => one.name.clone(),
    };
    Offender::new("Component", name, what).on(one.node.as_ref())
}
