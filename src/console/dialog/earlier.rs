//! The confirmation dialog for resuming or undoing a run that a previous process left unfinished.

use super::confirm::{deny_beside_a_live_run, targets, world};
use super::{Confirm, Earlier, Fact, FactTone, Prompt};
use crate::console::model::Model;
use crate::console::msg::UnfinishedRun;
use crate::domain::guard::{PermitFor, demand_for};
use crate::domain::report::{FailureKind, Report};

/// Returns the kind of permit needed to undo or resume `run`.
pub fn permit_for(earlier_run: &UnfinishedRun, aborts: bool) -> PermitFor {
    if aborts { PermitFor::PutBack } else { PermitFor::GoOn { has_asked: earlier_run.has_asked } }
}

/// Describes a maintenance lock held for a different run, if it prevents this one from continuing.
pub fn lock_of_others(model: &Model, earlier_run: &UnfinishedRun) -> Option<String> {
    let lock =
        model.known.cluster.lock.as_ref().filter(|lock| lock.run.as_ref() != Some(&earlier_run.run))?;
    lock.in_the_way(&model.setup.holder, earlier_run.request.lock, model.now)
}

/// Builds the dialog, or returns why the run cannot be resumed or undone.
pub fn build(model: &Model, earlier_run: &UnfinishedRun, aborts: bool) -> Result<Confirm, Report> {
    let denied = |words: String| Err(Report::new(FailureKind::Denied, words));
    if let Some(why) = earlier_run.obstacle.as_ref().filter(|_| !aborts) {
        return denied(format!("{} cannot be resumed: {why}", earlier_run.run));
    }
    let here = &model.setup.policy.context;
    if earlier_run.context != *here {
        return denied(format!(
            "{} belongs to context {}, this console to {here}",
            earlier_run.run, earlier_run.context
        ));
    }
    deny_beside_a_live_run(model, &earlier_run.request)?;
    let lock = lock_of_others(model, earlier_run);
    let world = world(model, lock.as_deref());
    let level =
        demand_for(permit_for(earlier_run, aborts), &model.setup.policy, &earlier_run.request, world)?;
    let name = earlier_run.request.nodes.first().map_or("", |node| node.as_str());
    let review = earlier_run.reviews.as_ref().map(|reviews| reviews.get(aborts));
    let verb = match (review.is_some_and(|review| !review.unapproved.is_empty()), aborts) {
        (false, true) => "Undo",
        (false, false) => "Resume",
        (true, true) => "Approve these commands and undo",
        (true, false) => "Approve these commands and resume",
    };
    let title = format!("{verb} the {} of {name}?", earlier_run.request.kind);
    let approval = review.map(|review| review.digest.clone());
    Ok(Confirm {
        level,
        title,
        facts: facts(earlier_run, aborts),
        choices: Vec::new(),
        at: None,
        targets: targets(model, &earlier_run.request.nodes),
        notice: None,
        also: Vec::new(),
        prompt: Prompt::new(model.now),
        scroll: 0,
        earlier: Some(Earlier { run: earlier_run.run.clone(), aborts, approval }),
        request: earlier_run.request.clone(),
    })
}

fn facts(earlier_run: &UnfinishedRun, aborts: bool) -> Vec<Fact> {
    let mut facts = vec![Fact::plain("run", format!("{}: {}", earlier_run.run, earlier_run.words))];
    let label = |at: usize, label: &'static str| if at == 0 { label } else { "" };
    if let Some(review) = earlier_run.reviews.as_ref().map(|reviews| reviews.get(aborts)) {
        let unapproved = review.unapproved.iter().enumerate();
        facts.extend(
            unapproved.map(|(at, text)| Fact::toned(FactTone::Bad, label(at, "approve"), text.as_str())),
        );
        let details = review.details.iter().enumerate();
        facts.extend(
            details.map(|(at, text)| Fact::toned(FactTone::Attention, label(at, "copy"), text.as_str())),
        );
    }
    if aborts {
        let undo = earlier_run.undo.iter().enumerate();
        facts.extend(undo.map(|(at, text)| Fact::plain(label(at, "will"), text.as_str())));
        if earlier_run.undo.is_empty() {
            facts.push(Fact::plain("will", "close the run; nothing to undo"));
        }
        facts.push(Fact::plain("keys", "N runs each step"));
    } else {
        let how = if earlier_run.has_asked {
            "first check whether the host has rebooted; it does not reboot twice"
        } else {
            "resume; nothing is done twice. Each further step waits for N"
        };
        facts.push(Fact::plain("will", how));
    }
    if earlier_run.now.is_empty() {
        let left = earlier_run.left.iter().enumerate();
        facts.extend(
            left.map(|(at, text)| Fact::toned(FactTone::Attention, label(at, "left"), text.as_str())),
        );
    }
    let now = earlier_run.now.iter().enumerate();
    facts.extend(now.map(|(at, one)| Fact::toned(FactTone::Attention, label(at, "left"), one.line())));
    facts
}
