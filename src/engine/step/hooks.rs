//! Runs user-defined local commands before and after a run, for example to silence alerts and re-enable them.

use super::patch::log;
use crate::backend::local;
use crate::domain::change::Change;
use crate::domain::ids::NodeName;
use crate::domain::plan::{Plan, SHORT, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::domain::secret::scrub;
use crate::domain::shell;
use crate::engine::facts::PlanInput;
use crate::engine::job::{Job, StepEnding};
use crate::engine::service::{Patch, ServiceOptions};
use futures::FutureExt;
use tokio::sync::mpsc;

/// Inserts the configured hooks after the lock step and before the unlock step. Node runs within a roll get no hooks.
pub(in crate::engine) fn put_around(mut plan: Plan, facts: &PlanInput) -> Plan {
    let is_meant = plan.kind.rules().reboots && !plan.nodes.is_empty();
    let at = |plan: &Plan, kind| plan.steps.iter().position(|step| step.kind == kind);
    for (kind, beside, after) in
        [(StepKind::Before, StepKind::Lock, 1), (StepKind::After, StepKind::Unlock, 0)]
    {
        let command = of(&facts.settings.service, kind).filter(|_| is_meant);
        if let (Some(command), Some(place)) = (command, at(&plan, beside)) {
            let step = step(kind, command, &plan.nodes);
            plan.steps.insert(place + after, step);
        }
    }
    plan
}

fn of(service: &ServiceOptions, kind: StepKind) -> Option<&Patch> {
    if kind == StepKind::Before { service.before.as_ref() } else { service.after.as_ref() }
}

fn step(kind: StepKind, command: &Patch, nodes: &[NodeName]) -> Step {
    let (when, undo) = if kind == StepKind::Before {
        ("before any node is touched", "the command after the run is run, where there is one")
    } else {
        ("now that the nodes are back", "nothing: the run is over")
    };
    let typed = filled(command, nodes).unwrap_or_else(|_| command.argv.clone());
    Step {
        timeout: command.limit + SHORT,
        may_skip: true,
        undo: Some(undo.to_owned()),
        unchecked: vec!["whether the command may run twice; a retry runs it again".to_owned()],
        ..Step::new(kind, format!("run your command on this machine, {when}"), scrub(&shell::line(&typed)))
    }
}

/// Returns the hook's arguments with `{node}` replaced by the run's first node.
fn filled(command: &Patch, nodes: &[NodeName]) -> Result<Vec<String>, Report> {
    let node = nodes.first().map(NodeName::as_str).unwrap_or_default();
    Ok(local::fill(&command.argv, node, None)?)
}

/// Runs the step's hook. The after hook runs even if the run was cancelled.
pub(super) async fn run(job: &Job) -> StepEnding {
    let Some(command) = of(&job.backends().settings.service, job.step.kind).cloned() else {
        return Err(Report::new(FailureKind::Local, "this hook is not configured on this machine")
            .hint("run it manually, or set it in [cluster.X.around]"));
    };
    let argv = filled(&command, &job.shared.plan.nodes)?;
    let change = Change::Around(scrub(&shell::line(&argv)));
    job.permit().check(&change)?;
    let (tell, told) = mpsc::channel(64);
    let work = local::run(&argv, || command.limit + job.extra(), tell).boxed();
    // The after hook reverts a change, so an abort must not block it.
    let asked = match job.step.kind {
        StepKind::After => job.restore(&change, work).boxed(),
        _ => job.change(&change, work).boxed(),
    };
    let (answer, _) = futures::join!(asked, log(job, told));
    match answer? {
        0 => Ok(Outcome::Done("ended well".to_owned())),
        status => {
            Err(Report::new(FailureKind::Refused, format!("the command ended with exit code {status}"))
                .hint("its output is in the log; retry, or do it by hand and skip the step (K)"))
        }
    }
}
