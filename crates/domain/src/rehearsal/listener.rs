//! Collects simulation results from the events of a run. Performs no I/O.

use super::{NeedsSomebody, RehearsedBlock, Stretch};
use crate::ids::{BudgetKey, NodeName, RunId};
use crate::plan::{Step, StepKind};
use crate::run::{BudgetWait, Outcome, RunChange, RunEvent, RunState, Skip};
use crate::time::Stamp;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Identifies a step of a rolling update or of one of its node runs, by run ID and index.
type StepPlace = (RunId, usize);

/// The longest gap between two blocks by the same PDB that are merged into one.
const BETWEEN: Duration = Duration::from_secs(5);

fn begin(wait: &BudgetWait, at: Duration) -> RehearsedBlock {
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
    under_way: BTreeMap<StepPlace, Stamp>,
    open: BTreeMap<(StepPlace, NodeName, BudgetKey), RehearsedBlock>,
    pub steps: Vec<Stretch>,
    pub blocks: Vec<RehearsedBlock>,
    pub person: Vec<NeedsSomebody>,
}

impl Listener {
    /// Processes an event of the top-level run.
    pub fn hear(&mut self, event: &RunEvent) {
        if self.began.is_none() {
            self.began = Some(event.at);
        }
        self.take(event);
        if let RunChange::Finished { state, .. } = &event.change {
            self.ended = Some((event.at, *state));
        }
    }

    /// Returns the time from the start of the run to `at`.
    pub fn since(&self, at: Stamp) -> Duration {
        self.began.map_or(Duration::ZERO, |began| at.since(began))
    }

    /// Returns the duration and final state of the run once it has finished.
    pub fn end(&self) -> Option<(Duration, RunState)> {
        self.ended.map(|(at, state)| (self.since(at), state))
    }

    /// Iterates over the ongoing blocks, each with its duration so far.
    pub fn lasting(&mut self, now: Stamp) -> impl Iterator<Item = (Duration, &mut RehearsedBlock)> {
        let now = self.since(now);
        self.open.values_mut().map(move |block| (now.saturating_sub(block.at), block))
    }

    fn take(&mut self, event: &RunEvent) {
        let place = |step: usize| (event.run.clone(), step);
        match &event.change {
            RunChange::Planned { plan } => {
                self.plans.insert(event.run.clone(), plan.steps.clone());
            }
            RunChange::Undoing { steps } => {
                self.plans.entry(event.run.clone()).or_default().extend(steps.iter().cloned());
            }
            RunChange::StepStarted { step, .. } => {
                self.under_way.insert(place(*step), event.at);
            }
            RunChange::Progressed { step, progress } => self.wait(&place(*step), &progress.waits, event.at),
            RunChange::StepEnded { step, outcome, .. } => self.end_step(&place(*step), outcome, event.at),
            RunChange::Child { child, .. } => self.take(child),
            _ => {}
        }
    }

    fn step(&self, place: &StepPlace) -> Option<&Step> {
        self.plans.get(&place.0)?.get(place.1)
    }

    fn wait(&mut self, place: &StepPlace, waits: &[BudgetWait], at: Stamp) {
        let now: BTreeSet<_> =
            waits.iter().map(|wait| (place.clone(), wait.node.clone(), wait.budget.clone())).collect();
        self.close(at, true, |key| key.0 == *place && !now.contains(key));
        let at = self.since(at);
        for wait in waits {
            let key = (place.clone(), wait.node.clone(), wait.budget.clone());
            if !self.open.contains_key(&key) {
                let block = self.earlier(wait, at).unwrap_or_else(|| begin(wait, at));
                self.open.insert(key.clone(), block);
            }
            let Some(block) = self.open.get_mut(&key) else { continue };
            if wait.waiting > block.waiting {
                (block.waiting, block.why) = (wait.waiting, wait.why.clone());
            }
            let pod = wait.pod.to_string();
            if !block.pods.contains(&pod) {
                block.pods.push(pod);
            }
        }
    }

    /// Removes and returns a matching block that just ended, as happens when an eviction is retried and refused again.
    fn earlier(&mut self, wait: &BudgetWait, at: Duration) -> Option<RehearsedBlock> {
        let is_same = |block: &RehearsedBlock| {
            block.node == wait.node
                && block.budget == wait.budget
                && at.saturating_sub(block.at + block.lasted) <= BETWEEN
        };
        self.blocks.iter().rposition(is_same).map(|place| self.blocks.remove(place))
    }

    /// Closes the open blocks that match `predicate`.
    fn close(
        &mut self,
        at: Stamp,
        by_itself: bool,
        which: impl Fn(&(StepPlace, NodeName, BudgetKey)) -> bool,
    ) {
        let now = self.since(at);
        let keys: Vec<_> = self.open.keys().filter(|key| which(key)).cloned().collect();
        for block in keys.iter().filter_map(|key| self.open.remove(key)) {
            self.blocks.push(RehearsedBlock {
                lasted: now.saturating_sub(block.at),
                ended: by_itself,
                ..block
            });
        }
    }

    fn end_step(&mut self, place: &StepPlace, outcome: &Outcome, at: Stamp) {
        let (well, words) = match outcome {
            Outcome::Done(words) | Outcome::Warned(words) => (true, words.clone()),
            Outcome::Skipped(Skip::LeftOut) => (false, "skipped: somebody has to decide".to_owned()),
            Outcome::Skipped(why) => (true, why.words().to_owned()),
            Outcome::Failed(report) => (false, report.line()),
            Outcome::Aborted => (false, "stopped".to_owned()),
        };
        self.close(at, well, |key| key.0 == *place);
        let Some(began) = self.under_way.remove(place) else { return };
        let Some((node, step)) = self.step(place).map(|step| (step.node.clone(), step.kind)) else { return };
        let (began, now) = (self.since(began), self.since(at));
        self.steps.push(Stretch { at: began, took: now.saturating_sub(began), node, step, well, words });
    }

    /// Records that a user must decide. Ignores duplicates, since a rolling update repeats the message of its node run.
    pub fn need(
        &mut self,
        at: Stamp,
        node: Option<NodeName>,
        step: StepKind,
        why: String,
        avoid: Vec<String>,
    ) {
        let at = self.since(at);
        let is_said = |known: &NeedsSomebody| {
            let is_same = known.node == node && known.why == why;
            is_same || (why.len() > known.why.len() && why.contains(&known.why))
        };
        if self.person.iter().any(is_said) {
            return;
        }
        self.person.push(NeedsSomebody { at, node, step, why, avoid });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{OpId, PodKey};
    use crate::remedy::Waiting;
    use crate::run::Progress;

    #[test]
    fn a_pod_that_is_asked_for_again_is_still_blocked() {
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
        let mut tell = |second: i64, waits: Vec<BudgetWait>| {
            let progress = Progress { waits, ..Progress::default() };
            let change = RunChange::Progressed { step: 0, progress };
            listener.hear(&RunEvent {
                op: OpId(1),
                run: RunId("r".into()),
                at: Stamp(second * 1000),
                change,
            });
        };
        tell(0, Vec::new());
        tell(10, vec![wait(Waiting::Helps)]);
        tell(30, Vec::new());
        tell(31, vec![wait(Waiting::Never)]);
        tell(50, Vec::new());
        tell(90, vec![wait(Waiting::Helps)]);
        tell(95, Vec::new());
        let found: Vec<(u64, u64, Waiting)> = listener
            .blocks
            .iter()
            .map(|block| (block.at.as_secs(), block.lasted.as_secs(), block.waiting))
            .collect();
        assert_eq!(found, [(10, 40, Waiting::Never), (90, 5, Waiting::Helps)]);
    }
}
