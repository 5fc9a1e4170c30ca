//! What the banners report about runs, as entries of the list of problems.

use super::handover::describe_stop;
use super::outcome::summarize_run;
use super::problem_list::ListedProblem;
use super::ranking::Rank;
use super::targets::Targets;
use crate::model::{Model, history};
use crate::pages::state::Subject;
use crate::widgets::labels::run_title;
use pitstop_domain::base::text::capitalize;
use pitstop_domain::health::assessment::{Problem, ProblemKind, Urgency};
use pitstop_domain::{Outcome, RunState, RunView, StepState};

pub(super) fn list(model: &Model) -> Vec<ListedProblem> {
    let mut list = Vec::new();
    for run in model.known.unfinished.iter().filter(|run| !run.is_reverted()) {
        let text = run.summary(&model.setup.policy.context);
        list.push(ListedProblem {
            id: run.run.to_string(),
            rank: Rank::New,
            problem: advised(Urgency::Warning, text, "press Enter to resume or abort it"),
            targets: Targets::default(),
            page: Some(Subject::Unfinished),
        });
    }

    let ended = model.open_run().filter(|run| run.state.is_terminal());
    for run in model.live_runs().chain(ended).filter(|run| !model.is_quiet(run)) {
        let problem = if run.state.is_terminal() { of_ended(model, run) } else { of_active(model, run) };
        let Some(mut problem) = problem else { continue };
        problem.text = format!("{}: {}", capitalize(&run_title(run)), problem.text);

        let budget = model.stalled_drains.get(&run.op).and_then(|drain| drain.budgets.first().cloned());
        let warned = run.steps.iter().rposition(|step| step.warning().is_some());
        let step = run.current().or(warned).filter(|_| budget.is_none());
        let mut targets =
            Targets::of_node(model, crate::panes::run::roll::featured_node(run).cloned(), budget);
        targets.pod = targets.pod.or_else(|| super::cause::of_run(model, run).cloned());
        list.push(ListedProblem {
            id: run.op.to_string(),
            rank: if problem.is_alarm() { Rank::Work } else { Rank::NoAlarm },
            problem,
            targets,
            page: step.map(|step| Subject::Step(run.op, step)),
        });
    }
    list
}

fn of_active(model: &Model, run: &RunView) -> Option<Problem> {
    const DECIDE: &str = "press 5 for the run and its keys";

    if let Some(contact) = run.degraded_contact().filter(|contact| contact.is_stale()) {
        return Some(advised(Urgency::Warning, contact.describe(model.now), DECIDE));
    }
    if let Some(drain) = model.stalled_drains.get(&run.op) {
        let advice = if drain.budgets.is_empty() { DECIDE } else { "press B for the remedies" };
        return Some(advised(Urgency::Warning, drain.describe(), advice));
    }

    let (target, index) = run.decision_target();
    let step = target.steps.get(index?)?;
    let name = step.step.kind.label();
    let brake = run.roll.as_ref().filter(|roll| roll.brake.is_some()).map(|roll| &roll.paced);

    let (urgency, text) = if let StepState::Ended(Outcome::Failed(failure), _) = &step.state {
        (Urgency::Warning, format!("{name} failed: {}", failure.message))
    } else if let Some(reason) = target.held.as_ref().or(run.held.as_ref()).or(brake) {
        (Urgency::Warning, reason.clone())
    } else if let Some(slow) = history::slow_step_warning(model, target, step) {
        (Urgency::Pending, format!("{name} is {slow}"))
    } else if matches!(run.state, RunState::Waiting | RunState::Paused) {
        match target.recent_warnings(index?).last() {
            Some((_, warning)) => (Urgency::Warning, warning.to_owned()),
            None => (Urgency::Expected, format!("waiting for you to confirm the step \"{name}\"")),
        }
    } else {
        (Urgency::Expected, describe_stop(run)?)
    };
    Some(advised(urgency, text, DECIDE))
}

fn of_ended(model: &Model, run: &RunView) -> Option<Problem> {
    let outcome = summarize_run(model, run);
    if outcome.problems.is_empty() && run.state != RunState::Interrupted {
        return None;
    }
    let text = describe_stop(run).unwrap_or_else(|| format!("{}; {}", run.state.label(), outcome.summary()));
    Some(advised(Urgency::Warning, text, "press 5 for its result"))
}

fn advised(urgency: Urgency, text: String, advice: &str) -> Problem {
    Problem { next_steps: vec![advice.to_owned()], ..Problem::new(ProblemKind::Other, urgency, text) }
}
