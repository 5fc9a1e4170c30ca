//! Opens confirmation dialogs for cordon, uncordon, drain, reboot and snapshot, and starts the confirmed runs.

use super::{flash, lists};
use crate::console::dialog::confirm::{build, differences, foreign_lock, request, targets, world};
use crate::console::dialog::{Confirm, Dialog, Earlier, Message, earlier};
use crate::console::model::Model;
use crate::console::msg::{Effect, UnfinishedRun};
use crate::domain::guard::{Permit, Request, grant, grant_for, grant_listed};
use crate::domain::ids::{NodeName, OpId, RunId};
use crate::domain::kinds::{Kind, OnNodes};
use crate::domain::lock::LockChoice;
use crate::domain::log::{Level, LogLine, Origin};
use crate::domain::report::Report;
use crate::domain::roll::RollAction;
use crate::domain::upgrade::Upgrade;
use crate::domain::version::Version;

/// Opens the confirmation dialog for `kind` on the given node or the current selection, or shows why it is not
/// possible.
pub(super) fn ask(model: &mut Model, kind: Kind, on: Option<NodeName>) {
    let asked = if kind.rules().nodes == OnNodes::None {
        Ok((kind, Vec::new(), None))
    } else {
        on_nodes(kind, on.map_or_else(|| lists::targets(model), |node| vec![node]))
    };
    let (kind, nodes, action) = match asked {
        Ok(asked) => asked,
        Err(words) => {
            flash(model, Level::Warn, words);
            return;
        }
    };
    let drain = model.setup.drain.clone();
    let mut request = request(model, kind, nodes, drain);
    if let (Some(roll), Some(action)) = (&mut request.roll, action) {
        roll.action = action;
    }
    match build(model, request) {
        Ok(confirm) if kind == Kind::Uncordon && !confirm.targets.iter().any(|target| target.cordoned) => {
            let nodes: Vec<&str> = confirm.targets.iter().map(|target| target.node.as_str()).collect();
            let is = if nodes.len() == 1 { "is" } else { "are" };
            flash(model, Level::Info, format!("{} {is} schedulable already", nodes.join(", ")));
        }
        Ok(confirm) => model.dialogs.push(Dialog::Confirm(Box::new(confirm))),
        Err(report) => deny(model, &report),
    }
}

/// Opens the confirmation dialog for a rolling upgrade of all nodes.
pub(super) fn ask_upgrade(model: &mut Model, to: Version) {
    let nodes: Vec<NodeName> = model.known.cluster.nodes.keys().cloned().collect();
    let mut request = request(model, Kind::Roll, nodes, model.setup.drain.clone());
    if let Some(roll) = &mut request.roll {
        roll.action = RollAction::Upgrade(Upgrade { to, reboots: false });
    }
    match build(model, request) {
        Ok(confirm) => model.dialogs.push(Dialog::Confirm(Box::new(confirm))),
        Err(report) => deny(model, &report),
    }
}

/// Chooses the kind of run for the selected nodes. Draining or rebooting several nodes becomes a roll.
fn on_nodes(kind: Kind, nodes: Vec<NodeName>) -> Result<(Kind, Vec<NodeName>, Option<RollAction>), String> {
    let rules = kind.rules();
    match nodes.len() {
        0 => Err(format!("{kind}: no node is selected")),
        1 => Ok((kind, nodes, None)),
        _ if rules.reboots => Ok((Kind::Roll, nodes, Some(RollAction::Reboot))),
        _ if rules.drains => Ok((Kind::Roll, nodes, Some(RollAction::DrainOnly))),
        _ if rules.nodes == OnNodes::Several => Ok((kind, nodes, None)),
        many => Err(format!(
            "{many} nodes are marked, and {kind} takes one: Esc clears the marks, Space marks one"
        )),
    }
}

/// Shows and logs the reason an action was denied.
pub(super) fn deny(model: &mut Model, report: &Report) {
    let mut lines = vec![report.message.clone()];
    lines.extend(report.causes.iter().cloned());
    lines.extend(report.hint.iter().cloned());
    model.dialogs.push(Dialog::Message(Message { level: Level::Error, title: "Denied".to_owned(), lines }));
    model.log.push(LogLine {
        at: model.now,
        level: Level::Warn,
        origin: Origin::System,
        op: None,
        node: None,
        text: report.line(),
    });
}

/// Starts the run for the confirmed dialog on top.
///
/// If the targets, the pods or the risk changed while the dialog was open, reopens it with a notice instead.
pub(super) fn submit(model: &mut Model) -> Vec<Effect> {
    let Some(Dialog::Confirm(confirm)) = model.dialogs.pop() else { return Vec::new() };
    let earlier = confirm.earlier.as_ref();
    let built = match earlier {
        None if confirm.is_for_all() => super::resolve::for_all(model, confirm.skips()).map(|fresh| {
            let moved = (&fresh.request, &fresh.also) != (&confirm.request, &confirm.also);
            (fresh, moved)
        }),
        None => request_now(model, &confirm).and_then(|now| {
            let moved = now.resolve != confirm.request.resolve;
            Ok((build(model, now)?, moved))
        }),
        Some(Earlier { run, aborts, .. }) => match earlier_run(model, run) {
            Some(earlier_run) => earlier::build(model, &earlier_run, *aborts).map(|fresh| (fresh, false)),
            None => return Vec::new(),
        },
    };
    let (fresh, moved) = match built {
        Ok(fresh) => fresh,
        Err(report) => {
            deny(model, &report);
            return Vec::new();
        }
    };
    let changed = differences(&confirm.targets, &targets(model, &confirm.request.nodes));
    let changed =
        changed.or_else(|| moved.then(|| "the pods have changed: read the question again".to_owned()));
    let changed = changed.or_else(|| {
        (fresh.level > confirm.level).then(|| "the risk is higher now: read the question again".to_owned())
    });
    let changed = changed.or_else(|| earlier.is_none().then(|| fresh.needs()).flatten());
    if let Some(notice) = changed {
        model.dialogs.push(Dialog::Confirm(Box::new(Confirm { notice: Some(notice), ..fresh })));
        return Vec::new();
    }
    match confirm.earlier.clone() {
        None => start(model, *confirm),
        Some(which) => take_over(model, *confirm, which),
    }
}

fn earlier_run(model: &Model, run: &RunId) -> Option<UnfinishedRun> {
    model.known.unfinished.iter().find(|earlier_run| earlier_run.run == *run).cloned()
}

/// Opens the dialog to resume the selected unfinished run, or to undo it if `aborts` is set.
pub(super) fn ask_earlier(model: &mut Model, aborts: bool) {
    let Some(earlier_run) = model.known.unfinished.get(model.unfinished_at).cloned() else { return };
    match earlier::build(model, &earlier_run, aborts) {
        Ok(confirm) => model.dialogs.push(Dialog::Confirm(Box::new(confirm))),
        Err(report) => deny(model, &report),
    }
}

fn take_over(model: &mut Model, confirm: Confirm, which: Earlier) -> Vec<Effect> {
    let Some(earlier_run) = earlier_run(model, &which.run) else { return Vec::new() };
    let given = confirm.confirmation();
    let lock = earlier::lock_of_others(model, &earlier_run);
    let permit_for = earlier::permit_for(&earlier_run, which.aborts);
    let world = world(model, lock.as_deref());
    let permit = match grant_for(permit_for, &model.setup.policy, &confirm.request, world, given) {
        Ok(permit) => permit,
        Err(report) => {
            deny(model, &report);
            return Vec::new();
        }
    };
    let op = OpId(model.next_op);
    model.next_op += 1;
    model.starting.insert(op, confirm.request);
    model.dialogs.retain(|dialog| !matches!(dialog, Dialog::Page(_)));
    let words = if which.aborts { "The undo begins" } else { "Resumed" };
    flash(model, Level::Info, words.to_owned());
    vec![Effect::TakeOver { op, run: which.run, permit, aborts: which.aborts, approval: which.approval }]
}

fn request_now(model: &Model, confirm: &Confirm) -> Result<Request, Report> {
    let asked = &confirm.request;
    match &asked.resolve {
        Some(chosen) => super::resolve::request(model, &chosen.budget, chosen.remedy),
        None => Ok(Request {
            lock: asked.lock,
            roll: asked.roll.clone(),
            ..request(model, asked.kind, asked.nodes.clone(), asked.drain.clone())
        }),
    }
}

fn start_all(model: &mut Model, confirm: Confirm) -> Vec<Effect> {
    let Confirm { request, also, prompt, .. } = confirm;
    let Some(node) = request.nodes.first().cloned() else { return Vec::new() };
    let requests: Vec<Request> = std::iter::once(request).chain(also).collect();
    let lock = foreign_lock(model, LockChoice::Take);
    let world = world(model, lock.as_deref());
    let permits = match grant_listed(&model.setup.policy, &node, &requests, world, &prompt.typed) {
        Ok(permits) => permits,
        Err(report) => {
            deny(model, &report);
            return Vec::new();
        }
    };
    model.dialogs.clear();
    let start = |(request, permit): (Request, Permit)| {
        let op = OpId(model.next_op);
        model.next_op += 1;
        model.starting.insert(op, request.clone());
        Effect::Start { op, request, permit, automatic: true }
    };
    requests.into_iter().zip(permits).map(start).collect()
}

fn start(model: &mut Model, confirm: Confirm) -> Vec<Effect> {
    if confirm.is_for_all() {
        return start_all(model, confirm);
    }
    let given = confirm.confirmation();
    let request = confirm.request;
    // The lock choice applies to a single run.
    model.lock_choice = LockChoice::Take;
    let lock = foreign_lock(model, request.lock);
    let permit = match grant(&model.setup.policy, &request, world(model, lock.as_deref()), given) {
        Ok(permit) => permit,
        Err(report) => {
            deny(model, &report);
            return Vec::new();
        }
    };
    let op = OpId(model.next_op);
    model.next_op += 1;
    model.starting.insert(op, request.clone());
    model.lists.nodes.marked.clear();
    if request.kind == Kind::Resolve {
        // Close the remedy page, because the run view shows the progress.
        model.dialogs.clear();
    }
    // The dialog confirms a single action completely. A reboot is confirmed step by step.
    let automatic = !request.kind.rules().goes_in_steps;
    vec![Effect::Start { op, request, permit, automatic }]
}
