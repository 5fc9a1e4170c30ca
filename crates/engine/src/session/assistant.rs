//! Performs the errands of a watch that resolves blocks, for the command line and the console alike.

use super::{Attendant, Launch, Proposal};
use crate::plan::id::run_id;
use crate::plan::prepare::{Caller, lock_holder, prepare};
use crate::run::driver::Run;
use crate::setup::settings::Backends;
use crate::step::resolve::successors;
use crate::store::leftovers;
use futures::FutureExt as _;
use pitstop_backend::Cluster;
use pitstop_backend::clock::now;
use pitstop_domain::base::selector::Selector;
use pitstop_domain::observe::watched_update::assistance::{
    AssistanceOffer, AttemptState, Errand, ErrandNews, Mandate,
};
use pitstop_domain::remedy::SuccessorRemedy;
use pitstop_domain::run::guard::{StandingPermit, required_standing_level};
use pitstop_domain::run::result::{Conclusion, RunResult};
use pitstop_domain::{
    Attendance, BudgetKey, Failure, Kind, NodeName, Outcome, Policy, Request, Resolution, RunCommand, RunId,
    RunView, StepKind, StepState, cmd,
};
use std::time::Duration;
use tokio::sync::mpsc::Sender;
use tokio_util::sync::CancellationToken;

/// kubectl repeats a refused eviction every 5s, and Cluster API every 20s.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(22);
const REFUSAL_INTERVAL: Duration = Duration::from_secs(2);

/// Returns what the user has to confirm. Fails if the policy or the user's role allows no remedy.
pub async fn offer(
    backends: &Backends,
    policy: &Policy,
    selector: Option<&Selector>,
) -> Result<AssistanceOffer, Failure> {
    required_standing_level(policy)?;
    let offer = successors::forecast(backends, selector).boxed().await?;
    // The diagnosis of a covered workload has reviewed the rights in its namespace, and those are enough.
    if offer.covered.is_empty() {
        for need in [("create", "", "pods/eviction"), ("patch", "apps", "deployments/scale")] {
            if let Some(denial) = backends.cluster.review_object_access(need, "", "").await? {
                return Err(failure!(Forbidden, "cannot resolve blocks: {denial}")
                    .with_hint("bind the role pitstop-oncall (rbac.yaml), or watch without --resolve"));
            }
        }
    }
    Ok(offer)
}

/// Describes the edits that stopped remedies of this machine have left, each with its PDB.
pub async fn find_leftovers(backends: &Backends) -> Vec<(BudgetKey, String)> {
    let mut found = Vec::new();
    for left in leftovers::list_remedies(backends).boxed().await {
        let Some(resolution) = left.record.plan().and_then(|plan| plan.resolve.as_ref()) else { continue };
        let run = &left.record.header.run;
        for edit in &left.edits {
            let abort = cmd!("pitstop runs abort {}", run);
            let text = format!("run {run} has left a change {}; to undo it, run {abort}", edit.line());
            found.push((resolution.budget.clone(), text));
        }
    }
    found
}

/// What every errand of one watch needs.
#[derive(Clone)]
pub struct Assistant {
    pub backends: Backends,
    pub policy: Policy,
    pub permit: StandingPermit,
    /// Aborts the remedies in progress. Their errands return once they are undone.
    pub stop: CancellationToken,
    pub news: Sender<ErrandNews>,
}

impl Assistant {
    pub async fn perform(self, errand: Errand) {
        let target = self.backends.cluster.command_target();
        let news = match errand {
            Errand::AwaitRefusal(node) => {
                let search = self.stop.run_until_cancelled(await_refusal(&self.backends.cluster).boxed());
                ErrandNews::Refusals { node, were_seen: search.await == Some(true) }
            }
            Errand::Resolve { budget, node, drained, mandate } => {
                let state = target.scope(self.resolve(&budget, &node, &drained, &mandate).boxed()).await;
                ErrandNews::Attempt { budget, node, state }
            }
        };
        let _ = self.news.send(news).await;
    }

    async fn resolve(
        &self,
        budget: &BudgetKey,
        node: &NodeName,
        drained: &[NodeName],
        mandate: &Mandate,
    ) -> AttemptState {
        let choice = self.stop.run_until_cancelled(self.choose(budget, node, drained, mandate).boxed()).await;
        let (chosen, resolution) = match choice {
            Some(Ok(Some(choice))) => choice,
            Some(Err(text)) => return AttemptState::Declined { text },
            None | Some(Ok(None)) => return AttemptState::Unneeded,
        };
        let (id, run) = match self.stop.run_until_cancelled(self.begin(resolution).boxed()).await {
            Some(Ok(begun)) => begun,
            Some(Err(failure)) => return AttemptState::Declined { text: failure.to_line() },
            None => return AttemptState::Unneeded,
        };

        let text = format!("starting a successor for {} ({})", chosen.path(), chosen.remedy);
        let state = AttemptState::Running { run: id.clone(), text };
        let _ =
            self.news.send(ErrandNews::Attempt { budget: budget.clone(), node: node.clone(), state }).await;

        let mut attendant = Attendant::new(run, Attendance::Flag);
        let mut is_aborting = false;
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled(), if !is_aborting => {
                    is_aborting = true;
                    attendant.send(RunCommand::Abort);
                }
                event = attendant.next_event() => if event.is_none() { break },
            }
        }
        conclude(id, &chosen, attendant.view())
    }

    async fn choose(
        &self,
        budget: &BudgetKey,
        node: &NodeName,
        drained: &[NodeName],
        mandate: &Mandate,
    ) -> Result<Option<(SuccessorRemedy, Resolution)>, String> {
        let backends = &self.backends;
        let window = backends.settings.timing.windows.state_at(now());
        if !window.is_open() {
            return Err(window.describe());
        }
        // A remedy would share the lock of a detached run, so this asks as a drain does.
        if let Some(holder) =
            lock_holder(backends, &Request::new(Kind::Drain, vec![node.clone()]), &[]).boxed().await
        {
            return Err(format!("the maintenance lock is held: {holder}"));
        }
        // A second edit would record the first as the value to restore.
        if let Some((_, text)) =
            find_leftovers(backends).boxed().await.into_iter().find(|(key, _)| key == budget)
        {
            return Err(text);
        }

        let choice = successors::choose(backends, budget, node, drained).boxed().await?;
        match &choice {
            Some((chosen, _)) if !mandate.covers(chosen) => {
                Err(format!("the confirmation did not list a {} of {}", chosen.remedy, chosen.path()))
            }
            _ => Ok(choice),
        }
    }

    async fn begin(&self, resolution: Resolution) -> Result<(RunId, Run), Failure> {
        let request = Request::from_resolution(resolution);
        let prepared = prepare(&self.backends, &self.policy, &request, &Caller::Unattended).boxed().await?;
        let proposal = Proposal::begin(&prepared)?;
        let permit = self.permit.permit(&self.policy, &prepared.request, prepared.guard_input())?;
        let admitted = proposal.grant_confirmed(&self.policy, permit)?;

        let id = run_id(&prepared.plan);
        let launch = Launch::default().automatic(true).with_id(Some(id.clone()));
        Ok((id, super::begin(self.backends.clone(), admitted, launch)))
    }
}

/// Returns whether an API server refuses an eviction within [`REFUSAL_TIMEOUT`].
async fn await_refusal(cluster: &Cluster) -> bool {
    let deadline = tokio::time::Instant::now() + REFUSAL_TIMEOUT;
    let mut first_counts = std::collections::BTreeMap::new();
    while let Ok(counts) = cluster.count_refused_evictions().await {
        for (server, count) in counts {
            if count > *first_counts.entry(server).or_insert(count) {
                return true;
            }
        }
        if tokio::time::Instant::now() >= deadline {
            break;
        }
        tokio::time::sleep(REFUSAL_INTERVAL).await;
    }
    false
}

fn conclude(run: RunId, chosen: &SuccessorRemedy, view: Option<&RunView>) -> AttemptState {
    let subject = format!("the {} of {}", chosen.remedy, chosen.path());
    let Some(view) = view else {
        return AttemptState::Declined { text: format!("{subject} could not start") };
    };
    let result = RunResult::of(view);
    let step = view.steps.iter().find(|step| step.step.kind == StepKind::Remedy && !step.is_undo);
    let outcome = step.and_then(|step| match &step.state {
        StepState::Ended(outcome, _) => Some(outcome),
        _ => None,
    });

    if result.conclusion == Conclusion::Completed {
        let Some(Outcome::Done(message) | Outcome::Warned(message)) = outcome else {
            return AttemptState::Unneeded;
        };
        let lost = result.lost.data.iter().chain(&result.lost.files).map(|loss| format!("; {loss}"));
        let text = format!("{subject} is complete: {message}{}", lost.collect::<String>());
        return AttemptState::Completed { run, text };
    }

    let text = match &result.failure {
        Some(failure) => format!("{subject} has failed: {failure}"),
        None => format!("{subject} was aborted"),
    };
    if step.is_none_or(|step| step.attempts == 0) {
        return AttemptState::Declined { text };
    }
    let abort = cmd!("pitstop runs abort {}", run);
    let unrestored =
        view.temporary_changes.iter().map(|edit| format!("{}; run {abort}", edit.describe())).collect();
    AttemptState::Failed { run, text, unrestored }
}
