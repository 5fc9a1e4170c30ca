//! Draws one step of a run: what it does, what it waits for, and why it failed.
//!
//! Less important details, such as passed checks and the equivalent command, appear only in the list of
//! steps.

use super::steps::labeled_lines;
use super::{checks, drain};
use crate::input::keymap::Command;
use crate::model::startup::{boot_cell, chain_cell, explanation};
use crate::model::{Model, history};
use crate::panes::layout::split_top;
use crate::view::banner;
use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{line_width, saturating_u16, truncate, width};
use pitstop_domain::base::text::{capitalize, pluralize};
use pitstop_domain::base::time::format_timer;
use pitstop_domain::health::startup::StartupChain;
use pitstop_domain::run::progress::phase::describe_activity;
use pitstop_domain::{Failure, Outcome, RunView, StepKind, StepState, StepView};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};
use std::time::Duration;

/// A step of a run, as it is being drawn.
#[derive(Clone, Copy)]
pub struct Action<'a> {
    pub style: &'a FrameStyle,
    pub model: &'a Model,
    /// The step's own run, which in a roll is the node's run.
    pub run: &'a RunView,
    pub index: usize,
}

impl Action<'_> {
    /// Draws the step and returns the number of important lines that did not fit.
    pub fn draw(self, buf: &mut Buffer, area: Rect) -> usize {
        let Self { style, model, run, index } = self;
        let Some(view) = run.steps.get(index) else { return 0 };
        let max_width = usize::from(area.width);
        let height = usize::from(area.height);
        let pods = view.progress.as_ref().map_or(&[][..], |progress| &progress.pods);

        if let Some(lines) = self.broken_lines(view, max_width, height) {
            style.draw_lines(buf, area, lines);
            return 0;
        }

        let mut lines = self.main_lines(view, max_width, true);
        if lines.len() > height {
            lines = self.main_lines(view, max_width, false);
        }

        let hidden = lines.len().saturating_sub(height);
        let mut rest = draw_section(style, buf, area, lines);
        if !pods.is_empty() && rest.height > 1 {
            rest = drain::draw(style, &model.known.cluster, buf, rest, pods, self.is_stalled());
        }
        if !model.lists_steps() {
            return hidden;
        }

        let notes = notes(style, view, max_width);
        // Reserve room for the command and for a blank line before each section, if rows are plentiful.
        let gap = usize::from(rest.height > 7);
        let available = usize::from(rest.height).saturating_sub(2 * gap + usize::from(rest.height > 3));
        let context = checks::other_lines(style, view, available);
        for section in [context, notes].into_iter().filter(|section| !section.is_empty()) {
            rest = draw_section(style, buf, split_top(rest, saturating_u16(gap)).1, section);
        }
        hidden
    }

    /// Returns the startup chain of the node that this step waits for.
    fn chain(&self, view: &StepView) -> Option<&StartupChain> {
        let awaits_node = matches!(
            view.step.kind,
            StepKind::Back
                | StepKind::Verify
                | StepKind::Settle
                | StepKind::Kubelet
                | StepKind::Command
                | StepKind::Join
        );
        let node =
            view.step.node.as_ref().filter(|_| awaits_node && self.run.current() == Some(self.index))?;
        self.model.known.startups.chains.get(node).filter(|chain| chain.links.len() > 1)
    }

    /// Renders the cause instead of the step's symptoms, if a component of its node is broken.
    fn broken_lines<'l>(self, view: &StepView, max_width: usize, height: usize) -> Option<Vec<Line<'l>>> {
        let style = self.style;
        let chain = self.chain(view).filter(|chain| chain.broken().is_some())?;
        let mut lines = vec![style.cell_line(chain_cell(style.glyphs, chain))];
        for (tone, text) in explanation(chain) {
            lines.extend(labeled_lines(style, tone, "", &text, max_width));
        }
        lines.truncate(height.saturating_sub(1));

        let next = match self.time_to_timeout(view) {
            _ if !matches!(view.state, StepState::Running(_)) => {
                "Fix this, then press T to retry.".to_owned()
            }
            Some(left) => format!("The run continues once this is fixed, within {}.", format_timer(left)),
            None => "The run continues once this is fixed.".to_owned(),
        };
        let has_shell = self.model.setup.demo.is_none();
        let keys = if has_shell { "   v log   x shell" } else { "   v log" };
        lines.push(Line::from(vec![style.span(Tone::Text, next), style.span(Tone::Accent, keys)]));
        Some(lines)
    }

    fn main_lines<'l>(self, view: &StepView, max_width: usize, is_detailed: bool) -> Vec<Line<'l>> {
        let style = self.style;
        let text = |tone, text: &str| labeled_lines(style, tone, "", &capitalize(text), max_width);
        let failing = checks::blocking_lines(style, self.model, view, max_width, is_detailed);
        let name = capitalize(view.step.kind.label());
        let mut lines = match &view.state {
            StepState::Running(_) => self.running_lines(view, max_width, failing.is_empty()),
            StepState::Ended(Outcome::Failed(failure), _) => {
                return failure_lines(style, view, failure, failing, max_width);
            }
            StepState::Ended(Outcome::Done(message), _) => text(Tone::Text, &format!("{name}: {message}")),
            StepState::Ended(Outcome::Warned(message), _) => text(Tone::Warn, &format!("{name}: {message}")),
            StepState::Ended(Outcome::Skipped(reason), _) => {
                text(Tone::Text, &format!("{name} skipped: {}", reason.message()))
            }
            StepState::Pending | StepState::Ended(Outcome::Aborted, _) => self.pending_lines(view, max_width),
        };
        lines.extend(failing);
        lines
    }

    fn running_lines<'l>(self, view: &StepView, max_width: usize, has_status: bool) -> Vec<Line<'l>> {
        let style = self.style;
        let mut activity = describe_activity(&view.step);
        let progress = view.progress.as_ref();
        let is_drain = progress.is_some_and(|progress| !progress.pods.is_empty());
        if let Some((done, total)) = progress.and_then(|p| p.done.zip(p.total)).filter(|_| is_drain) {
            activity.push_str(&format!(": {done}/{total} pods"));
        }

        let mut lines = self.headline(activity, &self.timing(view), max_width);
        if is_drain {
            return lines;
        }

        let chain = self
            .chain(view)
            .map(|chain| chain_cell(style.glyphs, chain))
            .or_else(|| boot_cell(self.model, view));
        lines.extend(chain.map(|chain| style.cell_line(chain)));

        if has_status {
            let status = progress.map(|progress| &progress.text).filter(|text| !text.is_empty());
            let status = status.unwrap_or(&view.step.what);
            lines.extend(labeled_lines(style, Tone::Text, "", &self.sentence(status), max_width));
        }

        let bullet = |item: &String| style.line(Tone::Text, format!("{} {item}", style.glyphs.dot));
        lines.extend(progress.iter().flat_map(|progress| &progress.items).map(bullet));
        lines
    }

    fn pending_lines<'l>(self, view: &StepView, max_width: usize) -> Vec<Line<'l>> {
        let Self { style, run, index, .. } = self;
        let is_next = run.current() == Some(index) && !run.state.is_terminal();
        let name = super::steps::step_title(run, view);
        let title = if is_next { format!("Next: {name}") } else { capitalize(&name) };
        let mut lines = self.headline(title, &self.typical(view), max_width);
        let what = view.step.not_applicable.as_ref().unwrap_or(&view.step.what);
        lines.extend(labeled_lines(style, Tone::Text, "", &self.sentence(what), max_width));

        if !is_next {
            return lines;
        }

        // The eviction forecast stays relevant until the drain starts.
        let is_before_drain =
            matches!(view.step.kind, StepKind::Cordon | StepKind::MoveLeader | StepKind::Drain);
        let earlier = &run.steps[..index];
        let forecast = earlier.iter().rfind(|other| {
            is_before_drain && other.step.kind == StepKind::Predict && other.step.node == view.step.node
        });
        let previous = earlier.last().filter(|previous| forecast != Some(previous));

        for other in previous.into_iter().chain(forecast) {
            let (tone, message) = match &other.state {
                StepState::Ended(Outcome::Warned(message), _) => (Tone::Warn, message),
                StepState::Ended(Outcome::Done(message), _) => (Tone::Muted, message),
                _ => continue,
            };
            let text = format!("{}: {message}", capitalize(other.step.kind.label()));
            let text = truncate(&text, max_width * 3 / 2, style.glyphs.ellipsis);
            lines.extend(labeled_lines(style, tone, "", &text, max_width));
            lines.extend(checks::blocking_lines(style, self.model, other, max_width, false));
        }
        lines
    }

    /// Capitalizes `text`, unless it starts with a name.
    fn sentence(self, text: &str) -> String {
        let first = text.split([' ', ':']).next().unwrap_or_default();
        let is_name = first == "etcd"
            || !first.bytes().all(|byte| byte.is_ascii_lowercase())
            || self.model.known.cluster.nodes.contains_key(&first.into());
        if is_name { text.to_owned() } else { capitalize(text) }
    }

    /// Renders `title` with `timing` on the right or, if both do not fit, below it.
    fn headline<'l>(self, title: String, timing: &str, max_width: usize) -> Vec<Line<'l>> {
        let mut line = self.style.line(Tone::Strong, self.style.names.shorten_in(&title));
        let timing = self.style.span(Tone::Muted, capitalize(timing));
        let padding = max_width.saturating_sub(line_width(&line) + width(&timing.content));
        if padding < 2 && !timing.content.is_empty() {
            return [vec![line], labeled_lines(self.style, Tone::Muted, "", &timing.content, max_width)]
                .concat();
        }
        line.spans.extend([Span::raw(" ".repeat(padding.min(4))), timing]);
        vec![line]
    }

    fn is_stalled(self) -> bool {
        self.model.open.is_some_and(|op| self.model.stalled_drains.contains_key(&op))
    }

    fn typical(self, view: &StepView) -> String {
        if !self.model.lists_steps() {
            return String::new();
        }
        let typical = history::typical_duration(self.model, self.run, view);
        format!("typically {}{}", typical.rounded(), if typical.is_measured { "" } else { " (default)" })
    }

    fn time_to_timeout(self, view: &StepView) -> Option<Duration> {
        let now = self.model.now;
        match view.progress.as_ref().and_then(|progress| progress.deadline) {
            Some(deadline) => Some(deadline.since(now)),
            None if view.step.timeout.is_zero() => None,
            None => Some(view.step.timeout.saturating_sub(view.elapsed(now))),
        }
    }

    /// Describes the timeout of a running step if it is near, or if the step is slow or blocked.
    fn timing(self, view: &StepView) -> String {
        let model = self.model;
        // The pace is that of another tool, and the step's timeout moves with it.
        let is_paced = self.run.keeps_surge() && view.step.kind == StepKind::Remedy;
        let Some(left) = self.time_to_timeout(view).filter(|_| !is_paced) else { return String::new() };
        if view.step.kind == StepKind::Settle
            && view.progress.as_ref().is_some_and(|progress| progress.deadline.is_some())
        {
            return format!("Final check in {}", format_timer(left));
        }

        let is_near = left < view.elapsed(model.now) / 2;
        let is_troubled = self.is_stalled() || history::slow_step_warning(model, self.run, view).is_some();
        if !is_near && !is_troubled && !model.lists_steps() {
            return String::new();
        }

        let can_extend = self.run.parent.is_none() && crate::status::phase::extendable_step(model).is_some();
        let extend = banner::key_label(model, Command::Extend)
            .filter(|_| can_extend)
            .map(|key| format!(" ({key} adds 5m)"));
        format!("Times out in {}{}", format_timer(left), extend.unwrap_or_default())
    }
}

fn draw_section(style: &FrameStyle, buf: &mut Buffer, area: Rect, lines: Vec<Line<'_>>) -> Rect {
    let (used, rest) = split_top(area, saturating_u16(lines.len()));
    style.draw_lines(buf, used, lines.into_iter().map(|line| style.shorten_names(line, area.width.into())));
    rest
}

/// Renders a failure and its hint. The `failing` checks replace the message and its causes, which would
/// repeat them.
fn failure_lines<'a>(
    style: &FrameStyle,
    view: &StepView,
    failure: &Failure,
    failing: Vec<Line<'a>>,
    max_width: usize,
) -> Vec<Line<'a>> {
    let name = capitalize(view.step.kind.label());
    let mut lines = Vec::new();
    if failing.is_empty() {
        lines.extend(labeled_lines(
            style,
            Tone::Bad,
            "",
            &format!("{name} failed: {}", failure.message),
            max_width,
        ));
        for cause in &failure.causes {
            lines.extend(labeled_lines(style, Tone::Text, "cause: ", cause, max_width));
        }
    } else {
        let count = pluralize(checks::blocking(view).count(), "check");
        lines.push(style.line(Tone::Strong, format!("{name}: {count} did not pass")));
        lines.extend(failing);
    }

    if let Some(hint) = &failure.hint {
        lines.extend(labeled_lines(style, Tone::Accent, "hint: ", hint, max_width));
    }
    lines
}

/// Renders the equivalent command, what the step does not check, its simulated result and how it is undone.
fn notes<'a>(style: &FrameStyle, view: &StepView, max_width: usize) -> Vec<Line<'a>> {
    let step = &view.step;
    let command = (!step.command.is_empty()).then(|| style.line(Tone::Muted, format!("$ {}", step.command)));
    let unchecked = step.unchecked.iter().map(|text| ("not checked: ", text.clone()));
    let simulated = step.rehearsed.iter().map(|result| ("simulated: ", result.describe()));
    let undo = step.undo.iter().map(|text| ("undo: ", text.clone()));
    let notes = unchecked.chain(simulated).chain(undo);
    let notes = notes.flat_map(|(label, text)| labeled_lines(style, Tone::Muted, label, &text, max_width));
    command.into_iter().chain(notes).collect()
}
