//! The pages of the cluster's problems, of a node's startup chain, and of a log from its host.

use super::rows::Rows;
use crate::model::Model;
use crate::model::startup::{chain_cell, evidence, explanation, has_ssh};
use crate::status::phase::source_state;
use crate::widgets::cell::Tone;
use pitstop_domain::cluster::feed::SourceState;
use pitstop_domain::health::assessment::{ProblemKind, Urgency};
use pitstop_domain::{NodeName, Source};
use std::collections::BTreeSet;

const MAX_DETAILS: usize = 3;

fn indented(out: &mut Rows, label: &str, tone: Tone, text: &str) {
    out.hanging(vec![(Tone::Muted, format!("  {label}"))], tone, text);
}

pub(super) fn list(out: &mut Rows, model: &Model) {
    let glyphs = model.glyphs();
    let problems = crate::status::alarm::listed(model);
    if problems.is_empty() {
        out.line(Tone::Good, &format!("No problems found; {}", crate::status::alarm::not_covered(model)));
    }

    let mut explained = BTreeSet::new();
    for problem in &problems {
        let (tone, glyph) = match problem.urgency {
            Urgency::Critical => (Tone::Bad, glyphs.bad),
            Urgency::Warning => (Tone::Warn, glyphs.warn),
            Urgency::Pending => (Tone::Unknown, glyphs.unknown),
            Urgency::Expected => (Tone::Busy, glyphs.rebooting),
        };

        out.gap();
        out.hanging(vec![(tone, format!("{glyph} "))], tone, &problem.text);

        // Its details already have the error that a chain would show.
        if problem.kind != ProblemKind::Unobservable && (problem.is_of_nodes() || problem.nodes.len() == 1) {
            let chains = &model.known.startups.chains;
            let mut states = BTreeSet::new();
            for (node, traced) in chains.iter().filter(|(node, _)| problem.nodes.contains(node)) {
                // Nodes that are in the same state share one chain.
                if explained.insert(node) && states.insert(traced.focus().map(|link| &link.text)) {
                    if problem.nodes.len() > 1 {
                        indented(out, "", Tone::Text, &format!("On {node}:"));
                    }
                    chain(out, model, node, problem.nodes.len() == 1 && problem.is_of_nodes());
                }
            }
        }

        for step in &problem.next_steps {
            indented(out, "Next: ", Tone::Text, step);
        }
        let limit = if problem.kind == ProblemKind::Update { usize::MAX } else { MAX_DETAILS };
        for detail in problem.details.iter().take(limit) {
            indented(out, "", Tone::Muted, detail);
        }
    }

    if !problems.is_empty() && source_state(model, Source::Etcd) == SourceState::Absent {
        out.gap();
        out.line(Tone::Muted, "etcd is not checked");
    }
}

/// With `has_title`, the line above names a broken link.
fn chain(out: &mut Rows, model: &Model, node: &NodeName, has_title: bool) {
    let Some(chain) = model.known.startups.chains.get(node) else { return };
    if chain.links.len() > 1 {
        out.rows.push([vec![(Tone::Text, "  ".to_owned())], chain_cell(model.glyphs(), chain)].concat());
    }
    let lines = if has_title && chain.broken().is_some() { evidence(chain) } else { explanation(chain) };
    for (tone, text) in lines {
        indented(out, "", tone, &text);
    }
}

pub(super) fn startup(out: &mut Rows, model: &Model, node: &NodeName) {
    if model.known.startups.chains.contains_key(node) {
        return chain(out, model, node, false);
    }
    let text = if has_ssh(model, node) {
        "Reading the host…"
    } else {
        "Reading the components of a host needs SSH. Press d for the node's conditions and Events."
    };
    out.line(Tone::Muted, text);
}

/// Writes the lines of a log that explain a failure, and then the whole log.
pub(super) fn host_log(out: &mut Rows, model: &Model, node: &NodeName, text: &str) {
    let lines: Vec<String> = text.lines().map(str::to_owned).collect();
    if lines.is_empty() {
        return out.line(Tone::Muted, "The log is empty");
    }
    let relevant = model.known.startups.chains.get(node).map(explanation).unwrap_or_default();
    if !relevant.is_empty() {
        out.line(Tone::Accent, "Most relevant");
        for (tone, line) in relevant {
            out.line(tone, &line);
        }
        out.gap();
    }

    out.line(
        Tone::Accent,
        &format!("Last {}, newest first", pitstop_domain::base::text::pluralize(lines.len(), "line")),
    );
    for line in lines.iter().rev() {
        out.line(Tone::Text, line);
    }
}
