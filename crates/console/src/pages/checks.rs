//! Lists checks with the failures first, each with its details and suggested fixes. Used by `:check` and step
//! pages.

use super::format_ago;
use super::rows::Rows;
use crate::model::Model;
use crate::widgets::cell::Tone;
use pitstop_domain::base::time::format_age;
use pitstop_domain::health::gate::explain_hint;
use pitstop_domain::{Gate, GateId, Offender, Stamp, Verdict};
use std::cmp::Reverse;

/// The maximum number of objects listed for one check.
const MAX_OFFENDERS: usize = 50;
/// On a narrower page, the problems are listed below the name of their check rather than beside it.
const MIN_TWO_COLUMN_WIDTH: usize = 100;

/// Writes the results of the cluster-wide checks. `hosts` is whether they include SSH access.
pub(super) fn cluster(out: &mut Rows, model: &Model, gates: &[Gate], at: Stamp, hosts: bool) {
    // An interrupted run explains the lock, cordon or outage that it left behind, so it comes first.
    let context = &model.setup.policy.context;
    for run in model.known.unfinished.iter().filter(|run| run.context == *context && !run.is_reverted()) {
        let fix = if run.obstacle.is_none() {
            pitstop_domain::cmd!("pitstop runs resume {}", run.run)
        } else {
            pitstop_domain::cmd!("pitstop runs abort {}", run.run)
        };
        out.line(Tone::Warn, &run.summary(context));
        out.line(Tone::Text, &format!("Fix: {fix}"));
    }

    checklist(out, model, gates, &[], at);
    if !hosts {
        out.gap();
        out.line(Tone::Muted, "Not checked: SSH and sudo on the nodes. Press h to include them.");
    }
}

/// Writes what the preflight of the open dialog has not checked, and then each check with what it read.
pub(super) fn preflight(out: &mut Rows, model: &Model) {
    let Some(report) = model.preflight.as_ref().and_then(|preflight| preflight.report.as_ref()) else {
        return out.line(Tone::Muted, "Running checks…");
    };
    if report.gates.is_empty() {
        return out.line(Tone::Warn, "No check could run. Press Esc for the reason");
    }

    let list = |out: &mut Rows, title: &str, glyph: &str, lines: &[String]| {
        if !lines.is_empty() {
            out.gap();
            out.line(Tone::Muted, title);
        }
        for line in lines {
            out.hanging(vec![(Tone::Unknown, format!("{glyph} "))], Tone::Text, line);
        }
    };
    list(out, "Not checked", model.glyphs().unknown, &report.not_checked);
    checklist(out, model, &report.gates, &[], model.now);
    list(out, "Changed since the boot", model.glyphs().dot, &report.changed);
}

/// Returns a verdict's position in the list, its label, its tone and its glyph.
fn appearance(model: &Model, verdict: &Verdict) -> (u8, &'static str, Tone, &'static str) {
    let glyphs = model.glyphs();
    match verdict {
        Verdict::Failed => (0, "Failed", Tone::Bad, glyphs.bad),
        Verdict::Unknown => (1, "Unknown", Tone::Unknown, glyphs.unknown),
        Verdict::Accepted(_) => (2, "Accepted", Tone::Warn, glyphs.warn),
        Verdict::Passed => (3, "Passed", Tone::Good, glyphs.good),
        Verdict::NotApplicable => (4, "Not applicable", Tone::Muted, glyphs.skipped),
    }
}

/// Writes a summary, the evaluated checks grouped by verdict, and the `pending` ones. Ages are relative to
/// `now`.
pub(super) fn checklist(out: &mut Rows, model: &Model, gates: &[Gate], pending: &[&GateId], now: Stamp) {
    let mut sorted: Vec<&Gate> = gates.iter().collect();
    sorted.sort_by_key(|gate| (appearance(model, &gate.verdict).0, Reverse(gate.name.weight())));
    let label = |gate: &Gate| appearance(model, &gate.verdict).1;
    let groups: Vec<&[&Gate]> = sorted.chunk_by(|a, b| label(a) == label(b)).collect();
    let counts = groups.iter().map(|group| format!("{} {}", group.len(), label(group[0]).to_lowercase()));
    let counts = counts.chain((!pending.is_empty()).then(|| format!("{} pending", pending.len())));
    let summary = counts.collect::<Vec<_>>().join(", ");
    let worst = sorted.first().map_or(Tone::Muted, |gate| appearance(model, &gate.verdict).2);
    out.gap();
    let oldest = gates.iter().map(|gate| gate.at).min();
    let age = oldest.map(|at| format!(" (evaluated {})", format_ago(model, at))).unwrap_or_default();
    out.hanging(vec![(worst, format!("Checks: {summary}"))], Tone::Muted, &age);
    if let Some(hint) = explain_hint(gates) {
        out.line(Tone::Muted, &hint);
    }

    let names = gates.iter().map(|gate| &gate.name).chain(pending.iter().copied());
    let width = names.map(|name| name.as_str().len()).max().unwrap_or(0) + 2;
    let heading = |tone, glyph: &str, name: &GateId| {
        vec![(tone, format!("{glyph} ")), (Tone::Strong, format!("{:width$}", name.as_str()))]
    };

    for group in groups {
        out.gap();

        // Name the failures at the top, because their details can fill several screens.
        let is_overview = group.len() > 1 && !group[0].verdict.allows_progress();
        let names = group.iter().map(|gate| gate.name.as_str()).collect::<Vec<_>>().join(", ");
        let title = label(group[0]);
        out.line(Tone::Muted, &if is_overview { format!("{title}: {names}") } else { title.to_owned() });

        for gate in group {
            let (_, _, tone, glyph) = appearance(model, &gate.verdict);
            let mut prefix = heading(tone, glyph, &gate.name);
            let mut indent = width + 2;
            if out.width < MIN_TWO_COLUMN_WIDTH && !gate.offenders.is_empty() {
                indent = 4;
                out.rows.push(std::mem::replace(&mut prefix, vec![(Tone::Text, " ".repeat(indent))]));
            }
            for (tone, text) in details(gate, tone, now) {
                let indent = vec![(Tone::Text, " ".repeat(indent))];
                out.hanging(std::mem::replace(&mut prefix, indent), tone, &text);
            }
        }
    }

    if !pending.is_empty() {
        out.gap();
        out.line(Tone::Muted, "Pending");
    }
    for name in pending {
        out.hanging(heading(Tone::Muted, model.glyphs().pending, name), Tone::Muted, name.description());
    }
}

/// Returns the lines of one check. A check that did not pass starts with what is wrong, in `tone`.
fn details(gate: &Gate, tone: Tone, now: Stamp) -> Vec<(Tone, String)> {
    let mut lines = Vec::new();
    if matches!(gate.verdict, Verdict::Passed | Verdict::NotApplicable) {
        lines.extend([(Tone::Text, gate.condition.clone()), (Tone::Muted, gate.evidence.clone())]);
    } else {
        if let Verdict::Accepted(reason) = &gate.verdict {
            lines.push((tone, format!("Reason: {reason}")));
        }
        if gate.offenders.is_empty() {
            lines.push((tone, gate.evidence.clone()));
        }

        for offender in gate.offenders.iter().take(MAX_OFFENDERS) {
            lines.extend(offender_details(offender, tone, now));
        }
        if gate.offenders.len() > MAX_OFFENDERS {
            lines.push((tone, format!("and {} more", gate.offenders.len() - MAX_OFFENDERS)));
        }
        lines.push((Tone::Muted, format!("Expected: {}", gate.condition)));
    }

    lines.retain(|(_, text)| !text.is_empty());
    lines
}

fn offender_details(offender: &Offender, tone: Tone, now: Stamp) -> Vec<(Tone, String)> {
    let age = offender.since.map(|since| format!(" (for {})", format_age(now.since(since))));
    let problem = format!("{} {}{}", offender.kind, offender.describe(), age.unwrap_or_default());
    let extras = [
        (Tone::Muted, "Owner", &offender.owner),
        (Tone::Muted, "Event", &offender.event),
        (Tone::Muted, "Log", &offender.log),
        (Tone::Text, "Fix", &offender.hint),
    ];
    let extras = extras
        .into_iter()
        .filter_map(|(tone, label, text)| Some((tone, format!("{label}: {}", text.as_ref()?))));
    std::iter::once((tone, problem)).chain(extras).collect()
}
