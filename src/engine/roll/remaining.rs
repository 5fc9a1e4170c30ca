//! Reports which nodes a roll did not finish, and why.

use crate::domain::forecast::{DrainBlock, DrainVerdict};
use crate::domain::ids::{BudgetKey, NodeName};
use crate::domain::plan::{Kind, StepKind};
use crate::domain::roll::{Roll, RollAction, TurnView};
use crate::domain::run::{RunChange, RunState, RunView};
use crate::domain::version::Version;
use crate::engine::driver::Driver;
use crate::engine::forecast::forecast;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Timeout for gathering the reasons from the cluster.
const READING: Duration = Duration::from_secs(10);

impl Driver {
    /// Logs a warning for the nodes that were not serviced. Does nothing if the roll was aborted or cancelled.
    pub(in crate::engine) async fn tell_remaining(&self, end: RunState) {
        let plan = &self.shared.plan;
        let Some(roll) = plan.roll.as_deref().filter(|_| plan.kind == Kind::Roll) else { return };
        if end == RunState::Aborted || self.cancel.is_cancelled() {
            return;
        }
        let reading = tokio::time::timeout(READING, self.remaining(roll));
        for text in reading.await.unwrap_or_default() {
            let step = plan.steps.iter().rposition(|step| step.kind == StepKind::Turn).unwrap_or(0);
            self.shared.events.emit(RunChange::Noted { step, text, warn: true }).await;
        }
    }

    /// Returns one message for each node that was excluded from the roll or whose drain is still blocked.
    async fn remaining(&self, roll: &Roll) -> Vec<String> {
        let cluster = &self.shared.backends.cluster;
        let mut left: BTreeMap<NodeName, String> =
            roll.left_alone.iter().map(|alone| (alone.node.clone(), alone.why.clone())).collect();
        for node in self.shared.events.look(unfinished).unwrap_or_default() {
            let told = forecast(cluster, std::slice::from_ref(&node), &self.shared.plan.drain).await;
            if let Ok(DrainVerdict::Blocked { by }) = told.map(|told| told.verdict()) {
                left.insert(node, held(&by));
            }
        }
        let rows = if left.is_empty() { Vec::new() } else { cluster.nodes().await.unwrap_or_default() };
        let version = |node: &NodeName| {
            let RollAction::Upgrade(upgrade) = &roll.options.action else { return None };
            let row = rows.iter().find(|row| row.name == *node)?;
            Version::read(&row.version).filter(|has| *has < upgrade.to)
        };
        let words = |(node, why): (NodeName, String)| match version(&node) {
            Some(has) => format!("{node} still has {has}: {why}"),
            None => format!("{node} is not done: {why}"),
        };
        left.into_iter().map(words).collect()
    }
}

/// Returns the nodes that were started or postponed but did not succeed.
fn unfinished(view: &RunView) -> Vec<NodeName> {
    let has_passed = |turn: &TurnView| view.steps.get(turn.step).is_some_and(|step| step.state.has_passed());
    let is_begun = |turn: &&TurnView| turn.began.is_some() || turn.postponed > 0;
    let turns = view.roll.iter().flat_map(|roll| &roll.turns).filter(is_begun);
    turns.filter(|turn| !has_passed(turn)).map(|turn| turn.node.clone()).collect()
}

/// Describes which PDBs block which pods, with the command that lists remedies.
pub(super) fn held(by: &[DrainBlock]) -> String {
    let budgets: BTreeSet<&BudgetKey> = by.iter().filter_map(|block| block.budget.as_ref()).collect();
    let pods: Vec<String> = by.iter().take(3).map(|block| block.pod.to_string()).collect();
    let Some(first) = budgets.first() else { return format!("{} cannot be moved", pods.join(", ")) };
    let names: Vec<String> = budgets.iter().map(ToString::to_string).collect();
    let what = if names.len() == 1 { "budget" } else { "budgets" };
    format!(
        "{what} {} does not let {} go; the ways out: {}",
        names.join(", "),
        pods.join(", "),
        crate::cmd!("pitstop plan resolve {}", first)
    )
}
