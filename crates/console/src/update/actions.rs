//! Opens confirmation dialogs for cordon, uncordon, drain, reboot and snapshot, and starts the confirmed runs.

use super::{flash, lists};
use crate::dialog::confirm::{
    build, build_request, capture_targets, describe_target_change, foreign_lock, guard_input,
};
use crate::dialog::{Message, ResumeAction, resume};
use crate::{ConfirmDialog, Dialog, Effect, Model, UnfinishedRun};
use pitstop_domain::run::guard::{grant, grant_batch, grant_for};
use pitstop_domain::run::kinds::Kind;
use pitstop_domain::{
    Failure, Level, LockChoice, LogLine, NodeName, NodeScope, OpId, Origin, Permit, Request, RollAction,
    RunId, Upgrade, Version,
};

/// Opens the confirmation dialog for `kind` on the given node or the current selection, or shows why it is not
/// possible.
pub(super) fn open_confirm(model: &mut Model, kind: Kind, on: Option<NodeName>) {
    let resolved = if kind.rules().nodes == NodeScope::None {
        Ok((kind, Vec::new(), None))
    } else {
        resolve_action(kind, on.map_or_else(|| lists::target_nodes(model), |node| vec![node]))
    };
    let (kind, nodes, action) = match resolved {
        Ok(resolved) => resolved,
        Err(message) => {
            flash(model, Level::Warn, message);
            return;
        }
    };
    let drain = model.setup.drain.clone();
    let mut request = build_request(model, kind, nodes, drain);
    if let (Some(roll), Some(action)) = (&mut request.roll, action) {
        roll.action = action;
    }
    match build(model, request) {
        Ok(confirm) if kind == Kind::Uncordon && !confirm.targets.iter().any(|target| target.cordoned) => {
            let nodes: Vec<&str> = confirm.targets.iter().map(|target| target.node.as_str()).collect();
            let verb = if nodes.len() == 1 { "is" } else { "are" };
            flash(model, Level::Info, format!("{} {verb} already schedulable", nodes.join(", ")));
        }
        Ok(confirm) => model.dialogs.push(Dialog::Confirm(Box::new(confirm))),
        Err(failure) => show_denial(model, &failure),
    }
}

/// Opens the confirmation dialog for a rolling upgrade of all nodes.
pub(super) fn open_upgrade_confirm(model: &mut Model, to: Version) {
    let nodes: Vec<NodeName> = model.known.cluster.nodes.keys().cloned().collect();
    let mut request = build_request(model, Kind::Roll, nodes, model.setup.drain.clone());
    if let Some(roll) = &mut request.roll {
        roll.action = RollAction::Upgrade(Upgrade { to, reboots: false });
    }
    match build(model, request) {
        Ok(confirm) => model.dialogs.push(Dialog::Confirm(Box::new(confirm))),
        Err(failure) => show_denial(model, &failure),
    }
}

/// Chooses the kind of run for the selected nodes. Draining or rebooting several nodes becomes a roll.
fn resolve_action(
    kind: Kind,
    nodes: Vec<NodeName>,
) -> Result<(Kind, Vec<NodeName>, Option<RollAction>), String> {
    let rules = kind.rules();
    match nodes.len() {
        0 => Err(format!("{kind}: no node selected")),
        1 => Ok((kind, nodes, None)),
        _ if rules.reboots => Ok((Kind::Roll, nodes, Some(RollAction::Reboot))),
        _ if rules.drains => Ok((Kind::Roll, nodes, Some(RollAction::DrainOnly))),
        _ if rules.nodes == NodeScope::Several => Ok((kind, nodes, None)),
        count => {
            Err(format!("{kind} requires one node but {count} are marked; Esc unmarks all, Space marks one"))
        }
    }
}

/// Shows and logs the reason an action was denied.
pub(super) fn show_denial(model: &mut Model, failure: &Failure) {
    let mut lines = vec![failure.message.clone()];
    lines.extend(failure.causes.iter().cloned());
    lines.extend(failure.hint.iter().cloned());
    model.dialogs.push(Dialog::Message(Message { level: Level::Error, title: "Denied".to_owned(), lines }));
    model.log.push(LogLine {
        at: model.now,
        level: Level::Warn,
        origin: Origin::System,
        op: None,
        node: None,
        text: failure.to_line(),
    });
}

/// Starts the run for the confirmed dialog on top.
///
/// If the targets, the pods or the risk changed while the dialog was open, reopens it with a notice instead.
pub(super) fn submit(model: &mut Model) -> Vec<Effect> {
    let Some(Dialog::Confirm(confirm)) = model.dialogs.pop() else { return Vec::new() };
    let earlier = confirm.earlier.as_ref();
    let rebuilt = match earlier {
        None if confirm.is_bulk_resolve() => {
            super::remedies::confirm_all(model, confirm.skips_pods()).map(|fresh| {
                let pods_changed = (&fresh.request, &fresh.also) != (&confirm.request, &confirm.also);
                (fresh, pods_changed)
            })
        }
        None => rebuild_request(model, &confirm).and_then(|current| {
            let pods_changed = current.resolve != confirm.request.resolve;
            Ok((build(model, current)?, pods_changed))
        }),
        Some(ResumeAction { run, aborts, .. }) => match find_unfinished_run(model, run) {
            Some(unfinished) => resume::build(model, &unfinished, *aborts).map(|fresh| (fresh, false)),
            None => return Vec::new(),
        },
    };
    let (fresh, pods_changed) = match rebuilt {
        Ok(fresh) => fresh,
        Err(failure) => {
            show_denial(model, &failure);
            return Vec::new();
        }
    };
    let changed = describe_target_change(&confirm.targets, &capture_targets(model, &confirm.request.nodes));
    let changed = changed
        .or_else(|| pods_changed.then(|| "the pods have changed; review and confirm again".to_owned()));
    let changed = changed.or_else(|| {
        (fresh.level > confirm.level).then(|| "the risk has increased; review and confirm again".to_owned())
    });
    let changed = changed.or_else(|| earlier.is_none().then(|| fresh.missing_options_hint()).flatten());
    if let Some(notice) = changed {
        model.dialogs.push(Dialog::Confirm(Box::new(ConfirmDialog { notice: Some(notice), ..fresh })));
        return Vec::new();
    }
    if crate::preflight::blocks(model, &confirm) {
        model.dialogs.push(Dialog::Confirm(confirm));
        return Vec::new();
    }
    match confirm.earlier.clone() {
        None => start(model, *confirm),
        Some(takeover) => take_over(model, *confirm, takeover),
    }
}

fn find_unfinished_run(model: &Model, run: &RunId) -> Option<UnfinishedRun> {
    model.known.unfinished.iter().find(|unfinished| unfinished.run == *run).cloned()
}

/// Opens the dialog to resume the selected unfinished run, or to undo it if `aborts` is set.
pub(super) fn open_takeover_confirm(model: &mut Model, aborts: bool) {
    let Some(unfinished) = model.known.unfinished.get(model.unfinished_at).cloned() else { return };
    match resume::build(model, &unfinished, aborts) {
        Ok(confirm) => model.dialogs.push(Dialog::Confirm(Box::new(confirm))),
        Err(failure) => show_denial(model, &failure),
    }
}

fn take_over(model: &mut Model, confirm: ConfirmDialog, takeover: ResumeAction) -> Vec<Effect> {
    let Some(unfinished) = find_unfinished_run(model, &takeover.run) else { return Vec::new() };
    let confirmation = confirm.confirmation();
    let lock = resume::conflicting_lock(model, &unfinished);
    let permit_for = resume::permit_purpose(&unfinished, takeover.aborts);
    let world = guard_input(model, lock.as_deref());
    let permit = match grant_for(permit_for, &model.setup.policy, &confirm.request, world, confirmation) {
        Ok(permit) => permit,
        Err(failure) => {
            show_denial(model, &failure);
            return Vec::new();
        }
    };
    let op = OpId(model.next_op);
    model.next_op += 1;
    model.starting.insert(op, confirm.request);
    model.dialogs.retain(|dialog| !matches!(dialog, Dialog::Page(_)));
    let message = if takeover.aborts { "Undo started" } else { "Resumed" };
    flash(model, Level::Info, message.to_owned());
    vec![Effect::TakeOver {
        op,
        run: takeover.run,
        permit,
        aborts: takeover.aborts,
        approval: takeover.approval,
    }]
}

fn rebuild_request(model: &Model, confirm: &ConfirmDialog) -> Result<Request, Failure> {
    let original = &confirm.request;
    match &original.resolve {
        Some(chosen) => super::remedies::build_request(model, &chosen.budget, chosen.remedy),
        None => Ok(Request {
            lock: original.lock,
            roll: original.roll.clone(),
            ..build_request(model, original.kind, original.nodes.clone(), original.drain.clone())
        }),
    }
}

fn start_all(model: &mut Model, confirm: ConfirmDialog) -> Vec<Effect> {
    let ConfirmDialog { request, also, prompt, .. } = confirm;
    let Some(node) = request.nodes.first().cloned() else { return Vec::new() };
    let requests: Vec<Request> = std::iter::once(request).chain(also).collect();
    let lock = foreign_lock(model, LockChoice::Take);
    let world = guard_input(model, lock.as_deref());
    let permits = match grant_batch(&model.setup.policy, &node, &requests, world, &prompt.typed) {
        Ok(permits) => permits,
        Err(failure) => {
            show_denial(model, &failure);
            return Vec::new();
        }
    };
    model.dialogs.clear();
    let start = |(request, permit): (Request, Permit)| {
        let op = OpId(model.next_op);
        model.next_op += 1;
        model.starting.insert(op, request.clone());
        Effect::Start { op, request: Box::new(request), permit, automatic: true }
    };
    requests.into_iter().zip(permits).map(start).collect()
}

fn start(model: &mut Model, confirm: ConfirmDialog) -> Vec<Effect> {
    if confirm.is_bulk_resolve() {
        return start_all(model, confirm);
    }
    let confirmation = confirm.confirmation();
    let request = confirm.request;
    // The lock choice applies to a single run.
    model.lock_choice = LockChoice::Take;
    let lock = foreign_lock(model, request.lock);
    let permit = match grant(&model.setup.policy, &request, guard_input(model, lock.as_deref()), confirmation)
    {
        Ok(permit) => permit,
        Err(failure) => {
            show_denial(model, &failure);
            return Vec::new();
        }
    };
    let op = OpId(model.next_op);
    model.next_op += 1;
    model.starting.insert(op, request.clone());
    model.lists.nodes.marked.clear();
    model.dialogs.retain(|dialog| !matches!(dialog, Dialog::DeadNode(_)));
    if request.kind == Kind::Resolve {
        // Close the remedy page, because the run view shows the progress.
        model.dialogs.clear();
    }
    // The dialog confirms a single action completely. A reboot is confirmed step by step.
    let automatic = !request.kind.rules().confirms_each_step;
    vec![Effect::Start { op, request: Box::new(request), permit, automatic }]
}
