//! Draws up to two banner lines across the screen, with the worst news first.
//!
//! Each starts with its subject and has key hints on the right. A run that needs the user gets a style that
//! nothing else uses, so that it stands out most.

use crate::input::keymap::{self, Command};
use crate::model::{Model, Pane, history};
use crate::panes::layout::MAX_BANNERS;
use crate::status::alarm::{TopProblem, lead};
use crate::status::handover::describe_stop;
use crate::status::outcome::summarize_run;
use crate::status::ranking::{self, Rank};
use crate::widgets::cell::Tone;
use crate::widgets::labels;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{shorten_uuids, width, wrap};
use pitstop_domain::base::text::and_more;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::{format_age, format_timer};
use pitstop_domain::run::attention::BlockedDrain;
use pitstop_domain::run::progress::phase::describe_activity;
use pitstop_domain::{Outcome, RunState, RunView, StepState, StepView, UpdateEnd, UpdatePace, UpdateStage};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};
use std::time::Duration;

/// How long a banner that reports success stays on screen.
const SUCCESS_DURATION: Duration = Duration::from_secs(20);

/// One line of news with its key hints.
pub struct Banner {
    urgent: bool,
    tone: Tone,
    text: String,
    /// Key hints such as `N run`. The first is always shown, the others if they fit.
    keys: Vec<String>,
    /// The hint for aborting the run, which no other hint displaces.
    abort: Option<String>,
    /// Follows the text, if that leaves space.
    remark: Option<String>,
    /// Whether the text continues in a second row instead of being cut.
    may_wrap: bool,
}

impl Banner {
    fn new(tone: Tone, text: impl Into<String>, keys: Vec<String>) -> Self {
        Self { urgent: false, tone, text: text.into(), keys, abort: None, remark: None, may_wrap: false }
    }

    fn urgent(self) -> Self {
        Self { urgent: true, ..self }
    }

    /// Returns a sort key that puts failures first and good news last.
    fn rank(&self) -> u8 {
        match self.tone {
            Tone::Bad => 0,
            _ if self.urgent => 1,
            Tone::Warn | Tone::Unknown => 2,
            Tone::Good => 4,
            _ => 3,
        }
    }
}

/// Returns the banners to show, worst first. An active run's banner is never left out, unless the run needs
/// no attention and its pane is on screen, or its pane holds the question.
pub fn collect(style: &FrameStyle, model: &Model, single_pane: Option<Pane>, columns: u16) -> Vec<Banner> {
    let ranked = ranking::problems(model);
    let problem = lead(model, &ranked).map(|TopProblem { is_critical, text, keys }| {
        let (tone, glyph) =
            if is_critical { (Tone::Bad, style.glyphs.bad) } else { (Tone::Warn, style.glyphs.warn) };
        let keys = keys.into_iter().map(str::to_owned).collect();
        Banner { may_wrap: true, ..Banner::new(tone, format!("{glyph} {text}"), keys) }
    });

    let shown = model.open.filter(|_| single_pane.is_none_or(|pane| pane == Pane::Run));
    let is_prompting = |run: &RunView| {
        run.state == RunState::Waiting && model.step_prompt().is_some_and(|prompt| prompt.op == run.op)
    };
    let active =
        featured_run(model).filter(|run| !model.is_quiet(run) && !is_prompting(run)).and_then(|run| {
            let can_abort =
                model.open == Some(run.op) && keymap::rejection_reason(model, Command::Abort).is_none();
            let abort = key_hints(model, &[(Command::Abort, "abort")]).pop().filter(|_| can_abort);
            Some(Banner { abort, ..run_banner(style, model, run, shown == Some(run.op))? })
        });

    let finished = model
        .open_run()
        .filter(|run| !model.is_quiet(run))
        .and_then(|run| finished_banner(style, model, run, shown.is_some()));
    let others = [problem, unfinished_banner(style, model), rolling_update_banner(style, model), finished];
    let mut banners: Vec<Banner> = others.into_iter().flatten().collect();
    banners.sort_by_key(Banner::rank);
    banners.truncate(usize::from(MAX_BANNERS) - usize::from(active.is_some()));
    banners.extend(active);
    banners.sort_by_key(Banner::rank);
    count_older(model, &mut banners, ranked.iter().filter(|entry| entry.rank == Rank::Older).count());

    // An open dialog receives the keys.
    if !model.dialogs.is_empty() {
        for banner in &mut banners {
            banner.keys.clear();
            banner.abort = None;
        }
    }
    // A prompt needs the row for what to do next.
    if model.step_prompt().is_none() {
        wrap_problem(&mut banners, columns.into());
    }
    banners
}

/// Gives the first problem a second row if it needs one, because its cause is at its end.
fn wrap_problem(banners: &mut Vec<Banner>, columns: usize) {
    let Some(index) = banners.iter().position(|banner| banner.may_wrap) else { return };
    let banner = &mut banners[index];
    let first_key = banner.keys.first().map_or(0, |key| width(key) + 2);
    let rows = wrap(&shorten_uuids(&banner.text), columns.saturating_sub(first_key + 3));
    let [first, rest @ ..] = &rows[..] else { return };
    if rest.is_empty() {
        return;
    }

    banner.text.clone_from(first);
    banner.keys.truncate(1);
    let continuation = Banner::new(banner.tone, format!("  {}", rest.join(" ")), Vec::new());
    let continuation = Banner { remark: banner.remark.take(), ..continuation };
    banners.insert(index + 1, continuation);
}

/// Counts the applications that were broken before the maintenance, beside the last banner or in place of one.
fn count_older(model: &Model, banners: &mut Vec<Banner>, count: usize) {
    if count == 0 {
        return;
    }
    let text = pluralize(count, "older problem");
    match banners.last_mut() {
        Some(banner) => banner.remark = Some(text),
        None => {
            banners.push(Banner::new(Tone::Muted, text, key_hints(model, &[(Command::Problem, "details")])));
        }
    }
}

/// Draws one banner per row of `area`.
pub fn draw(style: &FrameStyle, buf: &mut Buffer, area: Rect, banners: Vec<Banner>) {
    for (row, banner) in crate::panes::layout::rows(area).zip(banners) {
        let row_width = usize::from(row.width);
        let abort = banner.abort.map(|hint| format!("  {hint}")).unwrap_or_default();
        // The text takes precedence over all hints but the first, which the footer repeats.
        let spare = row_width.saturating_sub(width(&banner.text) + 3).max(row_width / 4);

        let mut keys = String::new();
        for key in &banner.keys {
            if !keys.is_empty() && width(&keys) + width(key) + 2 + width(&abort) > spare {
                break;
            }
            keys.push_str(&format!("  {key}"));
        }
        keys.push_str(&abort);

        let text_width = row_width.saturating_sub(width(&keys) + 3);
        let text = style.names.fit_sentence(&shorten_uuids(&banner.text), text_width);
        let tone = if banner.urgent { Tone::Call } else { banner.tone };
        let remark = banner.remark.filter(|remark| width(&text) + width(remark) + 3 <= text_width);
        let mut line = style.line(tone, format!(" {text}"));
        line.spans.extend(remark.map(|remark| style.span(Tone::Muted, format!("   {remark}"))));
        style.draw_line(buf, row, line);
        style.draw_line_right(buf, row, Line::from(vec![style.span(Tone::Accent, keys), Span::raw(" ")]));
        if banner.urgent {
            buf.set_style(row, style.theme.style(Tone::Call));
        }
    }
}

fn is_urgent(model: &Model, run: &RunView) -> bool {
    matches!(run.state, RunState::Waiting | RunState::Failed) || model.stalled_drains.contains_key(&run.op)
}

/// Returns the active run to show, preferring one that needs the user.
fn featured_run(model: &Model) -> Option<&RunView> {
    let urgent = |run: &&RunView| is_urgent(model, run);
    let open = model.open_run().filter(|run| !run.state.is_terminal());
    open.filter(urgent).or_else(|| model.live_runs().find(urgent)).or(open)
}

/// Builds the banner for unfinished runs until it is viewed or dismissed. A run that needs the user takes
/// precedence.
fn unfinished_banner(style: &FrameStyle, model: &Model) -> Option<Banner> {
    let mut open = model.known.unfinished.iter().filter(|earlier_run| !earlier_run.is_reverted());
    let first = open.next().filter(|_| model.shows_unfinished_banner)?;
    if featured_run(model).is_some_and(|run| is_urgent(model, run)) {
        return None;
    }

    let more = match open.count() {
        0 => String::new(),
        more => format!(" (and {more} more)"),
    };
    let text = format!("{} {}{more}", style.glyphs.warn, first.summary(&model.setup.policy.context));

    Some(
        Banner::new(
            Tone::Warn,
            text,
            key_hints(model, &[(Command::Focus(Pane::Run), "resume"), (Command::Back, "hide")]),
        )
        .urgent(),
    )
}

/// Builds the banner for a rolling update that was detected, is stuck or has ended, until it is viewed or
/// dismissed. Its own pane shows only that it is stuck.
pub fn rolling_update_banner(style: &FrameStyle, model: &Model) -> Option<Banner> {
    // A surge that is kept for the update lasts about as long as the update does.
    if let Some(run) = featured_run(model).filter(|run| !run.keeps_surge() || is_urgent(model, run)) {
        // A remedy ends a block, and not the outage beside it.
        return run.resolve.as_ref().and_then(|_| outage_banner(style, model, Vec::new()));
    }

    let roll = &model.watch.update;
    let is_open = model.focus == Pane::WatchedUpdate;
    let message = model.watch.banner(model.now).filter(|_| !is_open);
    let hints = [(Command::Focus(Pane::WatchedUpdate), "open"), (Command::Back, "hide")];
    if (is_open || message.is_some())
        && !roll.is_incidental()
        && let UpdatePace::Stuck(stall) = roll.pace(model.now)
    {
        let detail = if is_open {
            format!(" for {}", format_age(model.now.since(stall.since)))
        } else {
            format!(": {}", stall.why)
        };
        let text = format!("{} Update stuck{detail}", style.glyphs.warn);
        let next =
            if stall.budget.is_some() { (Command::Block, "resolve") } else { (Command::Problem, "details") };
        let hints: Vec<_> = std::iter::once(next).chain(hints.into_iter().filter(|_| !is_open)).collect();
        return Some(Banner::new(Tone::Warn, text, key_hints(model, &hints)));
    }

    if message.is_some()
        && let Some(banner) = outage_banner(style, model, key_hints(model, &hints))
    {
        return Some(banner);
    }
    if let Some(loss) = model.watch.lasting_loss().filter(|_| message.is_some()) {
        return Some(Banner::new(
            Tone::Warn,
            format!("{} {loss}", style.glyphs.warn),
            key_hints(model, &hints),
        ));
    }

    if let Some(block) = roll.unassisted_blocks().next().filter(|_| is_open || message.is_some()) {
        let text = format!("{} {}", style.glyphs.warn, block.headline(model.now));
        let others = hints.into_iter().filter(|_| !is_open);
        let hints: Vec<_> = std::iter::once((Command::Block, "resolve")).chain(others).collect();
        return Some(Banner::new(Tone::Warn, text, key_hints(model, &hints)));
    }

    let tone = match roll.stage {
        UpdateStage::Ended { how: UpdateEnd::Complete, at, .. }
            if model.now.since(roll.timeline.last_timestamp().unwrap_or(at)) > SUCCESS_DURATION =>
        {
            return None;
        }
        UpdateStage::Ended { how: UpdateEnd::Complete, .. } => Tone::Good,
        UpdateStage::Ended { .. } => Tone::Warn,
        _ => Tone::Busy,
    };
    Some(Banner::new(tone, message?, key_hints(model, &hints)))
}

/// Builds the banner for the update's worst outage, unless that is in the banner of the problems.
fn outage_banner(style: &FrameStyle, model: &Model, keys: Vec<String>) -> Option<Banner> {
    let outage = model.watch.outage()?;
    if crate::status::harm::current(model).iter().any(|harm| harm.is_alarm()) {
        return None;
    }

    let (tone, glyph) =
        if outage.is_down() { (Tone::Bad, style.glyphs.bad) } else { (Tone::Warn, style.glyphs.warn) };
    Some(Banner::new(tone, format!("{glyph} {} {}", outage.app.path(), outage.status()), keys))
}

/// Builds the banner for an active run. There is none if the run is progressing normally and its pane
/// `is_shown`.
fn run_banner(style: &FrameStyle, model: &Model, run: &RunView, is_shown: bool) -> Option<Banner> {
    let step = run.current().and_then(|index| run.steps.get(index));
    let subject =
        crate::panes::run::roll::featured_node(run).map_or_else(|| run.operation_name(), ToString::to_string);
    let name = step.map_or("the end", |view| view.step.kind.label());
    let badge = labels::run_state_badge(style, run.state);
    let make_banner =
        |text: String| Banner::new(badge.tone, format!("{} {text}", badge.glyph), run_key_hints(model, run));

    if let Some(contact) = run.degraded_contact().filter(|contact| contact.is_stale()) {
        let text =
            format!("{} {}: {}", style.glyphs.unknown, run.operation_name(), contact.describe(model.now));
        return Some(Banner::new(Tone::Warn, text, Vec::new()));
    }
    if let Some(text) = describe_stop(run).filter(|_| run.state == RunState::Running) {
        return Some(Banner::new(Tone::Warn, format!("{} {subject}: {text}", badge.glyph), Vec::new()));
    }

    if run.state == RunState::Running && model.stalled_drains.contains_key(&run.op) {
        return Some(blocked_banner(style, model, run, &subject));
    }
    if let Some(banner) = roll_banner(style, model, run) {
        return (!is_shown || run.state != RunState::Running).then_some(banner);
    }

    Some(match run.state {
        RunState::Waiting => {
            let description =
                step.filter(|_| !is_shown).map(|view| view.step.what.clone()).unwrap_or_default();
            let previous = run.current().and_then(|index| run.steps.get(index.checked_sub(1)?));
            match previous.map(|step| &step.state) {
                Some(StepState::Ended(Outcome::Warned(reason), _)) if run.held.is_none() => {
                    let reason = reason.split("; ").next().unwrap_or_default();
                    make_banner(format!("{subject}: {reason}   next step is {name}")).urgent()
                }
                // The run pane names the step.
                _ if is_shown && run.held.is_none() => {
                    make_banner(format!("{subject}: waiting for you")).urgent()
                }
                _ => {
                    let description = run.held.clone().unwrap_or(description);
                    make_banner(format!("{subject}: next step is {name}   {description}")).urgent()
                }
            }
        }
        RunState::Failed => {
            let reason = step.map(failure_summary).unwrap_or_default();
            make_banner(format!("{subject}: {reason}")).urgent()
        }
        RunState::Paused => {
            let reason = run.held.as_ref().map(|reason| format!("   {reason}")).unwrap_or_default();
            make_banner(format!("{subject}: paused before {name}{reason}"))
        }
        _ => {
            let activity = describe_activity(&step?.step);
            let is_explained =
                run.single_node().is_some_and(|node| model.known.startups.broken(node).is_some());

            // A held run finishes its current step but does not continue on its own.
            match (history::slow_step_warning(model, run, step?).filter(|_| !is_explained), &run.held) {
                (Some(warning), _) => {
                    let details =
                        if model.focus == Pane::Run { Command::Details } else { Command::Focus(Pane::Run) };
                    let text = format!("{} {subject}: {name} is {warning}", style.glyphs.warn);
                    Banner::new(Tone::Warn, text, key_hints(model, &[(details, "details")]))
                }
                (None, Some(reason)) => {
                    Banner::new(Tone::Warn, format!("{} {subject}: {reason}", style.glyphs.warn), Vec::new())
                }
                (None, None) if is_shown => return None,
                (None, None) => Banner { keys: Vec::new(), ..make_banner(activity) },
            }
        }
    })
}

/// Builds the banner for a running step that cannot finish until the user intervenes.
fn blocked_banner(style: &FrameStyle, model: &Model, run: &RunView, subject: &str) -> Banner {
    let remedies =
        model.live_runs().filter(|remedy| remedy.nodes.iter().any(|node| run.nodes.contains(node)));
    let remedies: Vec<String> = remedies
        .filter_map(|remedy| remedy.resolve.as_ref())
        .map(|remedy| format!("{} for {}", remedy.remedy, remedy.budget))
        .collect();
    if let Some(first) = remedies.first() {
        let more = and_more(remedies.len().saturating_sub(1));
        return Banner::new(
            Tone::Busy,
            format!("{} {subject}: {first}{more}", style.glyphs.running),
            Vec::new(),
        );
    }

    let held = model.stalled_drains.get(&run.op);
    let text = format!(
        "{} {subject}: {}",
        style.glyphs.waiting,
        held.map(BlockedDrain::describe).unwrap_or_default()
    );

    let remedy = match held {
        Some(held) if !held.budgets.is_empty() => (Command::Block, "resolve"),
        _ if model.focus == Pane::Run => (Command::Details, "details"),
        _ => (Command::Focus(Pane::Run), "details"),
    };
    let cause = crate::status::cause::current(model).map(|_| (Command::Cause, "log"));
    Banner::new(Tone::Warn, text, key_hints(model, &std::iter::once(remedy).chain(cause).collect::<Vec<_>>()))
        .urgent()
}

/// Builds the banner for a finished run, which shows whether its nodes are healthy or what is still wrong.
/// Good news expires.
fn finished_banner(style: &FrameStyle, model: &Model, run: &RunView, is_shown: bool) -> Option<Banner> {
    let ended = run.ended.filter(|_| run.state.is_terminal())?;
    let badge = labels::run_state_badge(style, run.state);
    let subject = run.single_node().map_or_else(|| run.operation_name(), ToString::to_string);
    let elapsed = format_timer(ended.since(run.started));
    let ending = summarize_run(model, run);
    if let Some(text) = describe_stop(run) {
        return Some(Banner::new(Tone::Warn, text, Vec::new()));
    }

    let (tone, text) = match run.state {
        RunState::Interrupted => {
            let is_half_done =
                run.current().and_then(|index| run.steps.get(index)).is_some_and(|step| step.attempts > 0);
            let detail = if is_half_done {
                "verify the result of the last step"
            } else {
                "no partial steps; can be resumed"
            };

            (
                badge.tone,
                format!(
                    "{} {subject}: {} interrupted after {elapsed}   {detail}",
                    badge.glyph,
                    run.operation_name()
                ),
            )
        }
        RunState::Done if !ending.problems.is_empty() => (
            Tone::Warn,
            format!("{} {subject}: {}, but {}", style.glyphs.warn, run.kind.rules().done, ending.summary()),
        ),
        _ if ending.problems.is_empty() && model.now.since(ended) > SUCCESS_DURATION => return None,
        _ => {
            let activity = run.operation_name();
            let prefix = if subject == activity { String::new() } else { format!("{subject}: ") };
            let message = format!("{} {prefix}{activity} {} in {elapsed}", badge.glyph, badge.label);
            if is_shown && ending.problems.is_empty() {
                (badge.tone, message)
            } else {
                (badge.tone, format!("{message}   {}", ending.summary()))
            }
        }
    };
    let back = if crate::status::outcome::returns_to_update(model) { "update" } else { "close" };
    Some(Banner::new(tone, text, key_hints(model, &[(Command::Back, back)])))
}

/// The columns available for listing the nodes that a roll is working on. The rest are only counted.
const ROLL_STATUS_WIDTH: usize = 60;

fn roll_banner(style: &FrameStyle, model: &Model, run: &RunView) -> Option<Banner> {
    let roll = run.roll.as_deref()?;
    let badge = labels::run_state_badge(style, run.state);
    let (done, total) = roll.progress(run, None);
    let node_run = run.current().and_then(|index| roll.node_run(index));
    let make_banner =
        |text: String| Banner::new(badge.tone, format!("{} {text}", badge.glyph), run_key_hints(model, run));
    match (run.state, node_run.filter(|node_run| node_run.is_stuck())) {
        (RunState::Failed | RunState::Waiting | RunState::Paused, Some(node_run)) => {
            let reason =
                node_run.child.as_deref().map(crate::panes::run::roll::stuck_reason).unwrap_or_default();
            let banner = make_banner(format!("{}: {reason}", node_run.node));
            Some(if run.state == RunState::Paused { banner } else { banner.urgent() })
        }
        (RunState::Waiting, None) if node_run.is_some() => {
            let reason = run.held.clone().unwrap_or_else(|| roll.paced.clone());
            Some(make_banner(format!("{done} of {total} nodes done   {reason}")).urgent())
        }
        (RunState::Running, _) if roll.brake.is_some() => {
            Some(make_banner(format!("{done} of {total} nodes done   {}", roll.paced)).urgent())
        }
        (RunState::Paused, None) if run.paused_by.is_some() => {
            Some(make_banner(format!("{done} of {total} nodes done   {}", roll.paced)))
        }
        (RunState::Running, _) if node_run.is_some() || roll.running(run).next().is_some() => {
            let activity = crate::panes::run::roll::current_activity(run, roll, model.now, ROLL_STATUS_WIDTH);
            Some(Banner {
                keys: Vec::new(),
                ..make_banner(format!("{done} of {total} nodes done   {activity}"))
            })
        }
        _ => None,
    }
}

/// Extracts the cause from a failure message, such as `the disk is full`. A bare name does not count as a
/// cause.
fn short_cause(message: &str) -> &str {
    match message.split_once(": ") {
        Some((action, cause)) if action.starts_with("could not ") => cause,
        Some((cause, _)) if cause.contains(' ') => cause,
        _ => message,
    }
}

fn failure_summary(view: &StepView) -> String {
    match &view.state {
        StepState::Ended(Outcome::Failed(report), _) => {
            format!("{} ({})", short_cause(&report.message), view.step.kind.label())
        }
        _ => String::new(),
    }
}

/// Returns the key that runs `command`.
pub fn key_label(model: &Model, command: Command) -> Option<String> {
    keymap::bindings(model.setup.preset)
        .find(|binding| binding.command == command)
        .and_then(|binding| binding.keys.first())
        .map(ToString::to_string)
}

fn key_hints(model: &Model, commands: &[(Command, &str)]) -> Vec<String> {
    commands
        .iter()
        .filter_map(|(command, label)| Some(format!("{} {label}", key_label(model, *command)?)))
        .collect()
}

/// Returns hints for the commands that apply to `run` now, such as `T retry`, except for pausing and
/// aborting.
fn run_key_hints(model: &Model, run: &RunView) -> Vec<String> {
    if model.open != Some(run.op) {
        return key_hints(model, &[(Command::NextRun, "open")]);
    }

    let is_blocked =
        run.contact.is_some() && run.state != RunState::Paused && !model.blocking_pdbs.is_empty();
    let resolve = key_hints(model, &[(Command::Block, "resolve")]).into_iter().filter(|_| is_blocked);
    let others = keymap::bindings(model.setup.preset)
        .filter(|binding| binding.command.is_run_command() && !binding.label.is_empty())
        .filter(|binding| {
            keymap::rejection_reason(model, binding.command).is_none()
                && !matches!(binding.command, Command::Pause | Command::Abort)
        })
        .filter_map(|binding| Some(format!("{} {}", binding.keys.first()?, binding.label)));
    resolve.chain(others).collect()
}
