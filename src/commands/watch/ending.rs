//! Prints the final report of a watched update.

use super::WatchLine;
use crate::domain::base::time::format_duration;
use crate::domain::observe::impact::{AppRecord, UnstableApp};
use crate::domain::observe::watched_update::{NodePhase, WatchReport};
use crate::domain::{Failure, Stamp};
use crate::output::text::format_time;
use crate::output::{Format, print_json, print_line};

pub(super) fn print_report(
    at: Stamp,
    report: &WatchReport,
    remarks: &[String],
    format: Format,
) -> Result<(), Failure> {
    if format == Format::Json {
        return print_json(&WatchLine { event: "account", at, rest: report });
    }

    print_line(&format!("{} rolling update ended: {}", format_time(at), report.text))?;
    for line in report.applications.iter().flat_map(describe_applications) {
        print_line(&format!("  {line}"))?;
    }
    for line in remarks {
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
    } else if let Some(UnstableApp { pod, .. }) = record.unstable.first() {
        lines.push(format!(
            "next: {}",
            crate::cmd!("kubectl -n {} logs {} --previous", pod.namespace, pod.name)
        ));
    }

    lines.extend(
        record.unrelated_statements().into_iter().map(|text| format!("not attributed to the update: {text}")),
    );
    lines
}
