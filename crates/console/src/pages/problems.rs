//! Writes one problem, a node's startup chain, and a log from its host.

use super::rows::Rows;
use crate::model::Model;
use crate::model::startup::{chain_cell, evidence, explanation, has_ssh};
use crate::status::problem_list::ListedProblem;
use crate::widgets::cell::Tone;
use pitstop_domain::NodeName;
use pitstop_domain::health::assessment::{Problem, ProblemKind, Urgency};
use std::collections::BTreeSet;

fn indented(out: &mut Rows, label: &str, tone: Tone, text: &str) {
    out.hanging(vec![(Tone::Muted, format!("  {label}"))], tone, text);
}

pub(super) fn headline(out: &mut Rows, model: &Model, problem: &Problem) {
    let glyphs = model.glyphs();
    let (tone, glyph) = match problem.urgency {
        Urgency::Critical => (Tone::Bad, glyphs.bad),
        Urgency::Warning => (Tone::Warn, glyphs.warn),
        Urgency::Pending => (Tone::Unknown, glyphs.unknown),
        Urgency::Expected => (Tone::Busy, glyphs.rebooting),
    };
    out.hanging(vec![(tone, format!("{glyph} "))], tone, &problem.text);
}

/// Writes what the hosts show, the next steps, and up to `max_details` errors and symptoms.
pub(super) fn explain(out: &mut Rows, model: &Model, entry: &ListedProblem, max_details: usize) {
    let problem = &entry.problem;
    let is_single = problem.nodes.len() == 1;

    // The details of a member that cannot be observed already have the error that a chain would show.
    let chains = model.known.startups.chains.iter().filter(|_| problem.kind != ProblemKind::Unobservable);
    let mut states = BTreeSet::new();
    for (node, traced) in chains.filter(|(node, _)| problem.nodes.contains(node)) {
        // A chain of check marks would seem to contradict a problem of something that is not part of it.
        let is_relevant = problem.is_of_nodes() || traced.focus().is_some();
        // Nodes that are in the same state share one chain.
        if is_relevant && states.insert(traced.focus().map(|link| &link.text)) {
            if !is_single {
                indented(out, "", Tone::Text, &format!("On {node}:"));
            }
            chain(out, model, node, is_single && problem.is_of_nodes());
        }
    }

    for step in entry.advice(model) {
        indented(out, "Next: ", Tone::Text, &step);
    }
    for detail in problem.details.iter().take(max_details) {
        indented(out, "", Tone::Muted, detail);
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
        &format!(
            "Last {}; G jumps to the newest",
            pitstop_domain::base::text::pluralize(lines.len(), "line")
        ),
    );
    for line in &lines {
        out.line(Tone::Text, line);
    }
}
