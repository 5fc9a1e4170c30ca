//! Prints the final report of a watched update.

use crate::domain::base::time::format_duration;
use crate::domain::observe::watched_update::{LEADING_FINDINGS, NodePhase, WatchReport};
use crate::domain::{Failure, Stamp, WatchedUpdate};
use crate::output::print_line;
use crate::output::text::format_time;

/// Without `--verbose`, each list of the result is cut off after this many lines.
const MAX_LINES: usize = 4;

pub(super) fn print_result(
    at: Stamp,
    report: &WatchReport,
    update: &WatchedUpdate,
    is_verbose: bool,
) -> Result<(), Failure> {
    let findings = update.findings();
    let record = update.applications();
    let unrelated =
        record.unrelated_statements().into_iter().map(|text| format!("not attributed to the update: {text}"));
    let lists: [Vec<String>; 7] = [
        findings.iter().skip(LEADING_FINDINGS).map(ToString::to_string).collect(),
        record.statements(),
        findings.iter().filter_map(|fault| Some(format!("next: {}", fault.next.as_ref()?))).take(1).collect(),
        unrelated.collect(),
        update.remarks(),
        report.evidence.iter().map(|quote| quote.text.clone()).collect(),
        vec![update.describe_not_compared()],
    ];

    print_line(&format!("{} {}", format_time(at), report.text))?;
    update.describe_remedies().iter().try_for_each(|line| print_line(&format!("  {line}")))?;
    for mut lines in lists {
        if !is_verbose && lines.len() > MAX_LINES {
            let omitted = lines.split_off(MAX_LINES - 1).len();
            lines.push(format!("and {omitted} more"));
        }
        lines.iter().try_for_each(|line| print_line(&format!("  {line}")))?;
    }
    if is_verbose { print_timings(report) } else { Ok(()) }
}

fn print_timings(report: &WatchReport) -> Result<(), Failure> {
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
