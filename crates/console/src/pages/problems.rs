//! The pages of the cluster's problems, of a node's startup chain, and of a log from its host.

use super::rows::Rows;
use crate::model::Model;
use crate::model::startup::{chain_cell, explanation, has_ssh};
use crate::status::phase::source_state;
use crate::widgets::cell::Tone;
use pitstop_domain::cluster::feed::SourceState;
use pitstop_domain::health::assessment::Urgency;
use pitstop_domain::health::startup::error_lines;
use pitstop_domain::{NodeName, Source};
use std::collections::BTreeSet;

const MAX_DETAILS: usize = 3;

fn indented(out: &mut Rows, label: &str, tone: Tone, text: &str) {
    out.hanging(vec![(Tone::Muted, format!("  {label}"))], tone, text);
}

pub(super) fn list(out: &mut Rows, model: &Model) {
    let glyphs = model.glyphs();
    let problems = crate::status::alarm::problems(model);
    if problems.is_empty() {
        out.line(Tone::Good, "No problems found");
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
        if let [node] = &problem.nodes[..]
            && explained.insert(node)
        {
            chain(out, model, node);
        }
        for step in &problem.next_steps {
            indented(out, "Next: ", Tone::Text, step);
        }
        for detail in problem.details.iter().take(MAX_DETAILS) {
            indented(out, "", Tone::Muted, detail);
        }
    }
    if source_state(model, Source::Etcd) == SourceState::Absent {
        out.gap();
        out.line(Tone::Muted, "etcd is not checked");
    }
}

fn chain(out: &mut Rows, model: &Model, node: &NodeName) {
    let Some(chain) = model.known.startups.chains.get(node) else { return };
    if chain.links.len() > 1 {
        out.rows.push([vec![(Tone::Text, "  ".to_owned())], chain_cell(model.glyphs(), chain)].concat());
    }
    for (tone, text) in explanation(chain) {
        indented(out, "", tone, &text);
    }
}

pub(super) fn startup(out: &mut Rows, model: &Model, node: &NodeName) {
    if model.known.startups.chains.contains_key(node) {
        return chain(out, model, node);
    }
    let text = if has_ssh(model, node) {
        "Reading the host…"
    } else {
        "Reading the components of a host needs SSH. Press d for the node's conditions and Events."
    };
    out.line(Tone::Muted, text);
}

/// Writes the lines of a log that explain a failure, and then the whole log.
pub(super) fn host_log(out: &mut Rows, text: &str) {
    let lines: Vec<String> = text.lines().map(str::to_owned).collect();
    if lines.is_empty() {
        return out.line(Tone::Muted, "The log is empty");
    }
    out.line(Tone::Accent, "Most relevant, newest first");
    for line in error_lines(&lines) {
        out.line(Tone::Strong, &line);
    }
    out.gap();
    out.line(
        Tone::Accent,
        &format!("Last {}, oldest first", pitstop_domain::base::text::pluralize(lines.len(), "line")),
    );
    for line in &lines {
        out.line(Tone::Text, line);
    }
}
