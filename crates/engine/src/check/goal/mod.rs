//! Reads whether the cluster shows the results of a run's finished steps. Once all have finished, these
//! results are the run's goal.

mod claims;

pub(crate) use claims::RecordedRun;

use super::attachments::{self, MAX_NAMED_VOLUMES};
use crate::setup::backoff::backoff_delay;
use crate::setup::settings::Backends;
use crate::store::change_status::fetch_object_state;
use crate::store::leftovers::has_alarm;
use crate::store::observed_state::fetch_nodes;
use claims::Claim;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::abbreviate;
use pitstop_domain::run::goal::{Deviation, NodeClaim, NodeGoal, judge_pods};
use pitstop_domain::run::leftover::ObjectReading;
use pitstop_domain::{Failure, Kind, LeftoverState, NodeName, NodeRow, RunId, TemporaryChange};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// An API server that is starting can reject a valid user for a moment.
const RETRIES_OF_ANY_ERROR: u32 = 3;

/// Returns how the cluster deviates from the finished steps whose index `is_included` accepts. Waits for an
/// API server that is restarting.
pub(crate) async fn compare(
    backends: &Backends,
    run: RecordedRun<'_>,
    is_included: impl Fn(usize) -> bool,
) -> Result<BTreeSet<Deviation>, Failure> {
    let mut claims = Vec::new();
    for (index, step) in run.view.steps.iter().enumerate() {
        if is_included(index) {
            claims.extend(run.claims_of(step));
        }
    }
    let reader = Reader { backends, run, runs: run.view.run_ids().into_iter().collect() };

    let deadline = Instant::now() + backends.settings.timing.ready_timeout;
    let mut tries = 0;
    loop {
        match Box::pin(reader.compare(&claims)).await {
            Err(failure)
                if tries < RETRIES_OF_ANY_ERROR
                    || failure.kind.is_transient() && Instant::now() < deadline => {}
            result => return result,
        }
        tokio::time::sleep(backoff_delay(tries)).await;
        tries += 1;
    }
}

struct Reader<'a> {
    backends: &'a Backends,
    run: RecordedRun<'a>,
    runs: BTreeSet<RunId>,
}

impl Reader<'_> {
    async fn compare(&self, claims: &[Claim]) -> Result<BTreeSet<Deviation>, Failure> {
        let mut rows = BTreeMap::new();
        if claims.iter().any(|claim| matches!(claim, Claim::Node(..))) {
            for row in fetch_nodes(self.backends, &self.run.plan.nodes).await? {
                rows.insert(row.name.clone(), row);
            }
        }

        let mut deviations = BTreeSet::new();
        for claim in claims {
            deviations.extend(Box::pin(self.judge(claim, &rows)).await?);
        }
        Ok(deviations)
    }

    async fn judge(
        &self,
        claim: &Claim,
        rows: &BTreeMap<NodeName, NodeRow>,
    ) -> Result<Option<Deviation>, Failure> {
        let Backends { cluster, settings, .. } = self.backends;
        let unmet = match claim {
            Claim::Node(name, claim) => return self.judge_node(name, claim, rows.get(name)).await,
            Claim::Detached(nodes, names) => {
                let mut attached = cluster.list_attachments(nodes).await?;
                attached.retain(|attachment| names.contains(&attachment.name));
                let volumes = abbreviate(attached.iter().map(attachments::describe), MAX_NAMED_VOLUMES);
                (!attached.is_empty())
                    .then(|| format!("{volumes}; do not delete or power off the machine yet"))
            }
            Claim::Reverted(change) => self.find_unreverted(change).await?,
            Claim::Removed(pod) => {
                let pods = cluster.list_pods_in_namespace(&pod.namespace).await?;
                let is_running =
                    pods.iter().any(|row| row.key == *pod && row.deleting.is_none() && !row.is_finished());
                is_running.then(|| format!("{pod} is still on its node"))
            }
            Claim::Power(node, wanted) => {
                let Some(bmc) = settings.service.bmc.get(node) else {
                    bail!(Local, "no BMC is configured for {node}")
                };
                let state = bmc.fetch_power_state(node).await?;
                (state != *wanted).then(|| format!("the power of {node} is {state}"))
            }
            Claim::NoSpaceAlarm => Box::pin(has_alarm(self.backends))
                .await?
                .then(|| "etcd is full again, and rejects writes".to_owned()),
            Claim::Stored(path) => (!path.is_file()).then(|| format!("{} does not exist", path.display())),
            Claim::NoAbandonedLock => {
                // Another run may already have acquired it.
                let lease = cluster.fetch_lease(&settings.lease_namespace).await?;
                let abandoned = lease.filter(|lease| lease.failure_note.is_some() || lease.is_expired(now()));
                abandoned.map(|lease| format!("the maintenance lock is held by {}", lease.describe(now())))
            }
        };
        Ok(unmet.map(Deviation::Unmet))
    }

    async fn judge_node(
        &self,
        name: &NodeName,
        claim: &NodeClaim,
        row: Option<&NodeRow>,
    ) -> Result<Option<Deviation>, Failure> {
        let RecordedRun { plan, checkpoint, .. } = self.run;
        let initial = checkpoint.found.as_ref().and_then(|found| found.nodes.get(name));
        let initial_uid = initial.map(|initial| initial.uid.as_str());
        let is_roll = plan.kind == Kind::Roll;
        let uid = if is_roll {
            if self.run.runs_command() { None } else { initial_uid }
        } else {
            // A run that replaces its node records the new one here.
            checkpoint.node_uid.as_deref().or(initial_uid)
        };

        let goal = NodeGoal { name, uid, initial, runs: &self.runs, is_finished_by_roll: is_roll };
        let deviation = goal.judge(claim, row);
        if deviation.is_some() || !row.is_some_and(|row| goal.needs_pods(claim, row)) {
            return Ok(deviation);
        }

        let mut pods = self.backends.cluster.list_pods_on_node(name).await?;
        // Like a pod that tolerates the cordon, one that names its node restarts with it.
        if plan.kind == Kind::Reboot {
            pods.retain(|pod| {
                pod.owner.as_ref().is_none_or(|it| !checkpoint.forecast.naming_node.contains(&it.uid))
            });
        }
        Ok(judge_pods(name, &pods, &plan.drain, &checkpoint.drain.excused, now()))
    }

    async fn find_unreverted(&self, change: &TemporaryChange) -> Result<Option<String>, Failure> {
        let Backends { cluster, settings, .. } = self.backends;
        let reading = fetch_object_state(cluster, change).await?;
        let is_in_effect = match &reading {
            // A taint does not identify its roll, and the next one may have started.
            ObjectReading::Marked(nodes) => {
                !nodes.is_empty() && cluster.fetch_lease(&settings.lease_namespace).await?.is_none()
            }
            _ => change.state_for(&reading) == LeftoverState::Still,
        };
        Ok(is_in_effect
            .then(|| format!("a temporary change is in effect again ({})", change.describe_with_command())))
    }
}
