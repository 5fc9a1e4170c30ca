//! Draws up to two banner lines across the screen.
//!
//! The first shows the cluster's most serious problem and the second the state of the open run. Each starts with its
//! subject and has key hints on the right. A run that needs the user gets a style that nothing else uses, so that it
//! stands out most.

use super::look::FrameStyle;
use super::text::{columns, cut, width};
use super::theme::Tone;
use super::words;
use crate::console::alarm::{TopProblem, alarm};
use crate::console::ending::ending;
use crate::console::held::Held;
use crate::console::keymap::{self, Command};
use crate::console::layout::CALLS;
use crate::console::model::{Model, Pane};
use crate::console::past;
use crate::domain::plan::StepKind;
use crate::domain::rolling_update::RollPace;
use crate::domain::run::{Outcome, RunState, RunView, StepState, StepView};
use crate::domain::time::clock;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

struct AttentionLine {
    urgent: bool,
    tone: Tone,
    text: String,
    /// Key hints such as `N run` and `X abort`. The first is always shown, the others if they fit.
    keys: Vec<String>,
}

impl AttentionLine {
    fn new(tone: Tone, text: impl Into<String>, keys: Vec<String>) -> Self {
        Self { urgent: false, tone, text: text.into(), keys }
    }

    fn urgent(self) -> Self {
        Self { urgent: true, ..self }
    }
}

/// Returns the number of rows that the banners need.
pub fn count(look: &FrameStyle, model: &Model) -> u16 {
    columns(calls(look, model).len()).min(CALLS)
}

/// Returns `true` if a banner shows the rolling update, so that the header can omit it.
pub fn is_rolling_update_told(look: &FrameStyle, model: &Model) -> bool {
    unfinished(look, model).is_none() && subject(model).is_none() && announcement(look, model).is_some()
}

fn calls(look: &FrameStyle, model: &Model) -> Vec<AttentionLine> {
    let wrong = alarm(model).map(|TopProblem { is_grave, text, key }| {
        let (tone, glyph) =
            if is_grave { (Tone::Bad, look.glyphs.bad) } else { (Tone::Warn, look.glyphs.warn) };
        AttentionLine::new(tone, format!("{glyph} {text}"), key.into_iter().collect())
    });
    let run = unfinished(look, model)
        .or_else(|| subject(model).map(|run| of_run(look, model, run)))
        .or_else(|| announcement(look, model))
        .or_else(|| past(model).map(|run| ended(look, model, run)));
    wrong.into_iter().chain(run).collect()
}

/// Draws one banner per row of `area`.
pub fn draw(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    for (row, call) in crate::console::layout::rows(area).zip(calls(look, model)) {
        let wide = usize::from(row.width);
        let mut keys = String::new();
        for key in &call.keys {
            if !keys.is_empty() && width(&keys) + width(key) + 2 > wide / 2 {
                break;
            }
            keys.push_str(&format!("  {key}"));
        }
        let room = wide.saturating_sub(width(&keys) + 3);
        let text = cut(&call.text, room, look.glyphs.ellipsis).into_owned();
        let tone = if call.urgent { Tone::Call } else { call.tone };
        look.put(buf, row, look.line(tone, format!(" {text}")));
        look.put_right(buf, row, Line::from(vec![look.say(Tone::Accent, keys), Span::raw(" ")]));
        if call.urgent {
            buf.set_style(row, look.theme.of(Tone::Call));
        }
    }
}

fn is_urgent(model: &Model, run: &RunView) -> bool {
    matches!(run.state, RunState::Waiting | RunState::Failed) || model.held.contains_key(&run.op)
}

/// Returns the active run to show, preferring one that needs the user.
fn subject(model: &Model) -> Option<&RunView> {
    let urgent = |run: &&RunView| is_urgent(model, run);
    let open = model.open_run().filter(|run| !run.state.is_over());
    open.filter(urgent).or_else(|| model.live_runs().find(urgent)).or(open)
}

/// Returns the finished run that has not been dismissed: the open one, or else the one last closed.
fn past(model: &Model) -> Option<&RunView> {
    let closed = || model.run(model.closed?);
    model.open_run().or_else(closed).filter(|run| run.state.is_over())
}

/// Builds the banner for unfinished runs until it is viewed or dismissed. A run that needs the user takes precedence.
fn unfinished(look: &FrameStyle, model: &Model) -> Option<AttentionLine> {
    let mut open = model.known.unfinished.iter().filter(|earlier_run| !earlier_run.is_put_back());
    let first = open.next().filter(|_| model.is_calling)?;
    if subject(model).is_some_and(|run| is_urgent(model, run)) {
        return None;
    }
    let more = match open.count() {
        0 => String::new(),
        more => format!(" (and {more} more)"),
    };
    let text = format!("{} {}{more}", look.glyphs.warn, first.line(&model.setup.policy.context));
    Some(
        AttentionLine::new(
            Tone::Warn,
            text,
            keys(model, &[(Command::Focus(Pane::Run), "resume"), (Command::Back, "hide")]),
        )
        .urgent(),
    )
}

/// Builds the banner for a rolling update that was detected, is stuck or has ended, until it is viewed or dismissed.
fn announcement(look: &FrameStyle, model: &Model) -> Option<AttentionLine> {
    let words = model.watch.announced(model.now).filter(|_| model.focus != Pane::RollingUpdate)?;
    let open = (Command::Focus(Pane::RollingUpdate), "open");
    let roll = &model.watch.rolling_update;
    if let RollPace::Stuck(stall) = roll.pace(model.now) {
        let text = format!("{} Roll stuck: {}", look.glyphs.warn, stall.why);
        let resolve = stall.budget.is_some().then_some((Command::Block, "ways out"));
        let all: Vec<_> = resolve.into_iter().chain([open, (Command::Back, "hide")]).collect();
        return Some(AttentionLine::new(Tone::Warn, text, keys(model, &all)));
    }
    Some(AttentionLine::new(Tone::Busy, words, keys(model, &[open, (Command::Back, "hide")])))
}

fn of_run(look: &FrameStyle, model: &Model, run: &RunView) -> AttentionLine {
    let step = run.current().and_then(|at| run.steps.get(at));
    let node = step.and_then(|view| view.step.node.as_ref()).or_else(|| run.only_node());
    let who = node.map_or_else(|| run.doing(), ToString::to_string);
    let name = step.map_or("the end", |view| view.step.kind.label());
    let shown = words::run(look, run.state);
    let say =
        |text: String| AttentionLine::new(shown.tone, format!("{} {text}", shown.glyph), ways_on(model, run));
    if run.state == RunState::Running && model.held.contains_key(&run.op) {
        return held(look, model, run, &who);
    }
    if let Some(call) = of_roll(look, model, run) {
        return call;
    }
    match run.state {
        RunState::Waiting => {
            let what = step.map(|view| view.step.what.clone()).unwrap_or_default();
            let before = run.current().and_then(|at| run.steps.get(at.checked_sub(1)?));
            match before.map(|step| &step.state) {
                Some(StepState::Ended(Outcome::Warned(why), _)) if run.held.is_none() => {
                    let why = why.split("; ").next().unwrap_or_default();
                    say(format!("{who}: {why}   next step is {name}")).urgent()
                }
                _ => {
                    let what = run.held.clone().unwrap_or(what);
                    say(format!("{who}: next step is {name}   {what}")).urgent()
                }
            }
        }
        RunState::Failed => {
            let why = step.map(failure).unwrap_or_default();
            say(format!("{who}: {why}")).urgent()
        }
        RunState::Paused => {
            let why = run.held.as_ref().map(|why| format!("   {why}")).unwrap_or_default();
            say(format!("{who}: paused before {name}{why}"))
        }
        _ => {
            let progress = step.and_then(|view| view.progress.as_ref());
            let text = progress.map(|progress| progress.text.clone()).filter(|text| !text.is_empty());
            let what = || step.map(|view| view.step.what.clone());
            let rest = run.held.clone().or(text).or_else(what).unwrap_or_default();
            let late = step.and_then(|view| past::lateness(model, view));
            let mut call = match &late {
                Some(late) => say(format!("{who}: {name} {late}   {rest}")),
                None => say(format!("{who}: {name}   {rest}")),
            };
            // A held run finishes its current step but does not continue on its own.
            call.tone = if run.held.is_some() || late.is_some() { Tone::Warn } else { shown.tone };
            call.keys = vec![deadline(model, step)];
            if late.is_some() {
                call.keys = keys(model, &[(Command::Details, "help")]);
            }
            call
        }
    }
}

/// Builds the banner for a running step that cannot finish until the user intervenes.
fn held(look: &FrameStyle, model: &Model, run: &RunView, who: &str) -> AttentionLine {
    let ways = model.live_runs().filter(|way| way.nodes.iter().any(|node| run.nodes.contains(node)));
    let ways: Vec<String> = ways
        .filter_map(|way| way.resolve.as_ref())
        .map(|way| format!("{} for {}", way.remedy, way.budget))
        .collect();
    if let Some(first) = ways.first() {
        let more = if ways.len() > 1 { format!(" and {} more", ways.len() - 1) } else { String::new() };
        return AttentionLine::new(
            Tone::Busy,
            format!("{} {who}: {first}{more}", look.glyphs.running),
            Vec::new(),
        );
    }
    let held = model.held.get(&run.op);
    let text = format!("{} {who}: {}", look.glyphs.waiting, held.map(Held::words).unwrap_or_default());
    let way = match held {
        Some(held) if !held.budgets.is_empty() => (Command::Block, "ways out"),
        _ => (Command::Details, "why"),
    };
    let mut keys = keys(model, &[way]);
    keys.push(deadline(model, run.current().and_then(|at| run.steps.get(at))));
    AttentionLine::new(Tone::Warn, text, keys).urgent()
}

/// Builds the banner for a finished run, which shows whether its nodes are healthy or what is still wrong.
fn ended(look: &FrameStyle, model: &Model, run: &RunView) -> AttentionLine {
    let shown = words::run(look, run.state);
    let who = run.only_node().map_or_else(|| run.doing(), ToString::to_string);
    let span = clock(run.ended.unwrap_or(model.now).since(run.started));
    let ending = ending(model, run);
    let (tone, text) = match run.state {
        RunState::Interrupted => {
            let is_half_done =
                run.current().and_then(|at| run.steps.get(at)).is_some_and(|step| step.attempts > 0);
            let rest = if is_half_done {
                "check what its last step did"
            } else {
                "no step is half done: it can be resumed"
            };
            (shown.tone, format!("{} {who}: {} interrupted after {span}   {rest}", shown.glyph, run.doing()))
        }
        RunState::Done if !ending.ills.is_empty() => (
            Tone::Warn,
            format!("{} {who}: {}, but {}", look.glyphs.warn, run.kind.rules().done, ending.line()),
        ),
        _ => {
            let doing = run.doing();
            let of = if who == doing { String::new() } else { format!("{who}: ") };
            let words = format!("{} {of}{doing} {} in {span}", shown.glyph, shown.word);
            (shown.tone, format!("{words}   {}", ending.line()))
        }
    };
    AttentionLine::new(tone, text, keys(model, &[(Command::Back, "close")]))
}

/// The columns available for listing the nodes that a roll is working on. The rest are only counted.
const ROLL: usize = 60;

fn of_roll(look: &FrameStyle, model: &Model, run: &RunView) -> Option<AttentionLine> {
    let roll = run.roll.as_deref()?;
    let shown = words::run(look, run.state);
    let (done, all) = roll.done(run, None);
    let turn = run.current().and_then(|at| roll.turn(at));
    let say =
        |text: String| AttentionLine::new(shown.tone, format!("{} {text}", shown.glyph), ways_on(model, run));
    match (run.state, turn.filter(|turn| turn.is_stuck())) {
        (RunState::Failed | RunState::Waiting | RunState::Paused, Some(turn)) => {
            let why = turn.child.as_deref().map(super::roll::trouble).unwrap_or_default();
            let call = say(format!("{}: {why}", turn.node));
            Some(if run.state == RunState::Paused { call } else { call.urgent() })
        }
        (RunState::Waiting, None) if turn.is_some() => {
            let why = run.held.clone().unwrap_or_else(|| roll.paced.clone());
            Some(say(format!("{done} of {all} nodes done   {why}")).urgent())
        }
        (RunState::Running, _) if turn.is_some() || roll.under_way(run).next().is_some() => {
            let now = super::roll::now(look, run, roll, model.now, ROLL);
            Some(AttentionLine { keys: Vec::new(), ..say(format!("{done} of {all} nodes done   {now}")) })
        }
        _ => None,
    }
}

/// Extracts the cause from a failure message, such as `the disk is full`. A bare name does not count as a cause.
fn short(message: &str) -> &str {
    match message.split_once(": ") {
        Some((tried, cause)) if tried.starts_with("could not ") => cause,
        Some((cause, _)) if cause.contains(' ') => cause,
        _ => message,
    }
}

fn failure(view: &StepView) -> String {
    match &view.state {
        StepState::Ended(Outcome::Failed(report), _) => {
            format!("{} ({})", short(&report.message), view.step.kind.label())
        }
        _ => String::new(),
    }
}

/// Returns the time until a running step times out, or an empty string if it has no deadline.
pub fn deadline(model: &Model, step: Option<&StepView>) -> String {
    let Some(view) = step else { return String::new() };
    let limit = match (&view.state, view.progress.as_ref().and_then(|progress| progress.deadline)) {
        (StepState::Running(_), Some(limit)) => limit,
        (StepState::Running(since), None) if !view.step.timeout.is_zero() => since.plus(view.step.timeout),
        _ => return String::new(),
    };
    let usually = past::usually(model, view).map(|usual| format!("{usual}, ")).unwrap_or_default();
    let left = clock(limit.since(model.now));
    let rests = view.step.kind == StepKind::Settle && view.progress.is_some();
    if rests { format!("looks again in {left}") } else { format!("{usually}limit in {left}") }
}

/// Returns the hint for the key that extends the timeout, or an empty string if it cannot be extended.
pub fn more_time(model: &Model) -> String {
    let may = crate::console::phase::extensible(model).and_then(|_| key(model, Command::Extend));
    may.map_or_else(String::new, |key| format!(", {key} gives 5 min more"))
}

fn key(model: &Model, command: Command) -> Option<String> {
    keymap::bindings(model.setup.preset)
        .find(|binding| binding.command == command)
        .and_then(|binding| binding.keys.first())
        .map(ToString::to_string)
}

fn keys(model: &Model, wanted: &[(Command, &str)]) -> Vec<String> {
    wanted.iter().filter_map(|(command, word)| Some(format!("{} {word}", key(model, *command)?))).collect()
}

/// Returns hints for the commands that apply to `run` now, such as `T retry` and `X abort`.
fn ways_on(model: &Model, run: &RunView) -> Vec<String> {
    if model.open != Some(run.op) {
        return keys(model, &[(Command::NextRun, "open")]);
    }
    keymap::bindings(model.setup.preset)
        .filter(|binding| binding.command.is_for_run() && !binding.word.is_empty())
        .filter(|binding| {
            keymap::obstacle(model, binding.command).is_none() && binding.command != Command::Pause
        })
        .filter_map(|binding| Some(format!("{} {}", binding.keys.first()?, binding.word)))
        .collect()
}
