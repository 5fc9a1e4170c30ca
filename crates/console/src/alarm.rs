//! Summarizes the cluster's most serious problem in one sentence, with a suggested key.
//!
//! This is the first finding that `pitstop check` lists, ignoring findings that only block maintenance, which the panes
//! already count.

use super::phase::{SourceState, is_isolated, planned_outage, source_state};
use crate::dialog::dead_node::is_dead;
use crate::{Model, Pane};
use pitstop_domain::etcd::Quorum;
use pitstop_domain::etcd::space::ALARM_KIND;
use pitstop_domain::finding::Finding;
use pitstop_domain::time::format_rounded;
use pitstop_domain::{EtcdView, GateId, NodeName, Offender, PodKey, Source, Text};
use std::time::Duration;

const NEW_NODE_GRACE_PERIOD: Duration = Duration::from_mins(3);
const MAINTENANCE_ONLY_CHECKS: [GateId; 5] =
    [GateId::Cordons, GateId::Budgets, GateId::Locks, GateId::EtcdBackup, GateId::Permissions];

/// The cluster's most serious problem, formatted for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopProblem {
    /// Whether something is down rather than merely degraded.
    pub is_critical: bool,
    pub text: String,
    /// A key hint such as `R reboot`, or `None` if no key helps.
    pub key: Option<String>,
}

/// Returns the most serious problem in the cluster, if there is one.
pub fn top_problem(model: &Model) -> Option<TopProblem> {
    let observed = &model.known;
    if let SourceState::Lost(Some(age)) = source_state(model, Source::Api) {
        let age = format_rounded(age);
        let mut control_planes = observed.cluster.control_planes();
        let serviced = control_planes.find(|row| planned_outage(model, &row.name).is_some());
        let (is_critical, text) = match serviced {
            _ if is_isolated(model) => (
                true,
                format!("API server and etcd unreachable for {age}; check this machine's network or VPN"),
            ),
            Some(row) => (false, format!("API server unreachable for {age} while {} restarts", row.name)),
            None => (true, format!("API server unreachable for {age}; showing stale data")),
        };
        return Some(TopProblem { is_critical, text, key: None });
    }
    if observed.cluster.etcd.as_ref().is_some_and(EtcdView::has_nospace) {
        let text = "etcd is full: the cluster is read-only".to_owned();
        let key = if model.focus == Pane::Etcd { "D defragment" } else { "2 etcd" };
        return Some(TopProblem { is_critical: true, text, key: Some(key.to_owned()) });
    }
    let finding = observed.findings.iter().find(|finding| is_alarming(model, finding))?;
    let offender = &finding.offender;
    let is_down = offender.kind == "Node" && is_down(model, &offender.name.as_str().into());
    let description = describe_finding(model, finding);
    let since = offender.since.map(|since| format!(" for {}", format_rounded(model.now.since(since))));
    let text = format!("{description}{}{}", since.unwrap_or_default(), quorum_suffix(model));
    Some(TopProblem {
        is_critical: is_down || offender.kind == "EtcdCluster",
        text,
        key: key_hint(model, offender, is_down),
    })
}

fn describe_finding(model: &Model, finding: &Finding) -> String {
    let offender = &finding.offender;
    match offender.kind.as_str() {
        "Node" if is_down(model, &offender.name.as_str().into()) => format!("{} down", offender.name),
        "EtcdMember" => format!("etcd on {}", offender.describe().split(':').next().unwrap_or_default()),
        "Node" | "EtcdCluster" | ALARM_KIND | "StaticPod" | "Pod" => offender.describe(),
        kind => format!("{kind} {}", offender.describe()),
    }
}

/// The preflight checks whose failure can be predicted from the cluster-wide findings.
const PREFLIGHT_CHECKS: [GateId; 4] =
    [GateId::ControlPlanes, GateId::StaticPods, GateId::Leaders, GateId::ApiEndpoints];

/// Returns why the first step of a run on `node` would fail its checks, if it would.
pub fn preflight_warning(model: &Model, node: &NodeName) -> Option<String> {
    let hosts_etcd = model.known.cluster.hosts_control_plane_or_etcd(node);
    let is_relevant = |gate: &GateId| {
        PREFLIGHT_CHECKS.contains(gate)
            || hosts_etcd && matches!(gate, GateId::EtcdHealthy | GateId::EtcdQuorum)
    };
    let is_other = |finding: &&Finding| finding.offender.name != node.as_str();
    let blocks =
        |finding: &&Finding| finding.offender.kind == ALARM_KIND || finding.gates.iter().any(is_relevant);
    let failing = model.known.findings.iter().filter(blocks);
    let problems: Vec<String> =
        failing.filter(is_other).map(|finding| describe_finding(model, finding)).collect();
    (!problems.is_empty()).then(|| problems.join("; "))
}

/// Returns whether the node is not Ready and its host is unreachable.
pub fn is_unreachable(model: &Model, node: &NodeName) -> bool {
    model.known.unreachable.contains_key(node) && is_down(model, node)
}

fn is_down(model: &Model, node: &NodeName) -> bool {
    model.known.cluster.nodes.get(node).is_some_and(|row| !row.is_ready())
}

/// Returns whether a finding is worth an alarm. Findings that only block maintenance, or that a run or rolling update
/// causes on purpose, are not.
fn is_alarming(model: &Model, finding: &Finding) -> bool {
    let node_name =
        finding.offender.node.as_ref().map_or(finding.offender.name.as_str(), |node| node.as_str());
    let node = NodeName::from(node_name);
    let roll = &model.watch.rolling_update;
    let is_in_maintenance =
        model.run_on(&node).is_some() || roll.track(&node).is_some_and(|track| track.phase.is_active());
    // Replacing a control-plane node also takes down its etcd member.
    let is_replaced = finding.offender.kind.starts_with("Etcd")
        && quorum(model).is_none_or(|quorum| quorum.margin().is_some())
        && roll
            .active_nodes()
            .iter()
            .any(|track| model.known.cluster.hosts_control_plane_or_etcd(&track.name));
    // A node that has just joined is not Ready yet.
    let created = model.known.cluster.nodes.get(&node).and_then(|row| row.created);
    let is_new = created.is_some_and(|created| model.now.since(created) < NEW_NODE_GRACE_PERIOD);
    !is_in_maintenance
        && !is_replaced
        && !is_new
        && finding.gates.iter().any(|gate| !MAINTENANCE_ONLY_CHECKS.contains(gate))
}

fn quorum(model: &Model) -> Option<Quorum> {
    model.known.cluster.etcd.as_ref().filter(|etcd| !etcd.is_unreachable()).and_then(|etcd| etcd.quorum())
}

fn quorum_suffix(model: &Model) -> &'static str {
    match quorum(model).map(|quorum| (quorum.voters, quorum.margin())) {
        Some((_, None)) => "; etcd has lost quorum",
        Some((2.., Some(0))) => "; etcd cannot lose another member",
        _ => "",
    }
}

fn key_hint(model: &Model, offender: &Offender, is_down: bool) -> Option<String> {
    if offender.kind != "Node" {
        let hint = match pod_name(offender) {
            Some(_) => "! open pod",
            None if offender.kind.starts_with("Etcd") && model.focus != Pane::Etcd => "2 etcd",
            None => "! details",
        };
        return Some(hint.to_owned());
    }
    let node = &NodeName::from(offender.name.as_str());
    let list = &model.lists.nodes;
    if model.focus != Pane::Nodes {
        return Some("1 nodes".to_owned());
    }
    if list.selected.as_ref() != Some(node) || !list.marked.is_empty() {
        return list.marked.is_empty().then(|| "1 select".to_owned());
    }
    let key = match (is_dead(model, node), is_down) {
        (true, _) => "Enter remedies",
        (false, true) => "R reboot",
        (false, false) => "Enter details",
    };
    Some(key.to_owned())
}

/// Returns the object behind the most serious finding that is worth an alarm.
pub fn top_offender(model: &Model) -> Option<&Offender> {
    model.known.findings.iter().find(|finding| is_alarming(model, finding)).map(|finding| &finding.offender)
}

fn pod_name(offender: &Offender) -> Option<&str> {
    offender.pod.as_deref().or((offender.kind == "Pod").then_some(offender.name.as_str()))
}

/// Returns the pod that `offender` is or blames, if it still exists.
pub fn offending_pod(model: &Model, offender: &Offender) -> Option<PodKey> {
    let (name, namespace) = (pod_name(offender)?, Text::from(offender.namespace.as_deref()?));
    let mut pods = model.known.cluster.pods().in_namespace(&namespace);
    pods.find(|pod| pod.key.name == name).map(|pod| pod.key.clone())
}

/// Returns the node that the top finding concerns, if any.
pub fn affected_node(model: &Model) -> Option<NodeName> {
    let offender = top_offender(model)?;
    if offender.kind == "Node" { Some(offender.name.as_str().into()) } else { offender.node.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keymap::Key;
    use crate::model::UnreachableHost;
    use crate::msg::Msg;
    use crate::samples;
    use crate::update::update;
    use pitstop_domain::failure::{Failure, FailureKind};
    use pitstop_domain::finding::Severity;
    use pitstop_domain::gate::Offender;

    fn finding(gate: &str, offender: Offender) -> Finding {
        let gates = vec![gate.into()];
        Finding { gates, weight: Severity::Stops, offender, age_ms: None, consequences: Vec::new() }
    }

    #[test]
    fn key_hint_selects_node_then_suggests_action() {
        let mut model = samples::model();
        let node = |name: &str| finding("workers", Offender::new("Node", name, "is not Ready"));
        model.known.findings = vec![node("worker-2")];
        let key = |model: &Model| top_problem(model).and_then(|alarm| alarm.key);
        model.lists.nodes.selected = Some("cp-1".into());
        assert_eq!(key(&model).as_deref(), Some("1 select"));
        update(&mut model, Msg::Key(Key::char('1'), samples::NOW));
        assert_eq!(model.lists.nodes.selected, Some("worker-2".into()));
        assert_eq!(key(&model).as_deref(), Some("R reboot"));
        let unreachable = UnreachableHost {
            since: samples::NOW,
            report: Failure::new(FailureKind::Unreachable, "no response"),
        };
        model.known.unreachable.insert("worker-2".into(), unreachable);
        assert_eq!(key(&model).as_deref(), Some("Enter remedies"));
    }

    #[test]
    fn key_of_a_workload_problem_opens_its_pod() {
        let mut model = samples::model();
        let workload = Offender::new("Deployment", "web", "has 2 of 3 pods Ready").in_namespace("team-b");
        model.known.findings =
            vec![finding("applications", Offender { pod: Some("web-2".into()), ..workload })];
        assert_eq!(top_problem(&model).and_then(|alarm| alarm.key).as_deref(), Some("! open pod"));
        let effects = update(&mut model, Msg::Key(Key::char('!'), samples::NOW));
        assert!(
            matches!(&effects[..], [crate::Effect::Inspect(pod), ..] if pod.name == "web-2"),
            "{effects:?}"
        );
    }

    #[test]
    fn ignores_findings_that_only_block_maintenance() {
        let mut model = samples::model();
        let cordoned = finding("cordons", Offender::new("Node", "worker-1", "is cordoned"));
        model.known.findings = vec![cordoned];
        assert_eq!(top_problem(&model), None);
        let behind = Offender::new("EtcdMember", "cp-3", "is 6000 entries behind");
        model.known.findings.push(finding("etcd-healthy", behind));
        let text = top_problem(&model).map(|alarm| alarm.text);
        assert_eq!(text.as_deref(), Some("etcd on cp-3 is 6000 entries behind"));
        assert_eq!(
            preflight_warning(&model, &"cp-1".into()).as_deref(),
            Some("etcd on cp-3 is 6000 entries behind")
        );
    }

    #[test]
    fn full_etcd_blocks_a_worker_reboot() {
        let mut model = samples::model();
        let full = Offender::new(ALARM_KIND, "etcd", "is full and rejects writes");
        model.known.findings = vec![finding("etcd-healthy", full)];
        let refusal = preflight_warning(&model, &"worker-1".into());
        assert_eq!(refusal.as_deref(), Some("etcd is full and rejects writes"));
    }
}
