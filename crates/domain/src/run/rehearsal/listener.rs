//! Collects simulation results from the events of a run. Performs no I/O.

use super::{Intervention, RehearsedBlock, StepRecord};
use crate::base::ids::{BudgetKey, NodeName, RunId};
use crate::base::time::Stamp;
use crate::run::plan::{Step, StepKind};
use crate::run::progress::{BudgetWait, Outcome, RunChange, RunEvent, RunState, SkipReason};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Identifies a step of a rolling update or of one of its node runs, by run ID and index.
type StepKey = (RunId, usize);
/// Identifies a block by its step, node and PDB.
type BlockKey = (StepKey, NodeName, BudgetKey);

/// The longest gap between two blocks by the same PDB that are merged into one.
const MAX_BLOCK_GAP: Duration = Duration::from_secs(5);

fn new_block(wait: &BudgetWait, at: Duration) -> RehearsedBlock {
    RehearsedBlock {
        at,
        lasted: Duration::ZERO,
        node: wait.node.clone(),
        budget: wait.budget.clone(),
        pods: Vec::new(),
        why: wait.why.clone(),
        waiting: wait.waiting,
        ended: false,
        avoid: Vec::new(),
    }
}

/// Records step timings, PDB blocks and interventions from run events.
#[derive(Debug, Default)]
pub struct Listener {
    began: Option<Stamp>,
    ended: Option<(Stamp, RunState)>,
    plans: BTreeMap<RunId, Vec<Step>>,
    running: BTreeMap<StepKey, Stamp>,
    open: BTreeMap<BlockKey, RehearsedBlock>,
    pub steps: Vec<StepRecord>,
    pub blocks: Vec<RehearsedBlock>,
    pub interventions: Vec<Intervention>,
}

impl Listener {
    /// Processes an event of the top-level run.
    pub fn handle_event(&mut self, event: &RunEvent) {
        self.began.get_or_insert(event.at);
        self.apply_event(event);
        if let RunChange::Finished { state, .. } = &event.change {
            self.ended = Some((event.at, *state));
        }
    }

    /// Returns the time from the start of the run to `at`.
    pub fn elapsed_at(&self, at: Stamp) -> Duration {
        self.began.map_or(Duration::ZERO, |began| at.since(began))
    }

    /// Returns the duration and final state of the run once it has finished.
    pub fn end(&self) -> Option<(Duration, RunState)> {
        self.ended.map(|(at, state)| (self.elapsed_at(at), state))
    }

    /// Iterates over the ongoing blocks, each with its duration so far.
    pub fn open_blocks(&mut self, now: Stamp) -> impl Iterator<Item = (Duration, &mut RehearsedBlock)> {
        let now = self.elapsed_at(now);
        self.open.values_mut().map(move |block| (now.saturating_sub(block.at), block))
    }

    fn apply_event(&mut self, event: &RunEvent) {
        let step_key = |step: usize| (event.run.clone(), step);
        match &event.change {
            RunChange::Planned { plan } => {
                self.plans.insert(event.run.clone(), plan.steps.clone());
            }
            RunChange::Undoing { steps } => {
                self.plans.entry(event.run.clone()).or_default().extend(steps.iter().cloned());
            }
            RunChange::StepStarted { step, .. } => {
                self.running.insert(step_key(*step), event.at);
            }
            RunChange::Progressed { step, progress } => {
                self.update_blocks(&step_key(*step), &progress.waits, event.at);
            }
            RunChange::StepEnded { step, outcome, .. } => self.end_step(&step_key(*step), outcome, event.at),
            RunChange::Child { child, .. } => self.apply_event(child),
            _ => {}
        }
    }

    fn step(&self, step_key: &StepKey) -> Option<&Step> {
        self.plans.get(&step_key.0)?.get(step_key.1)
    }

    fn update_blocks(&mut self, step_key: &StepKey, waits: &[BudgetWait], at: Stamp) {
        let now: BTreeSet<_> =
            waits.iter().map(|wait| (step_key.clone(), wait.node.clone(), wait.budget.clone())).collect();
        self.close_blocks(at, true, |key| key.0 == *step_key && !now.contains(key));

        let at = self.elapsed_at(at);
        for wait in waits {
            let key = (step_key.clone(), wait.node.clone(), wait.budget.clone());
            if !self.open.contains_key(&key) {
                let block = self.reopen_block(wait, at).unwrap_or_else(|| new_block(wait, at));
                self.open.insert(key.clone(), block);
            }

            let Some(block) = self.open.get_mut(&key) else { continue };
            if wait.waiting > block.waiting {
                block.waiting = wait.waiting;
                block.why = wait.why.clone();
            }

            let pod = wait.pod.to_string();
            if !block.pods.contains(&pod) {
                block.pods.push(pod);
            }
        }
    }

    /// Removes and returns a matching block that just ended, as happens when an eviction is retried and
    /// refused again.
    fn reopen_block(&mut self, wait: &BudgetWait, at: Duration) -> Option<RehearsedBlock> {
        let is_same = |block: &RehearsedBlock| {
            block.node == wait.node
                && block.budget == wait.budget
                && at.saturating_sub(block.at + block.lasted) <= MAX_BLOCK_GAP
        };
        self.blocks.iter().rposition(is_same).map(|index| self.blocks.remove(index))
    }

    /// Closes the open blocks that match `predicate`.
    fn close_blocks(&mut self, at: Stamp, resolved: bool, predicate: impl Fn(&BlockKey) -> bool) {
        let now = self.elapsed_at(at);
        for (_, block) in self.open.extract_if(.., |key, _| predicate(key)) {
            let lasted = now.saturating_sub(block.at);
            self.blocks.push(RehearsedBlock { lasted, ended: resolved, ..block });
        }
    }

    fn end_step(&mut self, step_key: &StepKey, outcome: &Outcome, at: Stamp) {
        let (well, message) = match outcome {
            Outcome::Done(message) | Outcome::Warned(message) => (true, message.clone()),
            Outcome::Skipped(SkipReason::LeftOut) => {
                (false, "skipped: requires a manual decision".to_owned())
            }
            Outcome::Skipped(why) => (true, why.message().to_owned()),
            Outcome::Failed(failure) => (false, failure.to_line()),
            Outcome::Aborted => (false, "stopped".to_owned()),
        };
        self.close_blocks(at, well, |key| key.0 == *step_key);

        let Some(began) = self.running.remove(step_key) else { return };
        let Some((node, step)) = self.step(step_key).map(|step| (step.node.clone(), step.kind)) else {
            return;
        };

        let began = self.elapsed_at(began);
        let now = self.elapsed_at(at);
        self.steps.push(StepRecord { at: began, took: now.saturating_sub(began), node, step, well, message });
    }

    /// Records that a user must decide. Ignores duplicates, since a rolling update repeats the message of its
    /// node run.
    pub fn record_intervention(
        &mut self,
        at: Stamp,
        node: Option<NodeName>,
        step: StepKind,
        why: String,
        avoid: Vec<String>,
    ) {
        let at = self.elapsed_at(at);
        let is_duplicate = |existing: &Intervention| {
            let is_same = existing.node == node && existing.why == why;
            is_same || (why.len() > existing.why.len() && why.contains(&existing.why))
        };
        if !self.interventions.iter().any(is_duplicate) {
            self.interventions.push(Intervention { at, node, step, why, avoid });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::{OpId, PodKey};
    use crate::remedy::Waiting;
    use crate::run::progress::Progress;

    #[test]
    fn merges_blocks_across_eviction_retries() {
        let mut listener = Listener::default();
        let budget = BudgetKey { namespace: "shop".into(), name: "web".into() };
        let pod = PodKey { namespace: "shop".into(), name: "web-1".into(), uid: "u".into() };
        let wait = |waiting| BudgetWait {
            node: "worker-1".into(),
            pod: pod.clone(),
            budget: budget.clone(),
            why: format!("{waiting}"),
            waiting,
        };

        let mut emit = |second: i64, waits: Vec<BudgetWait>| {
            let progress = Progress { waits, ..Progress::default() };
            let change = RunChange::Progressed { step: 0, progress };
            listener.handle_event(&RunEvent {
                op: OpId(1),
                run: RunId("r".into()),
                at: Stamp(second * 1000),
                change,
            });
        };

        emit(0, Vec::new());
        emit(10, vec![wait(Waiting::Helps)]);
        emit(30, Vec::new());
        emit(31, vec![wait(Waiting::Never)]);
        emit(50, Vec::new());
        emit(90, vec![wait(Waiting::Helps)]);
        emit(95, Vec::new());

        let blocks: Vec<(u64, u64, Waiting)> = listener
            .blocks
            .iter()
            .map(|block| (block.at.as_secs(), block.lasted.as_secs(), block.waiting))
            .collect();
        assert_eq!(blocks, [(10, 40, Waiting::Never), (90, 5, Waiting::Helps)]);
    }
}
