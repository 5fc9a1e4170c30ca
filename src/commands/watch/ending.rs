//! Prints the final report of a watched update.

use super::WatchLine;
use crate::domain::base::time::format_duration;
use crate::domain::observe::watched_update::{LEADING_FINDINGS, NodePhase, WatchReport};
use crate::domain::{Failure, Stamp, WatchedUpdate};
use crate::output::text::format_time;
use crate::output::{Format, print_json, print_line};

pub(super) fn print_report(
    at: Stamp,
    report: &WatchReport,
    update: &WatchedUpdate,
    format: Format,
) -> Result<(), Failure> {
    if format == Format::Json {
        return print_json(&WatchLine { event: "account", at, rest: report });
    }

    print_line(&format!("{} rolling update ended: {}", format_time(at), report.text))?;
    for line in describe_findings(update).into_iter().chain(update.remarks()) {
        print_line(&format!("  {line}"))?;
    }
    print_line(&format!("  {}", update.describe_not_compared()))?;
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

/// Describes the findings that the first line omits, the outages, and how to investigate the worst finding.
fn describe_findings(update: &WatchedUpdate) -> Vec<String> {
    let findings = update.findings();
    let record = update.applications();
    let mut lines: Vec<String> = findings.iter().skip(LEADING_FINDINGS).map(ToString::to_string).collect();
    lines.extend(record.statements());
    lines.extend(findings.iter().find_map(|fault| fault.next.as_ref()).map(|next| format!("next: {next}")));
    lines.extend(
        record.unrelated_statements().into_iter().map(|text| format!("not attributed to the update: {text}")),
    );
    lines
}
