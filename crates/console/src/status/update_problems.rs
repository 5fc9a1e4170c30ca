//! What the banner of a watched update reports, as problems with their evidence.

use crate::model::Model;
use pitstop_domain::base::time::format_age;
use pitstop_domain::health::assessment::{Problem, ProblemKind, Urgency};
use pitstop_domain::observe::impact::UnstableApp;
use pitstop_domain::{BudgetKey, Offender, PodKey, UpdatePace, UpdateStage};

const MAX_OF_A_KIND: usize = 5;

/// Returns the harm that no application's count of Ready pods shows.
pub fn lasting_harm(model: &Model) -> Vec<Problem> {
    let update = &model.watch.update;
    let balancers = update.applications().current_balancer_outages().take(MAX_OF_A_KIND);
    let mut problems: Vec<Problem> = balancers
        .map(|outage| Problem::new(ProblemKind::Update, Urgency::Critical, outage.summary()))
        .collect();
    if update.is_rolling() {
        problems.extend(failures(model));
    }
    problems
}

pub fn has_any(model: &Model) -> bool {
    !problems(model).is_empty() || !lasting_harm(model).is_empty()
}

fn failures(model: &Model) -> impl Iterator<Item = Problem> {
    let record = model.watch.update.applications();
    let has_own_entry =
        |it: &&UnstableApp| record.caused().any(|outage| !outage.is_over && outage.app == it.app);
    let unstable = record.unstable.iter().filter(move |it| !has_own_entry(it));
    let jobs = record.lasting_job_failures().take(MAX_OF_A_KIND).map(|job| warning(job.to_string()));
    unstable.take(MAX_OF_A_KIND).map(unstable_problem).chain(jobs)
}

/// Returns what holds the update, what it has left behind, and what it will run into.
pub fn problems(model: &Model) -> Vec<Problem> {
    let update = &model.watch.update;
    if update.stage == UpdateStage::Idle || update.is_incidental() {
        return Vec::new();
    }

    // A run reports what holds it.
    let has_run = model.live_runs().any(|run| run.roll.is_some());
    let mut problems = if has_run { Vec::new() } else { standstill(model) };
    if !update.is_rolling() {
        problems.extend(failures(model));
    }

    let record = update.applications();
    let exists = |pod: &PodKey| {
        model.known.cluster.pods().in_namespace(&pod.namespace).any(|it| it.key.name == pod.name)
    };
    problems.extend(record.unmanaged.iter().take(MAX_OF_A_KIND).filter(|pod| !exists(pod)).map(|pod| {
        Problem {
            next_steps: vec!["if it is still needed, create it again".to_owned()],
            ..warning(format!("The update has deleted {pod}, which has no controller"))
        }
    }));

    let losses = update.expected_losses().iter().filter(|loss| loss.is_lasting).take(MAX_OF_A_KIND);
    problems.extend(losses.map(|loss| Problem {
        next_steps: vec![format!("pause the update before it reaches {}", loss.node)],
        ..warning(loss.to_string())
    }));
    for block in update.unassisted_blocks().take(MAX_OF_A_KIND) {
        let problem = Problem { details: vec![block.why.clone()], ..warning(block.headline(model.now)) };
        let mut problem = of_budget(problem, Some(&block.budget));
        if update.assistance.mandate.is_none() {
            problem.next_steps.push("or press 6 and F to start a successor whenever a PDB blocks".to_owned());
        }
        problems.push(problem);
    }
    problems.extend(update.assistance.unrestored().map(|edit| warning(format!("Not restored: {edit}"))));
    problems
}

/// Returns the stalls, or else the silence or the bad end of the update, each with what the nodes report.
pub fn standstill(model: &Model) -> Vec<Problem> {
    let update = &model.watch.update;
    let mut problems = Vec::new();
    for stall in update.stalls(model.now).into_iter().take(MAX_OF_A_KIND) {
        let problem = Problem {
            nodes: Vec::from_iter(stall.node.clone()),
            details: Vec::from_iter(stall.permanent_reason.clone()),
            ..warning(format!("The update is {}", stall.describe(model.now)))
        };
        problems.push(of_budget(problem, stall.budget.as_ref()));
    }

    if let UpdatePace::Quiet(text) = update.pace(model.now)
        && (update.idle_for(model.now).is_some() || !update.quotes().is_empty())
    {
        problems.push(Problem::new(ProblemKind::Update, Urgency::Pending, format!("Rolling update: {text}")));
    } else if matches!(update.stage, UpdateStage::Ended { .. }) && !update.has_succeeded() {
        problems.push(warning(format!("The update has ended: {}", update.describe_outcome())));
    }

    // A blocking PDB is explanation enough.
    for problem in problems.iter_mut().filter(|problem| problem.offender.is_none()) {
        problem.details.extend(update.quotes().iter().map(|quote| quote.text.clone()));
        let read = update.quotes().first().map(|quote| format_age(model.now.since(quote.at)));
        problem.details.extend(read.map(|age| format!("the nodes were read {age} ago")));
    }
    problems
}

fn warning(text: String) -> Problem {
    Problem::new(ProblemKind::Update, Urgency::Warning, text)
}

fn of_budget(mut problem: Problem, budget: Option<&BudgetKey>) -> Problem {
    if let Some(budget) = budget {
        problem.next_steps.push(format!("press B to resolve PDB {budget}"));
        problem.offender = Some(
            Offender::new("PodDisruptionBudget", budget.name.as_str(), "").in_namespace(&budget.namespace),
        );
    }
    problem
}

fn unstable_problem(unstable: &UnstableApp) -> Problem {
    let app = &unstable.app;
    let offender = Offender::new(app.kind.as_str(), app.name.as_str(), "").in_namespace(&app.namespace);
    Problem {
        details: vec![unstable.to_string()],
        offender: Some(Offender { pod: Some(unstable.pod.name.to_string()), ..offender }),
        ..Problem::new(ProblemKind::Other, Urgency::Warning, unstable.summary())
    }
}
