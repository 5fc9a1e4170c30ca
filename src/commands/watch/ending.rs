//! Judges the system components at the end of a watched update, and prints the final report.

use super::WatchLine;
use crate::domain::base::time::format_duration;
use crate::domain::health::checklist::{self, ComponentSpec};
use crate::domain::observe::impact::AppRecord;
use crate::domain::observe::watched_update::{NodePhase, WatchReport};
use crate::domain::{ClusterState, ExpectedComponent, Failure, PodRow, Stamp, WatchedUpdate};
use crate::output::text::format_time;
use crate::output::{Format, print_json, print_line};

/// The system components that lack pods.
pub(super) struct IncompleteComponents {
    pub descriptions: Vec<String>,
    /// Whether one of them would be complete without the update.
    pub is_caused: bool,
}

impl IncompleteComponents {
    /// `earlier` are the components that were incomplete before the update.
    pub(super) fn find(
        specs: &[ComponentSpec],
        cluster: &ClusterState,
        update: &WatchedUpdate,
        earlier: &[ExpectedComponent],
    ) -> Self {
        let incomplete = count_incomplete(specs, cluster, update, |_| false);
        let mut caused =
            count_incomplete(specs, cluster, update, |pod| !update.is_responsible_for(pod, cluster));
        caused.retain(|it| !earlier.contains(it) && incomplete.iter().any(|other| other.name == it.name));
        Self {
            descriptions: incomplete.iter().map(ExpectedComponent::describe).collect(),
            is_caused: !caused.is_empty(),
        }
    }
}

/// Counts an excused pod as Ready. With a selector, pods that are missing only on other nodes do not count.
pub(super) fn count_incomplete(
    specs: &[ComponentSpec],
    cluster: &ClusterState,
    update: &WatchedUpdate,
    is_excused: impl Fn(&PodRow) -> bool,
) -> Vec<ExpectedComponent> {
    let is_system_pod = |pod: &&PodRow| {
        pod.priority_class.starts_with("system-") || pod.key.namespace.as_str() == "kube-system"
    };
    let (excused, mut pods): (Vec<&PodRow>, Vec<&PodRow>) =
        cluster.pods().all().filter(is_system_pod).partition(|pod| !pod.ready && is_excused(pod));
    let excused: Vec<PodRow> = excused.into_iter().map(|pod| PodRow { ready: true, ..pod.clone() }).collect();
    pods.extend(&excused);

    let mut components = checklist::count_components(specs, &cluster.nodes, &pods, &[]);
    components.retain(|component| !component.is_complete());

    if update.selector.is_some() {
        let mut nodes = cluster.nodes.clone();
        nodes.retain(|row| update.selects(row) || row.is_control_plane());
        pods.retain(|pod| pod.node.as_ref().is_none_or(|node| nodes.contains_key(node)));
        let selected = checklist::count_components(specs, &nodes, &pods, &[]);
        components.retain(|all| selected.iter().any(|part| part.name == all.name && !part.is_complete()));
    }
    components
}

pub(super) fn print_report(at: Stamp, report: &WatchReport, format: Format) -> Result<(), Failure> {
    if format == Format::Json {
        return print_json(&WatchLine { event: "account", at, rest: report });
    }

    print_line(&format!("{} rolling update ended: {}", format_time(at), report.text))?;
    for line in report.applications.iter().flat_map(describe_applications) {
        print_line(&format!("  {line}"))?;
    }
    for quote in &report.evidence {
        print_line(&format!("  {}", quote.text))?;
    }

    for node in &report.nodes {
        let took = node.took.map_or_else(|| "-".to_owned(), |span| format_duration(span.0));
        let phases = node.phases.iter().map(|(phase, span)| format!("{phase} {}", format_duration(span.0)));
        let phases = phases.collect::<Vec<_>>().join(", ");
        let state = if node.phase == NodePhase::Done { "" } else { node.phase.label() };
        print_line(format!("  {:<24} {took:>7} {state:<8} {phases}", node.node.as_str()).trim_end())?;
    }

    if let Some((median, slow)) = report.turn {
        print_line(&format!(
            "  time per node: median {}, p90 {} (without waits for PDBs)",
            format_duration(median.0),
            format_duration(slow.0)
        ))?;
    }
    if let Some((median, _)) = report.interval {
        print_line(&format!("  time between nodes: {}", format_duration(median.0)))?;
    }
    match (&report.pods_before, &report.pods) {
        (Some(before), Some(pods)) => print_line(&format!("  pods: {}", before.describe_changes(pods))),
        _ => Ok(()),
    }
}

fn describe_applications(record: &AppRecord) -> Vec<String> {
    let mut lines = record.statements();
    if let Some(worst) = record.current().into_iter().chain(record.current_unexplained()).next() {
        let (kind, name) = match &worst.pod {
            Some(pod) => ("pod".to_owned(), &pod.name),
            None => (worst.app.kind.as_str().to_lowercase(), &worst.app.name),
        };
        lines.push(format!(
            "next: {}",
            crate::cmd!("kubectl -n {} describe {} {}", worst.app.namespace, kind, name)
        ));
    }

    lines.extend(
        record.unrelated_statements().into_iter().map(|text| format!("not attributed to the update: {text}")),
    );
    lines
}
