//! Passes the console's observations to the assessment, and adds the key that leads on from its first
//! problem.

use super::ranking::{self, Ranked};
use crate::dialogs::dead_node::is_dead;
use crate::model::{Model, Pane};
use pitstop_domain::health::assessment::{Observations, Problem, ProblemKind, Urgency, assess};
use pitstop_domain::{NodeName, OffenderKind};

/// The cluster's most serious problem, formatted for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopProblem {
    /// Whether something is down rather than merely degraded.
    pub is_critical: bool,
    pub text: String,
    /// Key hints such as `R reboot`, the most useful first.
    pub keys: Vec<&'static str>,
}

pub fn with_observations<T>(model: &Model, read: impl FnOnce(&Observations<'_>) -> T) -> T {
    let known = &model.known;
    read(&Observations {
        now: model.now,
        cluster: &known.cluster,
        sources: &known.sources,
        findings: &known.findings,
        unchecked: &known.unchecked,
        etcd_history: &known.etcd_history,
        chains: &known.startups.chains,
        service: &|node| crate::status::service::of(model, node),
    })
}

pub fn problems(model: &Model) -> Vec<Problem> {
    let mut problems = with_observations(model, assess);
    problems.extend(super::run_checks::problems(model));
    problems.sort_by_key(|problem| !problem.is_alarm());
    problems
}

/// Names what an all-clear does not cover.
pub fn not_covered(model: &Model) -> String {
    let mut parts = Vec::new();
    // If SSH works nowhere, the header says so.
    if !model.known.unreachable.is_empty() && !model.known.hosts.is_empty() {
        let nodes = pitstop_domain::base::text::abbreviate(model.known.unreachable.keys(), 2);
        parts.push(format!("{nodes} (SSH fails)"));
    }
    if model.known.cluster.etcd.is_none() {
        parts.push("etcd".to_owned());
    }
    parts.push("next boots, health checks, pod network".to_owned());
    format!("not checked: {}", parts.join(", "))
}

/// Returns the kubeconfig's server, if only the failover keeps the console connected.
pub fn dead_endpoint(model: &Model) -> Option<&str> {
    let mut offenders = model.known.findings.iter().map(|finding| &finding.offender);
    offenders
        .find(|offender| offender.kind == OffenderKind::ApiEndpoint)
        .map(|offender| offender.name.as_str())
}

/// Returns the problem in the banner.
pub fn top_problem(model: &Model) -> Option<TopProblem> {
    lead(model, &ranking::problems(model))
}

/// Returns the first of the `ranked` problems that raises an alarm.
pub fn lead(model: &Model, ranked: &[Ranked]) -> Option<TopProblem> {
    let problem = &ranked.iter().find(|entry| entry.may_lead_banner())?.problem;
    Some(TopProblem {
        is_critical: problem.urgency == Urgency::Critical,
        keys: key_hints(model, problem),
        text: problem.text.clone(),
    })
}

/// Returns the node of the most serious problem, if that has one.
pub fn affected_node(model: &Model) -> Option<NodeName> {
    let problem = problems(model).into_iter().find(Problem::is_alarm)?;
    problem.nodes.into_iter().next().or(problem.offender.and_then(|offender| offender.node))
}

fn key_hints(model: &Model, problem: &Problem) -> Vec<&'static str> {
    const DETAILS: &str = "! details";

    if problem.kind == ProblemKind::EtcdFull {
        return vec![if model.focus == Pane::Etcd { "D defragment" } else { "2 etcd" }];
    }

    let [node] = &problem.nodes[..] else { return vec![DETAILS] };
    if model.known.startups.broken(node).is_some() {
        return vec![DETAILS, "v log"];
    }

    let list = &model.lists.nodes;
    // A kubelet that gives a reason is running, and a reboot rarely removes that reason.
    let has_reason = model.known.cluster.nodes.get(node).is_some_and(|row| row.ready_message.is_some());
    if !is_down(model, node) || has_reason || model.focus != Pane::Nodes || !list.marked.is_empty() {
        return vec![DETAILS];
    }
    if list.selected.as_ref() != Some(node) {
        return vec![DETAILS];
    }
    vec![if is_dead(model, node) { "Enter remedies" } else { "R reboot" }, DETAILS]
}

/// Returns whether the node is not Ready and its host is unreachable.
pub fn is_unreachable(model: &Model, node: &NodeName) -> bool {
    model.known.unreachable.contains_key(node) && is_down(model, node)
}

fn is_down(model: &Model, node: &NodeName) -> bool {
    model.known.cluster.nodes.get(node).is_some_and(|row| !row.is_ready())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::keymap::Key;
    use crate::model::UnreachableHost;
    use crate::samples;
    use crate::update::msg::Msg;
    use crate::update::update;
    use pitstop_domain::base::failure::{Failure, FailureKind};
    use pitstop_domain::base::offender::Offender;
    use pitstop_domain::health::finding::{Finding, Severity};

    fn preflight_warning(model: &Model, node: &NodeName) -> Option<String> {
        with_observations(model, |seen| seen.obstacle_to_starting(node))
    }

    fn finding(gate: &str, offender: Offender) -> Finding {
        let gates = vec![gate.into()];
        Finding {
            gates,
            weight: Severity::Stops,
            offender,
            age_ms: None,
            consequences: Vec::new(),
            nodes: Vec::new(),
        }
    }

    #[test]
    fn key_hint_suggests_an_action_once_the_node_is_selected() {
        let mut model = samples::model();
        let node = |name: &str| finding("workers", Offender::new(OffenderKind::Node, name, "is not Ready"));
        model.known.findings = vec![node("worker-2")];

        let key = |model: &Model| top_problem(model).map(|alarm| alarm.keys[0]);
        model.lists.nodes.selected = Some("cp-1".into());
        assert_eq!(key(&model), Some("! details"));

        update(&mut model, Msg::Key(Key::char('1'), samples::NOW));
        assert_eq!(model.lists.nodes.selected, Some("cp-1".into()));
        model.lists.nodes.selected = Some("worker-2".into());
        assert_eq!(key(&model), Some("R reboot"));

        let unreachable = UnreachableHost {
            since: samples::NOW,
            report: Failure::new(FailureKind::Unreachable, "no response"),
        };
        model.known.unreachable.insert("worker-2".into(), unreachable);
        assert_eq!(key(&model), Some("Enter remedies"));
    }

    #[test]
    fn key_of_a_workload_problem_opens_its_pod() {
        let mut model = samples::model();
        let workload = Offender::new("Deployment", "web", "has 2 of 3 pods Ready").in_namespace("team-b");
        model.known.findings =
            vec![finding("applications", Offender { pod: Some("web-2".into()), ..workload })];
        assert_eq!(top_problem(&model).map(|alarm| alarm.keys[0]), Some("! details"));
        update(&mut model, Msg::Key(Key::char('!'), samples::NOW));
        model.page.problem = crate::status::problem_list::all(&model)
            .into_iter()
            .find(|it| it.targets.pod.is_some())
            .map(|it| it.id);
        let effects = update(&mut model, Msg::Key(Key::char('d'), samples::NOW));
        assert!(
            matches!(&effects[..], [crate::update::msg::Effect::Inspect(pod), ..] if pod.name == "web-2"),
            "{effects:?}"
        );
    }

    #[test]
    fn ignores_findings_that_only_block_maintenance() {
        let mut model = samples::model();
        let cordoned = finding("cordons", Offender::new(OffenderKind::Node, "worker-1", "is cordoned"));
        model.known.findings = vec![cordoned];
        assert_eq!(top_problem(&model), None);
        let behind = Offender::new(OffenderKind::EtcdMember, "cp-3", "is 6000 entries behind");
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
        let full = Offender::new(OffenderKind::EtcdAlarm, "etcd", "is full and rejects writes");
        model.known.findings = vec![finding("etcd-healthy", full)];
        let refusal = preflight_warning(&model, &"worker-1".into());
        assert_eq!(refusal.as_deref(), Some("etcd is full and rejects writes"));
    }
}
