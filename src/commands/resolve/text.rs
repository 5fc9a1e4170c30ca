//! Formats the diagnosis of a PDB and its remedies as text.

use super::OfferJson;
use crate::domain::remedy::{Met, Recommendation};
use crate::domain::{Analysis, ConfirmLevel, Policy, Remedy};
use crate::output::text::{width, wrap_command, wrap_labeled};

pub(super) fn format_analysis(
    policy: &Policy,
    analysis: &Analysis,
    offers: &[OfferJson<'_>],
    chosen: Option<Remedy>,
    is_verbose: bool,
) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(owner) = &analysis.owner {
        lines.extend(wrap_labeled("", &owner.to_string(), width()));
    }
    let summary = format!("{} in context {}: {}", analysis.budget, policy.context, analysis.summary);
    lines.extend(wrap_labeled("", &summary, width()));

    if let Some(Recommendation { action, reason, commands, .. }) = analysis.recommendation() {
        lines.extend(wrap_labeled("recommended: ", &format!("{action} ({reason})"), width()));
        lines.extend(commands.iter().flat_map(|command| wrap_command("  ", command, width())));
        lines.push(String::new());
    }

    let mut add = |label: &str, text: &str| lines.extend(wrap_labeled(label, text, width()));
    for finding in &analysis.findings {
        let is_new = |text: &&String| !analysis.summary.contains(*text);
        let evidence: Vec<&String> = finding.evidence.iter().filter(is_new).collect();
        if evidence.is_empty() && analysis.summary.contains(finding.class.description()) {
            continue;
        }
        add("", finding.class.description());
        for text in evidence {
            add("    ", text);
        }
    }
    for target in &analysis.targets {
        let ready = if target.is_ready { "Ready" } else { "not Ready" };
        add("to evict: ", &format!("{} on {}, {ready}", target.pod, target.node));
    }

    analysis.notes.iter().for_each(|note| add("note: ", note));
    lines.extend(format_offers(offers, chosen, is_verbose));
    lines
}

/// Describes every remedy with `is_verbose`. Otherwise, describes only the `chosen` one, or names those that
/// are available.
fn format_offers(offers: &[OfferJson<'_>], chosen: Option<Remedy>, is_verbose: bool) -> Vec<String> {
    if offers.is_empty() {
        return Vec::new();
    }
    if is_verbose {
        let heading = [String::new(), "remedies (safest first):".to_owned()];
        return heading
            .into_iter()
            .chain(offers.iter().flat_map(|offer| format_offer(offer, true)))
            .collect();
    }
    if let Some(offer) = offers.iter().find(|it| Some(it.offer.remedy) == chosen) {
        return std::iter::once(String::new()).chain(format_offer(offer, false)).collect();
    }

    let available = offers.iter().map(|it| it.offer).filter(|offer| offer.first_unmet().is_none());
    let names = crate::domain::base::text::join(available.map(|offer| offer.remedy), ", ");
    let names = if names.is_empty() { "none is available" } else { &names };
    wrap_labeled("remedies (safest first): ", &format!("{names}; for details, add --verbose"), width())
}

/// Formats a remedy. Without `is_verbose`, omits the conditions that are met, the commands of a remedy that
/// pitstop applies, and everything but the reason for a remedy that is unavailable.
fn format_offer(evaluated: &OfferJson<'_>, is_verbose: bool) -> Vec<String> {
    let offer = evaluated.offer;
    let width = width();
    let state = match (&evaluated.confirm, &evaluated.denied) {
        (Some(_), Some(requirement)) => requirement.clone(),
        (Some(ConfirmLevel::Key), _) => "available; confirm with y".to_owned(),
        (Some(ConfirmLevel::TypeName(name)), _) => format!("available; type {name} to confirm"),
        (Some(ConfirmLevel::TypeContext(name)), _) => {
            format!("available; type the context name ({name}) to confirm")
        }
        (None, Some(reason)) => format!("unavailable: {reason}"),
        (None, None) => "manual".to_owned(),
    };

    let size = offer.surge.map(|delta| format!(" (+{delta})")).unwrap_or_default();
    let relaxed = offer.relaxed.map(|demand| format!(" (temporarily {demand})")).unwrap_or_default();
    let mut lines =
        wrap_labeled(&format!("  {}: ", offer.remedy), &format!("{}{size}{relaxed}", offer.title), width);
    lines.extend(wrap_labeled("      ", &state, width));
    if !is_verbose && offer.first_unmet().is_some() {
        return lines;
    }

    let row = |label: &str, text: &str| wrap_labeled(&format!("      {label:<9} "), text, width);
    lines.extend(row("effect", &offer.effect));
    lines.extend(offer.needs.risks.iter().flat_map(|risk| row("risk", &risk.evidence)));

    for condition in offer.conditions.iter().filter(|condition| is_verbose || condition.met != Met::Yes) {
        if condition.met == Met::Unknown {
            lines.extend(row("warning", &condition.describe_doubt()));
            continue;
        }
        let reason = if condition.why.is_empty() { String::new() } else { format!(": {}", condition.why) };
        lines.extend(row("requires", &format!("{} ({}){reason}", condition.what, condition.met)));
    }
    let is_manual = evaluated.confirm.is_none() && evaluated.denied.is_none();
    if is_verbose || is_manual {
        lines.extend(offer.commands.iter().flat_map(|command| wrap_command("      $ ", command, width)));
    }
    lines.extend(offer.traps.iter().flat_map(|warning| row("warning", warning)));
    lines.extend(offer.undo().into_iter().flat_map(|undo| row("after", undo)));
    lines
}
