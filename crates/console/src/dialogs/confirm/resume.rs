//! The confirmation dialog for resuming or undoing a run that a previous process left unfinished.

use super::content::{capture_targets, deny_conflicting_run, guard_input};
use super::{ConfirmDialog, ResumeAction};
use crate::dialogs::prompt::Prompt;
use crate::model::Model;
use crate::update::msg::UnfinishedRun;
use crate::widgets::fact::labeled_list;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::run::guard::required_level_for;
use pitstop_domain::run::repeat::{Difference, Likeness, is_reboot_over};
use pitstop_domain::{Failure, FailureKind, Kind, PermitPurpose, Request};

/// Returns the kind of permit needed to undo or resume `run`.
pub fn permit_purpose(run: &UnfinishedRun, aborts: bool) -> PermitPurpose {
    if aborts { PermitPurpose::Undo } else { PermitPurpose::Resume { request_sent: run.reboot_requested } }
}

/// Describes a maintenance lock held for a different run, if it prevents this one from continuing.
pub fn conflicting_lock(model: &Model, run: &UnfinishedRun) -> Option<String> {
    let lock = model.known.cluster.lock.as_ref().filter(|lock| lock.run.as_ref() != Some(&run.run))?;
    lock.conflict(&model.setup.holder, run.request.lock, model.now)
}

/// Builds the dialog that resumes the unfinished run which `request` repeats, or else that of a new run.
pub(crate) fn offer_or_build(model: &Model, request: Request) -> Result<ConfirmDialog, Failure> {
    let mut runs: Vec<&UnfinishedRun> = model.known.unfinished.iter().collect();
    runs.retain(|run| request.likeness_to(&run.request) > Likeness::Unrelated);
    let outdated = runs.iter().find_map(|run| find_difference(model, run));
    runs.retain(|run| find_difference(model, run).is_none());
    runs.sort_by_key(|run| (request.likeness_to(&run.request), run.at));
    let Some(mut dialog) = runs.iter().rev().find_map(|run| build(model, run, false).ok()) else {
        let mut dialog = super::content::build(model, request)?;
        if let Some(difference) = outdated {
            let text =
                format!("This is a new run, because {difference}. :interrupted shows the unfinished one");
            dialog.facts.insert(0, Fact::with_tone(FactTone::Attention, "repeated", text));
        }
        return Ok(dialog);
    };

    let choice = "It is unfinished. Tab starts a new run instead, which repeats its work";
    dialog.facts.insert(0, Fact::with_tone(FactTone::Attention, "repeated", choice));
    if let Some(earlier) = &mut dialog.earlier {
        earlier.instead_of = Some(Box::new(request));
    }
    Ok(dialog)
}

/// Returns why a repeated request is no longer the work of `run`.
fn find_difference(model: &Model, run: &UnfinishedRun) -> Option<Difference> {
    if run.context != model.setup.policy.context {
        return None;
    }
    if !run.changed_settings.is_empty() {
        return Some(Difference::Settings(run.changed_settings.clone()));
    }

    let kind = run.request.kind;
    for row in run.request.nodes.iter().filter_map(|node| model.known.cluster.nodes.get(node)) {
        if kind == Kind::Reboot && is_reboot_over(row, run.reboot_requested) {
            return Some(Difference::Over(row.name.clone()));
        }
        if kind.rules().leaves_cordoned && !row.cordoned {
            return Some(Difference::Undone(format!("{} is not cordoned", row.name)));
        }
    }
    None
}

/// Builds the dialog, or returns why the run cannot be resumed or undone.
pub fn build(model: &Model, run: &UnfinishedRun, aborts: bool) -> Result<ConfirmDialog, Failure> {
    let denied = |message: String| Err(Failure::new(FailureKind::Denied, message));
    if let Some(reason) = run.obstacle.as_ref().filter(|_| !aborts) {
        return denied(format!("{} cannot be resumed: {reason}", run.run));
    }

    let context = &model.setup.policy.context;
    if run.context != *context {
        return denied(format!(
            "{} belongs to context {}, but the current context is {context}",
            run.run, run.context
        ));
    }

    deny_conflicting_run(model, &run.request)?;
    let lock = conflicting_lock(model, run);
    let input = guard_input(model, lock.as_deref());
    let level = required_level_for(permit_purpose(run, aborts), &model.setup.policy, &run.request, input)?;
    let name = run.request.nodes.first().map_or("", |node| node.as_str());

    let review = run.reviews.as_ref().map(|reviews| reviews.get(aborts));
    let verb = match (review.is_some_and(|review| !review.unapproved.is_empty()), aborts) {
        (false, true) => "Undo",
        (false, false) => "Resume",
        (true, true) => "Approve these commands and undo",
        (true, false) => "Approve these commands and resume",
    };

    let title = format!("{verb} the {} of {name}?", run.request.kind);
    let approval = review.map(|review| review.digest.clone());
    Ok(ConfirmDialog {
        short_name: super::short_name::find(model, &level),
        level,
        title,
        headlines: Vec::new(),
        facts: facts(run, aborts),
        choices: Vec::new(),
        at: None,
        targets: capture_targets(model, &run.request.nodes),
        notice: None,
        also: Vec::new(),
        prompt: Prompt::new(model.now),
        scroll: 0,
        earlier: Some(ResumeAction { run: run.run.clone(), aborts, approval, instead_of: None }),
        request: run.request.clone(),
    })
}

fn facts(run: &UnfinishedRun, aborts: bool) -> Vec<Fact> {
    let mut facts = vec![Fact::plain("run", format!("{}: {}", run.run, run.description))];
    if let Some(reviews) = &run.reviews {
        let review = reviews.get(aborts);
        facts.extend(labeled_list(FactTone::Bad, "approve", review.unapproved.clone()));
        facts.extend(labeled_list(FactTone::Attention, "journal", review.details.clone()));
    }

    if aborts {
        facts.extend(labeled_list(FactTone::Plain, "action", run.undo.clone()));
        if run.undo.is_empty() {
            facts.push(Fact::plain("action", "Close the run; nothing to undo"));
        }
    } else {
        let action = if run.reboot_requested {
            "Check whether the host has rebooted, then resume; it is never rebooted twice"
        } else {
            "Resume without repeating any work. You confirm each remaining action"
        };
        facts.push(Fact::plain("action", action));
    }

    // The journal's list is shown until the cluster has been read.
    let leftovers = if run.now.is_empty() {
        run.left.clone()
    } else {
        run.now.iter().map(|leftover| leftover.line()).collect()
    };
    facts.extend(labeled_list(FactTone::Attention, "leftover", leftovers));
    facts
}
