//! Turns a confirmation into a permit, and starts or takes over the run.

use super::content::{
    build, capture_targets, describe_target_change, foreign_lock, guard_input, refresh_request,
};
use super::{ConfirmDialog, ResumeAction, resume};
use super::{bulk, preflight};
use crate::dialogs::Dialog;
use crate::dialogs::message::show_denial;
use crate::model::Model;
use crate::update::flash;
use crate::update::msg::{Effect, UnfinishedRun};
use pitstop_domain::run::guard::{grant, grant_batch, grant_for};
use pitstop_domain::run::kinds::Kind;
use pitstop_domain::{Failure, Level, LockChoice, OpId, Permit, Request, RunId};

/// Starts the run for the confirmed dialog on top.
///
/// If the targets, the pods or the risk changed while the dialog was open, reopens it with a notice instead.
pub(super) fn submit(model: &mut Model) -> Vec<Effect> {
    let Some(Dialog::Confirm(confirm)) = model.dialogs.pop() else { return Vec::new() };
    let rebuilt = if let Some(takeover) = &confirm.earlier {
        let Some(unfinished) = find_unfinished_run(model, &takeover.run) else { return Vec::new() };
        resume::build(model, &unfinished, takeover.aborts)
    } else if confirm.is_bulk_resolve() {
        bulk::confirm_all(model, confirm.skips_pods())
    } else {
        rebuild_request(model, &confirm).and_then(|request| build(model, request))
    };

    let fresh = match rebuilt {
        Ok(fresh) => fresh.with_remedy_options_of(&confirm),
        Err(failure) => {
            show_denial(model, &failure);
            return Vec::new();
        }
    };

    if let Some(notice) = reason_to_confirm_again(model, &confirm, &fresh) {
        let fresh = if fresh.request.resolve.is_some() { fresh } else { fresh.in_place_of(&confirm) };
        model.dialogs.push(Dialog::Confirm(Box::new(ConfirmDialog { notice: Some(notice), ..fresh })));
        return Vec::new();
    }
    if preflight::blocks(model, &confirm) {
        model.dialogs.push(Dialog::Confirm(confirm));
        return Vec::new();
    }

    match confirm.earlier.clone() {
        None => start(model, *confirm),
        Some(takeover) => take_over(model, *confirm, takeover),
    }
}

/// Compares what the user has confirmed with what the dialog would show now.
fn reason_to_confirm_again(model: &Model, shown: &ConfirmDialog, fresh: &ConfirmDialog) -> Option<String> {
    let targets = capture_targets(model, &shown.request.nodes);
    if let Some(change) = describe_target_change(&shown.targets, &targets) {
        return Some(change);
    }

    // A takeover keeps the pods and the options of its run.
    let is_new_run = shown.earlier.is_none();
    let has_other_pods = if shown.is_bulk_resolve() {
        fresh.request != shown.request || fresh.also != shown.also
    } else {
        fresh.request.resolve != shown.request.resolve
    };
    if is_new_run && has_other_pods {
        return Some("the pods have changed; review and confirm again".to_owned());
    }
    if fresh.level > shown.level {
        return Some("the risk has increased; review and confirm again".to_owned());
    }
    if is_new_run { fresh.missing_options_hint() } else { None }
}

fn find_unfinished_run(model: &Model, run: &RunId) -> Option<UnfinishedRun> {
    model.known.unfinished.iter().find(|unfinished| unfinished.run == *run).cloned()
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

pub(super) fn rebuild_request(model: &Model, confirm: &ConfirmDialog) -> Result<Request, Failure> {
    let original = &confirm.request;
    match &original.resolve {
        Some(chosen) => crate::dialogs::remedies::build_request(model, &chosen.budget, chosen.remedy),
        None => Ok(refresh_request(model, original)),
    }
}

fn start_all(model: &mut Model, confirm: ConfirmDialog) -> Vec<Effect> {
    let typed = confirm.typed_name().to_owned();
    let ConfirmDialog { request, also, .. } = confirm;
    let Some(node) = request.nodes.first().cloned() else { return Vec::new() };

    let requests: Vec<Request> = std::iter::once(request).chain(also).collect();
    let lock = foreign_lock(model, LockChoice::Take);
    let world = guard_input(model, lock.as_deref());
    let permits = match grant_batch(&model.setup.policy, &node, &requests, world, &typed) {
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

pub(crate) fn start(model: &mut Model, confirm: ConfirmDialog) -> Vec<Effect> {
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
