//! Moves the runner off a node before that node is drained.

use crate::context::StepContext;
use crate::setup::runner_identity::RunnerIdentity;
use crate::setup::settings::Settings;
use crate::store::journal;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::base::text::join;
use pitstop_domain::forecast::placement::SchedulingModel;
use pitstop_domain::{
    ClusterState, Delta, Failure, Kind, Observation, PodRow, RollAction, RollNode, RunView,
};

/// What a runner does when its own node is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Departure {
    /// Hand over to the Job's next pod, which another node can run.
    Leave,
    /// Stay through the drain. If the node reboots, the Job's next pod starts on it afterward.
    Stay,
}

/// Moves the runner's node behind the other nodes of its role. Groups belong to positions, so another worker
/// becomes the canary.
pub(crate) fn order_own_node_last(nodes: &mut [RollNode], settings: &Settings) {
    let Some(runner) = &settings.runner else { return };
    let Some(own) = nodes.iter().position(|entry| entry.node == runner.node) else { return };
    for index in own + 1..nodes.len() {
        let before = nodes[index - 1].group;
        let after = nodes[index].group;
        if before.role() != after.role() {
            break;
        }
        nodes.swap(index - 1, index);
        nodes[index - 1].group = before;
        nodes[index].group = after;
    }
}

/// Decides what the runner does about its node. Returns `None` if the run does not include that node.
///
/// Fails if no pod could continue the run once the node is cordoned.
pub(crate) async fn plan_departure(ctx: &StepContext) -> Result<Option<Departure>, Failure> {
    let plan = &ctx.shared.plan;
    let runner = ctx.settings().runner.as_ref().filter(|runner| plan.nodes.contains(&runner.node));
    let Some(runner) = runner else { return Ok(None) };
    // This pod was scheduled on the cordoned node, so another handover could end the same way.
    if ctx.checkpoint().vacated_by.is_some() {
        return Ok(Some(Departure::Stay));
    }

    let read = || Box::pin(read_cluster(ctx.cluster(), runner));
    let cluster = ctx.retry("finding a node for the next pod", read).await?;
    let pod = own_pod(&cluster, runner);
    let Some(obstacles) = describe_obstacles(&cluster, pod, runner) else {
        return Ok(Some(Departure::Leave));
    };

    let only_drains = plan.kind == Kind::Drain || plan.roll_action() == Some(&RollAction::DrainOnly);
    if only_drains || pod.is_some_and(|pod| pod.tolerates_cordon) {
        return Ok(Some(Departure::Stay));
    }

    let node = &runner.node;
    let hint = if cluster.nodes.len() == 1 {
        "on a single node, add a toleration for node.kubernetes.io/unschedulable to the chart's tolerations"
    } else {
        "make another node available to the Job, or change the chart's tolerations, nodeSelector or resources"
    };

    Err(failure!(
        Denied,
        "the runner is on {node}, and no node could run its successor while {node} is cordoned"
    )
    .with_cause(obstacles)
    .with_hint(hint))
}

/// Carries out `departure` after the node has been cordoned.
pub(crate) async fn depart(ctx: &StepContext, departure: Departure) -> Result<(), Failure> {
    let Some(RunnerIdentity { pod, node, .. }) = &ctx.settings().runner else { return Ok(()) };
    if departure == Departure::Stay {
        ctx.warn(format!("the runner stays on {node}; if the node reboots, the Job's next pod continues"))
            .await;
        return Ok(());
    }
    ctx.save(|checkpoint| checkpoint.vacated_by = Some(pod.clone()))?;
    ctx.note(format!("the runner is on {node}; handing over to the Job's next pod before the drain")).await;
    ctx.shared.hand_over.cancel();
    Ok(())
}

/// Returns whether this pod stopped the run of `view` so that another pod of its Job continues it.
pub fn has_vacated(settings: &Settings, view: &RunView) -> bool {
    let Some(runner) = &settings.runner else { return false };
    let mut node_runs = view.roll.iter().flat_map(|roll| &roll.node_runs);
    let own = node_runs.find(|node_run| node_run.node == runner.node).and_then(|own| own.run.as_ref());
    let record = journal::read_node_run(&journal::directory(&settings.state_dir), own.unwrap_or(&view.id));
    record.ok().flatten().is_some_and(|record| record.checkpoint.vacated_by.as_ref() == Some(&runner.pod))
}

async fn read_cluster(cluster: &Cluster, runner: &RunnerIdentity) -> Result<ClusterState, Error> {
    let mut state = ClusterState::from_nodes(cluster.list_node_objects().await?);
    state.set_pods(cluster.list_pods().await?);
    if own_pod(&state, runner).is_some_and(|pod| !pod.claims.is_empty()) {
        state.observe(Observation::Volumes(Delta::Reset(cluster.list_volumes().await?)));
    }
    Ok(state)
}

fn own_pod<'a>(cluster: &'a ClusterState, runner: &RunnerIdentity) -> Option<&'a PodRow> {
    let mut pods = cluster.pods().on_node(&runner.node).iter().map(|pod| &**pod);
    pods.find(|pod| pod.key.namespace == runner.namespace && pod.key.name == runner.pod)
}

/// Describes why no other node can run a pod like `pod`, or returns `None` if one can. If the runner's pod
/// was deleted, its constraints are unknown and any schedulable node counts.
fn describe_obstacles(
    cluster: &ClusterState,
    pod: Option<&PodRow>,
    runner: &RunnerIdentity,
) -> Option<String> {
    let Some(pod) = pod else {
        let mut others = cluster.nodes.values().filter(|row| row.name != runner.node);
        let has_node = others.any(|row| row.is_ready() && !row.cordoned);
        return (!has_node).then(|| "no other node is schedulable".to_owned());
    };
    let mut model = SchedulingModel::for_pods(cluster, [pod]);
    let own = model.node_index(&runner.node)?;
    model.cordon(own);
    let (feasible, obstacles) = model.feasible_nodes(pod);
    let counts = obstacles.iter().map(|(obstacle, count)| format!("{count} {}", obstacle.describe()));
    feasible.iter().all(|index| *index == own).then(|| join(counts, ", "))
}
