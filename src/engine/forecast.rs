//! Fetches the cluster state and predicts the outcome of a drain, without changing anything.

use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::backend::kube::Cluster;
use crate::domain::budget::BudgetRow;
use crate::domain::cluster::ClusterState;
use crate::domain::config::DrainOptions;
use crate::domain::drain::PodClass;
use crate::domain::feed::{Delta, Observation, apply};
use crate::domain::forecast::{DrainVerdict, Expectation, Forecast, ForecastInput, NodeForecast, stops};
use crate::domain::ids::NodeName;
use crate::domain::pod::PodRow;
use crate::domain::report::FailureKind;
use crate::domain::table::Table;
use crate::domain::wave::Admission;
use futures::StreamExt;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long a PDB's status may lag behind its spec before it counts as unknown. A working disruption controller needs
/// far less.
const CATCH_UP: Duration = Duration::from_secs(2);

/// The predicted outcome of draining a set of nodes.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DrainForecast {
    pub nodes: Vec<NodeForecast>,
    /// One sentence for each piece of data that could not be read.
    pub notes: Vec<String>,
    pub cluster: Box<ClusterState>,
}

impl DrainForecast {
    /// Returns the combined verdict of all nodes.
    pub fn verdict(&self) -> DrainVerdict {
        DrainVerdict::of_all(self.nodes.iter().map(|node| &node.verdict))
    }

    /// Returns whether any finding would stop an unattended run.
    pub fn has_findings(&self) -> bool {
        self.stop().is_some()
    }

    /// Returns a hint for a single-node cluster, where the pods have no other node to move to regardless of PDBs.
    pub fn alone(&self) -> Option<String> {
        let is_alone = self.cluster.nodes.len() == 1;
        is_alone.then(|| "there is no other node for the pods: --no-drain reboots it with them".to_owned())
    }

    /// Describes the first finding that stops a run confirmed with `--yes`.
    pub fn stop(&self) -> Option<String> {
        stops(&self.nodes).next()
    }
}

/// Predicts the outcome of draining `targets` together.
pub async fn forecast(
    cluster: &Cluster,
    targets: &[NodeName],
    options: &DrainOptions,
) -> Result<DrainForecast, Error> {
    forecast_in_waves(cluster, &[targets.to_vec()], options).await
}

/// Predicts the outcome of draining nodes in waves.
///
/// The nodes of a wave stay cordoned until the whole wave is drained, and return before the next wave starts. Each wave
/// finds the pods where earlier waves moved them.
pub async fn forecast_in_waves(
    cluster: &Cluster,
    waves: &[Vec<NodeName>],
    options: &DrainOptions,
) -> Result<DrainForecast, Error> {
    let targets: Vec<NodeName> = waves.concat();
    let (nodes, pods, budgets, admission) =
        futures::join!(cluster.node_objects_lately(), cluster.pods(), cluster.budgets(), cluster.admission());
    let (nodes, pods, mut budgets) = (nodes?, pods?, budgets?);
    let here: Vec<&PodRow> = targets.iter().flat_map(|node| pods.on(node)).map(|pod| &**pod).collect();
    if is_stale(&budgets, &here) {
        budgets = caught_up(cluster, budgets, &here).await;
    }
    let mut notes = Vec::new();
    let has_claims = here.iter().any(|pod| !pod.claims.is_empty());
    let unknown = "whether volumes tie pods to their node is unknown";
    let volumes = read(has_claims, cluster.volumes(), unknown, &mut notes).await?;
    let has_jobs = here.iter().any(|pod| pod.owner.as_ref().is_some_and(|owner| owner.kind == "Job"));
    let unknown = "whether Jobs retry is unknown";
    let jobs = read(has_jobs, cluster.jobs(), unknown, &mut notes).await?;
    let admission = match admission {
        Err(error) if error.kind == FailureKind::Forbidden => {
            notes.push(format!("which pods serve admission webhooks is unknown: {error}"));
            Admission::default()
        }
        admission => admission?,
    };
    let lost_daemonsets = lost_daemonsets(cluster, &here).await?;
    let mut state = ClusterState::of_nodes(nodes);
    state.put_pods(pods);
    state.put_budgets(budgets);
    if let Some(rows) = volumes {
        let are_attached = rows.iter().any(|volume| volume.driver.is_some());
        state.see(Observation::Volumes(Delta::Reset(rows)));
        let unknown = "how many volumes the nodes take is unknown";
        if let Some(rows) = read(are_attached, cluster.slots(), unknown, &mut notes).await? {
            state.see(Observation::Slots(Delta::Reset(rows)));
        }
    }
    if let Some(rows) = jobs {
        state.see(Observation::Jobs(Delta::Reset(rows)));
    }
    let scene = ForecastInput { cluster: &state, lost_daemonsets, admission, now: now() };
    let nodes = crate::domain::forecast::forecast_in_waves(&scene, waves, options);
    Ok(DrainForecast { nodes, notes, cluster: Box::new(state) })
}

fn is_stale(budgets: &[BudgetRow], here: &[&PodRow]) -> bool {
    budgets.iter().any(|budget| !budget.is_current() && here.iter().any(|pod| budget.covers(pod)))
}

async fn caught_up(cluster: &Cluster, budgets: Vec<BudgetRow>, here: &[&PodRow]) -> Vec<BudgetRow> {
    let until = Instant::now() + CATCH_UP;
    let mut table: Table<BudgetRow> = budgets.into_iter().collect();
    let mut feed = cluster.watch_budgets();
    while let Ok(Some(Ok(delta))) = timeout_at(until, feed.next()).await {
        apply(&mut table, delta);
        let rows: Vec<BudgetRow> = table.values().cloned().collect();
        if !is_stale(&rows, here) {
            return rows;
        }
    }
    table.values().cloned().collect()
}

/// Awaits `rows` if `is_needed` is set. If listing them is forbidden, adds a note and returns `None`.
async fn read<R>(
    is_needed: bool,
    rows: impl Future<Output = Result<Vec<R>, Error>>,
    unknown: &str,
    notes: &mut Vec<String>,
) -> Result<Option<Vec<R>>, Error> {
    if !is_needed {
        return Ok(Some(Vec::new()));
    }
    match rows.await {
        Ok(rows) => Ok(Some(rows)),
        Err(error) if error.kind == FailureKind::Forbidden => {
            notes.push(format!("{unknown}: {error}"));
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

async fn lost_daemonsets(cluster: &Cluster, here: &[&PodRow]) -> Result<BTreeSet<(String, String)>, Error> {
    let named: BTreeSet<(String, String)> = here
        .iter()
        .filter(|pod| pod.is_daemon())
        .filter_map(|pod| Some((String::from(&pod.key.namespace), String::from(&pod.owner.as_ref()?.name))))
        .collect();
    let mut lost = BTreeSet::new();
    for (namespace, name) in named {
        if !cluster.daemonset_exists(&namespace, &name).await? {
            lost.insert((namespace, name));
        }
    }
    Ok(lost)
}

/// Formats a pod's name and predicted outcome.
pub fn line(pod: &Forecast) -> String {
    format!("{}: {}", pod.pod, words(pod))
}

/// Describes a pod's predicted outcome.
pub fn words(pod: &Forecast) -> String {
    let of = |budget: &Option<_>, how: &str| match budget {
        Some(budget) => format!("{how} budget {budget}: "),
        None => ": ".to_owned(),
    };
    match (&pod.class, &pod.expectation) {
        (PodClass::Skip(why), _) => format!("stays: {}", why.join("; ")),
        (PodClass::Refuse(why), _) => format!("refused: {}", why.join("; ")),
        (_, Expectation::Waits { budget, why }) => format!("waits for budget {budget}: {why}"),
        (_, Expectation::Blocked { budget, why, helps }) => {
            let wait = match helps {
                None => "waiting does not help".to_owned(),
                Some(when) => format!("waiting helps only if {when}"),
            };
            format!("blocked{}{why}; {wait}", of(budget, " by"))
        }
        (_, Expectation::Unclear { budget, why }) => format!("unknown{}{why}", of(budget, ":")),
        (_, Expectation::Stays) => "stays".to_owned(),
        (PodClass::Terminating, Expectation::Moves) => "is going already".to_owned(),
        (PodClass::Finished, Expectation::Moves) => "has ended, is removed".to_owned(),
        (PodClass::Evict, Expectation::Moves) => "can go now".to_owned(),
    }
}

/// Summarizes a node's pods by predicted outcome, such as `4 pods: 3 can go now, 1 blocked`.
pub fn counts(pods: &[Forecast]) -> String {
    let of = |wanted: fn(&Expectation) -> bool| pods.iter().filter(|pod| wanted(&pod.expectation)).count();
    let parts = [
        (of(|one| matches!(one, Expectation::Moves)), "can go now"),
        (of(|one| matches!(one, Expectation::Waits { .. })), "wait"),
        (of(|one| matches!(one, Expectation::Blocked { .. })), "blocked"),
        (of(|one| matches!(one, Expectation::Unclear { .. })), "unclear"),
        (of(|one| matches!(one, Expectation::Stays)), "stay"),
    ];
    let words: Vec<String> =
        parts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")).collect();
    let total = crate::domain::text::count(pods.len(), "pod");
    if words.is_empty() { total } else { format!("{total}: {}", words.join(", ")) }
}
