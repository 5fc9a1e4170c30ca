//! The confirmation dialog for a run command. It shows what the step does, how to undo it and what it does
//! not check.

use super::StepDialog;
use crate::dialogs::confirm::content::control_plane_down_fact;
use crate::dialogs::etcd_facts;
use crate::dialogs::prompt::Prompt;
use crate::input::keymap::Command;
use crate::model::Model;
use crate::widgets::fact::labeled_list;
use crate::widgets::fact::{COMMAND, Fact, FactTone, TARGET, VERDICT};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::kinds::Kind;
use pitstop_domain::run::progress::prompt::ActionPrompt;
use pitstop_domain::run::undo::plan_undo;
use pitstop_domain::{Gate, Outcome, RunView, StepKind, StepState, StepView};

const MAX_FORECAST_ITEMS: usize = 6;
const ACTION: &str = "action";
const UNDO: &str = "undo";

/// Builds the dialog that confirms `command` for the run's current step.
pub fn build(model: &Model, run: &RunView, command: Command) -> StepDialog {
    let starts_step = matches!(command, Command::Confirm | Command::Retry);
    let is_irreversible = starts_step && ActionPrompt::new(run).is_some_and(|prompt| prompt.is_irreversible);
    let Wording { title, verb, mut facts } = match command {
        Command::Automatic => Wording::automatic(run),
        Command::Skip => Wording::skip(run),
        Command::Last => Wording::postpone(run),
        Command::Abort => Wording::abort(model, run),
        _ => Wording::start(model, run, command, is_irreversible),
    };

    let obstacle = if starts_step { find_obstacle(model, run) } else { None };
    if let Some(obstacle) = &obstacle {
        // What has passed earlier no longer counts.
        facts.retain(|fact| fact.tone != FactTone::Good && fact.label != VERDICT);
        facts.insert(0, Fact::with_tone(FactTone::Bad, VERDICT, format!("Not safe now: {obstacle}")));
    }

    StepDialog {
        is_withdrawn: obstacle.is_some(),
        op: run.op,
        step: run.current(),
        command,
        title,
        verb: verb.to_owned(),
        is_irreversible,
        facts,
        notice: None,
        prompt: Prompt::new(model.now),
        scroll: 0,
    }
}

/// The text of the dialog for one command.
struct Wording {
    title: String,
    /// The label of the confirming key.
    verb: &'static str,
    facts: Vec<Fact>,
}

impl Wording {
    fn automatic(run: &RunView) -> Self {
        let title = "Run the remaining steps automatically?".to_owned();
        Self { title, verb: "run", facts: automatic_facts(run, step_name(run)) }
    }

    fn skip(run: &RunView) -> Self {
        let view = current_step(run);
        let (target, _) = run.decision_target();
        // In a roll, a skip always concerns the whole node.
        let skips_node = run.id != target.id || view.is_some_and(|view| view.step.kind == StepKind::NodeRun);
        let title = if skips_node {
            format!("Skip {}?", node_label(view))
        } else {
            format!("Skip \"{}\"?", action_name(run))
        };
        Self { title, verb: "skip", facts: skip_facts(view) }
    }

    fn postpone(run: &RunView) -> Self {
        let view = current_step(run);
        let title = format!("Move {} to the end of the roll?", node_label(view));
        Self { title, verb: "move", facts: step_facts(view) }
    }

    fn abort(model: &Model, run: &RunView) -> Self {
        let title = match run.single_node() {
            Some(node) => format!("Abort the {} of {node}?", run.operation_name()),
            None => format!("Abort the {}?", run.operation_name()),
        };
        Self { title, verb: "abort", facts: abort_facts(model, run, step_name(run)) }
    }

    fn start(model: &Model, run: &RunView, command: Command, is_irreversible: bool) -> Self {
        let (target, index) = run.decision_target();
        let facts = match index {
            Some(index) => action_facts(model, run, target, index, is_irreversible),
            None => Vec::new(),
        };
        // The retry of an irreversible step is confirmed like its first attempt.
        if command == Command::Retry && !is_irreversible {
            return Self { title: format!("Retry \"{}\"?", action_name(run)), verb: "retry", facts };
        }

        let Some(prompt) = ActionPrompt::new(run) else {
            return Self { title: "Continue?".to_owned(), verb: "continue", facts: Vec::new() };
        };

        let title = if index.is_some_and(|index| moves_leader(model, target, index)) {
            format!("{} and move the etcd leader?", prompt.action)
        } else {
            prompt.question()
        };
        Self { title, verb: prompt.verb, facts }
    }
}

fn current_step(run: &RunView) -> Option<&StepView> {
    run.steps.get(run.current()?)
}

fn step_name(run: &RunView) -> &'static str {
    current_step(run).map_or("the next step", |view| view.step.kind.label())
}

fn action_name(run: &RunView) -> String {
    match ActionPrompt::new(run) {
        Some(prompt) => prompt.action,
        None => step_name(run).to_owned(),
    }
}

/// Returns why the final check would hold the step, as far as the watches show it.
fn find_obstacle(model: &Model, run: &RunView) -> Option<String> {
    let (target, index) = run.decision_target();
    let view = target.steps.get(index?)?;
    let cluster = &model.known.cluster;
    let disrupts = match view.step.kind {
        // If the request may have left, a retry only finds out what has become of it.
        StepKind::Reboot | StepKind::Patch | StepKind::Command | StepKind::RemoveMember => !view.request_sent,
        StepKind::Kubeadm => view.attempts == 0,
        StepKind::NodeRun => {
            view.attempts == 0
                && view.step.node.as_ref().is_some_and(|node| cluster.hosts_control_plane_or_etcd(node))
        }
        _ => false,
    };

    let node = view.step.node.as_ref().filter(|_| disrupts && !view.is_undo)?;
    if let Some(obstacle) =
        crate::status::alarm::with_observations(model, |seen| seen.obstacle_to_disrupting(node))
    {
        return Some(obstacle);
    }

    let needs_cordon = !matches!(view.step.kind, StepKind::RemoveMember | StepKind::NodeRun);
    if needs_cordon && cluster.nodes.get(node).is_some_and(|row| !row.cordoned) {
        return Some(format!("{node} is no longer cordoned"));
    }
    None
}

/// Returns whether confirming step `index` also moves etcd's leadership away from its node.
fn moves_leader(model: &Model, run: &RunView, index: usize) -> bool {
    let node = run.steps.get(index).and_then(|view| view.step.node.as_ref());
    model.setup.confirms_actions
        && run.unprompted_after(index).find(|kind| *kind != StepKind::WaitForPods)
            == Some(StepKind::MoveLeader)
        && node.is_some_and(|node| etcd_facts::is_leader(model, node))
}

/// Describes step `index` of `target`, which is `run` or one of its node runs: why it needs attention, what
/// it does and what follows without another prompt.
fn action_facts(
    model: &Model,
    run: &RunView,
    target: &RunView,
    index: usize,
    is_irreversible: bool,
) -> Vec<Fact> {
    let Some(view) = target.steps.get(index) else { return Vec::new() };
    let mut facts = Vec::new();
    if is_irreversible {
        facts.push(Fact::with_tone(FactTone::Bad, VERDICT, "This cannot be undone."));
    }

    let mut warnings: Vec<String> = target.held.iter().chain(&run.held).take(1).cloned().collect();
    if warnings.is_empty() {
        warnings
            .extend(target.recent_warnings(index).map(|(kind, text)| format!("{}: {text}", kind.label())));
    }
    if let Some(gate) = view.withheld_for() {
        // The hold says the same, but as a warning that a small screen would cut short.
        warnings.clear();
        facts.extend(withheld_facts(gate));
    }
    warnings.extend((!run.window.is_open()).then(|| run.window.describe()));

    if view.request_sent && view.step.kind == StepKind::Reboot {
        warnings
            .push("A reboot was already requested; it is not repeated if the boot ID has changed".to_owned());
    }
    facts.extend(impact_facts(model, target, view, is_irreversible));

    // The forecast is usually also the warning.
    if matches!(view.step.kind, StepKind::Cordon | StepKind::Drain) {
        let shown = target.recent_warnings(index).find(|(kind, _)| *kind == StepKind::Predict);
        warnings.retain(|warning| shown.is_none_or(|(_, text)| !warning.ends_with(text)));
    }
    facts.extend(warnings.into_iter().map(|text| Fact::with_tone(FactTone::Attention, "warning", text)));

    let risks = if is_irreversible { target.known_risks(index) } else { Vec::new() };
    let tone = if risks.is_empty() { FactTone::Good } else { FactTone::Plain };
    facts.extend(risks.into_iter().map(|risk| Fact::with_tone(FactTone::Attention, VERDICT, risk)));

    let previous = target.steps[..index].iter().rfind(|view| view.attempts > 0);
    if let Some(StepView { step, state: StepState::Ended(Outcome::Done(text), _), .. }) = previous
        && matches!(step.kind, StepKind::Preflight | StepKind::Recheck | StepKind::Verify)
    {
        facts.push(Fact::with_tone(tone, "checks", text.as_str()));
    }

    for mut fact in step_facts(Some(view)).into_iter().filter(|fact| !is_irreversible || fact.label != UNDO) {
        if fact.label == ACTION && is_stated_by_question(view.step.kind) {
            fact.tone = FactTone::Dim;
        }
        facts.push(fact);
    }
    if model.setup.confirms_actions && view.step.kind != StepKind::NodeRun {
        facts.extend(following_facts(target, index));
    }
    facts
}

/// Says why a roll withholds a node, and how to continue.
fn withheld_facts(gate: &Gate) -> Vec<Fact> {
    let mut facts = vec![
        Fact::with_tone(FactTone::Bad, VERDICT, format!("Withheld: {}", gate.evidence)),
        Fact::with_tone(
            FactTone::Attention,
            "note",
            "starts only once this passes; Esc and :accept override it",
        ),
    ];
    let hint = gate.offenders.iter().find_map(|offender| offender.hint.clone());
    facts.extend(hint.map(|hint| Fact::plain("advice", hint)));
    facts
}

/// Other steps have a command or a version in their description, which the user must see.
fn is_stated_by_question(kind: StepKind) -> bool {
    matches!(
        kind,
        StepKind::Backup
            | StepKind::Cordon
            | StepKind::Drain
            | StepKind::Reboot
            | StepKind::Uncordon
            | StepKind::Unlock
    )
}

/// Names the changes that follow step `index` without another prompt. The details list every step, with its
/// timeout.
fn following_facts(run: &RunView, index: usize) -> Vec<Fact> {
    // The question states whether the leader moves.
    let changes: Vec<&str> = run
        .unprompted_after(index)
        .filter(|kind| *kind != StepKind::MoveLeader)
        .filter_map(change_name)
        .collect();
    let mut facts = Vec::new();
    if !changes.is_empty() {
        facts.push(Fact::plain("then", changes.join(", ")));
    }

    let with_timeout = |kind: StepKind| {
        let view = run.steps[index + 1..].iter().find(|view| view.step.kind == kind);
        match view.map(|view| view.step.timeout).filter(|timeout| !timeout.is_zero()) {
            Some(timeout) => format!("{} (up to {})", kind.label(), format_duration(timeout)),
            None => kind.label().to_owned(),
        }
    };
    let steps: Vec<String> = run.unprompted_after(index).map(with_timeout).collect();
    if !steps.is_empty() {
        facts.push(Fact::with_tone(FactTone::Dim, "next steps", steps.join(", ")));
    }
    facts
}

/// Names a step that changes more than pitstop's own lock.
fn change_name(kind: StepKind) -> Option<&'static str> {
    match kind {
        StepKind::Lock | StepKind::Unlock => None,
        StepKind::NodeRun => Some("maintain each node"),
        kind => kind.is_mutating().then(|| kind.label()),
    }
}

/// Describes what the step means for etcd and for the node's pods.
fn impact_facts(model: &Model, run: &RunView, view: &StepView, is_irreversible: bool) -> Vec<Fact> {
    let node = view.step.node.as_ref();
    let mut facts: Vec<Fact> =
        node.and_then(|node| control_plane_down_fact(model, node)).into_iter().collect();
    match (view.step.kind, node) {
        _ if view.is_undo => {}
        (StepKind::Backup, _) => {
            facts.push(etcd_facts::snapshot_source(model, node));
            facts.extend((run.kind == Kind::Defrag).then(|| etcd_facts::compaction(model)));
        }
        (StepKind::Defragment, Some(_)) => facts.extend(etcd_facts::defragmentation(model, node)),
        // The prompt of the drain follows, and has the rest.
        (StepKind::Cordon, _) => {
            facts.extend(forecast_facts(run).into_iter().filter(|fact| fact.tone != FactTone::Plain));
        }
        (StepKind::Drain, _) => facts.extend(forecast_facts(run)),
        (StepKind::NodeRun, Some(node)) => {
            let budgets = run.blocks.get(node).into_iter().flatten().map(|block| &block.budget);
            let warn = |budget| {
                Fact::with_tone(FactTone::Attention, "forecast", format!("PDB {budget} will block its drain"))
            };
            facts.extend(budgets.map(warn));
            if is_irreversible {
                facts.extend(etcd_facts::without_node(model, node, false));
            }
        }
        (StepKind::RemoveMember, Some(node)) => facts.extend(etcd_facts::without_node(model, node, true)),
        (StepKind::Uncordon, Some(node)) if found_cordoned(run) => {
            let text = format!("{node} stays cordoned, because this run did not cordon it");
            facts.push(Fact::with_tone(FactTone::Attention, VERDICT, text));
        }
        (StepKind::DeleteNode, _) => {}
        (_, Some(node)) if is_irreversible => facts.extend(etcd_facts::without_node(model, node, false)),
        _ => {}
    }
    facts
}

fn found_cordoned(run: &RunView) -> bool {
    let is_skipped = |view: &StepView| matches!(view.state, StepState::Ended(Outcome::Skipped(_), _));
    run.steps.iter().any(|view| view.step.kind == StepKind::Cordon && is_skipped(view))
}

fn node_label(view: Option<&StepView>) -> String {
    view.and_then(|view| view.step.node.clone()).map_or_else(|| "the node".to_owned(), |node| node.0.into())
}

/// Returns the result of the run's forecast step: the totals and any blockers.
fn forecast_facts(run: &RunView) -> Vec<Fact> {
    let Some(predict) = run.steps.iter().find(|view| view.step.kind == StepKind::Predict) else {
        return Vec::new();
    };

    let (tone, text) = match &predict.state {
        StepState::Ended(Outcome::Done(text), _) => return vec![Fact::plain("drain", text)],
        StepState::Ended(Outcome::Warned(text), _) => (FactTone::Attention, text.clone()),
        StepState::Ended(Outcome::Failed(failure), _) => (FactTone::Bad, failure.to_line()),
        _ => (FactTone::Attention, "unavailable; the drain may not finish".to_owned()),
    };

    // A warning repeats its findings for each pod, which is a detail here.
    let mut facts = if predict.state.is_done() && !predict.gates.is_empty() {
        let mut facts =
            labeled_list(tone, "forecast", predict.gates.iter().map(|gate| gate.evidence.clone()));
        facts.push(Fact::with_tone(FactTone::Dim, "", text));
        facts
    } else {
        vec![Fact::with_tone(tone, "forecast", text)]
    };

    let items = predict.progress.as_ref().map_or(&[][..], |progress| &progress.items);
    facts.extend(
        items.iter().take(MAX_FORECAST_ITEMS).map(|item| Fact::with_tone(FactTone::Dim, "", item.clone())),
    );

    if items.len() > MAX_FORECAST_ITEMS {
        facts.push(Fact::with_tone(
            FactTone::Dim,
            "",
            format!("and {} more", items.len() - MAX_FORECAST_ITEMS),
        ));
    }
    facts
}

fn step_facts(view: Option<&StepView>) -> Vec<Fact> {
    let Some(view) = view else { return Vec::new() };
    let step = &view.step;
    let mut facts = vec![Fact::plain(ACTION, &*step.what)];
    if let StepState::Ended(Outcome::Failed(failure), _) = &view.state {
        facts.push(Fact::with_tone(FactTone::Bad, "failed", failure.to_line()));
    }
    facts.push(Fact::with_tone(FactTone::Dim, COMMAND, &*step.command));
    facts.extend(step.undo.as_deref().map(|undo| Fact::with_tone(FactTone::Dim, UNDO, undo)));

    if !step.timeout.is_zero() {
        facts.push(Fact::with_tone(
            FactTone::Dim,
            "timeout",
            format!("{} for this step", format_duration(step.timeout)),
        ));
    }
    facts.extend(labeled_list(FactTone::Dim, "not checked", step.unchecked.clone()));
    facts
}

fn skip_facts(view: Option<&StepView>) -> Vec<Fact> {
    let mut facts = step_facts(view);
    facts.insert(
        0,
        Fact::with_tone(FactTone::Attention, "skip", "Skip this step and continue with the next one"),
    );
    facts
}

fn automatic_facts(run: &RunView, name: &str) -> Vec<Fact> {
    let is_undoing = run.steps.iter().any(|view| view.is_undo);
    let mut changing = Vec::new();
    let mut unchecked = Vec::new();
    for StepView { step, state, is_undo, .. } in &run.steps {
        // Once an abort has begun, only its own steps will run.
        if matches!(state, StepState::Ended(..)) || step.not_applicable.is_some() || *is_undo != is_undoing {
            continue;
        }
        changing.extend(change_name(step.kind));
        for text in &step.unchecked {
            unchecked.push(format!("{}: {text}", step.kind.label()));
        }
    }
    changing.dedup();

    let mut facts = vec![
        Fact::plain("starts with", name),
        Fact::with_tone(
            FactTone::Attention,
            "changes",
            if changing.is_empty() { "none".to_owned() } else { changing.join(", ") },
        ),
    ];

    facts.extend(run.single_node().map(|node| Fact::plain(TARGET, node.as_str())));
    if is_undoing {
        facts.push(Fact::plain("stops", "never; a failed undo step does not stop the others"));
        facts.push(Fact::plain("keys", "P pause after this step"));
    } else {
        facts.push(Fact::plain("stops", "at the first failed step or check"));
        facts.push(Fact::plain("keys", "P pause after this step, X abort"));
    }

    facts.extend(labeled_list(FactTone::Dim, "not checked", unchecked));
    facts
}

fn abort_facts(model: &Model, run: &RunView, name: &str) -> Vec<Fact> {
    let plan = plan_undo(run);
    let mut facts = vec![Fact::plain("stops", format!("at {name}"))];
    for (index, step) in plan.steps.iter().enumerate() {
        let label = if index == 0 { "undo plan" } else { "" };
        facts.push(Fact::plain(label, format!("{}. {}", index + 1, step.what)));
        facts.push(Fact::with_tone(FactTone::Dim, "", &*step.command));
    }

    if plan.steps.is_empty() {
        facts.push(Fact::plain("undo plan", "nothing to undo"));
    } else if !model.setup.confirms_actions {
        facts.push(Fact::plain("keys", "N runs the next step, A all of them, K skips one"));
    }
    facts.extend(labeled_list(FactTone::Attention, "not undone", plan.remaining));
    facts
}
