//! Determines which work, if any, interrupts a node on purpose, and whether it is on time.

use crate::model::Model;
use crate::model::history::slow_step_warning;
use pitstop_domain::health::assessment::Service;
use pitstop_domain::observe::watched_update::NodePhase;
use pitstop_domain::{NodeName, RunState, RunView, StepKind, StepState};
use std::time::Duration;

/// How long the components of a node may need to recover once it is Ready again.
const REJOIN_TIME: Duration = Duration::from_secs(45);
/// How long a node may stay in one phase of another tool's update.
const OTHER_TOOL_TIME: Duration = Duration::from_mins(10);

pub fn of(model: &Model, node: &NodeName) -> Option<Service> {
    let mut runs = model.live_runs().chain(colleagues_run(model));
    if let Some(service) = runs.find_map(|run| of_run(model, run, node)) {
        return Some(service);
    }
    if let Some(service) = of_unreported_reboot(model, node) {
        return Some(service);
    }
    // Only its run can explain the outage of a node that pitstop has cordoned for maintenance.
    let is_own = model.known.cluster.nodes.get(node).is_some_and(|row| row.is_cordoned_for_maintenance());
    if is_own || model.run_on(node).is_some() { None } else { of_other_tool(model, node) }
}

/// Returns the run of another process that is renewing the maintenance lock.
pub fn colleagues_run(model: &Model) -> Option<&RunView> {
    let lock = model
        .known
        .cluster
        .lock
        .as_ref()
        .filter(|lock| lock.failure_note.is_none() && !lock.is_stale(model.now))?;
    let run = model.known.foreign_run.as_deref().filter(|run| lock.run.as_ref() == Some(&run.id))?;
    model.live_runs().all(|own| own.id != run.id).then_some(run)
}

/// The copy of a colleague's run is read only when its lock is renewed, so it can be several steps behind. The
/// node itself shows that the run has requested a reboot, or that it has just booted.
fn of_unreported_reboot(model: &Model, node: &NodeName) -> Option<Service> {
    let run =
        colleagues_run(model).filter(|run| run.nodes.contains(node) && run.state != RunState::Failed)?;
    let row = model.known.cluster.nodes.get(node).filter(|row| row.is_cordoned_for_maintenance())?;
    if row.booted.is_some_and(|at| at >= run.started && model.now.since(at) < REJOIN_TIME) {
        return Some(Service::OnTime("rejoining"));
    }

    let mut steps = with_node_runs(run).flat_map(|run| &run.steps);
    let is_reported = steps.any(|view| {
        view.step.kind == StepKind::Reboot
            && view.step.node.as_ref() == Some(node)
            && (view.request_sent || view.state.is_done())
    });
    let is_overdue =
        !row.is_ready() && row.ready_since.is_some_and(|at| model.now.since(at) >= OTHER_TOOL_TIME);
    if is_reported || is_overdue || !row.is_reboot_pending {
        return None;
    }
    Some(Service::OnTime("rebooting"))
}

/// Returns `run` and its node runs that are in progress.
pub fn with_node_runs(run: &RunView) -> impl Iterator<Item = &RunView> {
    let node_runs = run.roll.iter().flat_map(move |roll| roll.running(run));
    std::iter::once(run).chain(node_runs.filter_map(|node_run| node_run.child.as_deref()))
}

fn of_run(model: &Model, run: &RunView, node: &NodeName) -> Option<Service> {
    with_node_runs(run).filter(|run| run.roll.is_none()).find_map(|run| of_step(model, run, node))
}

fn of_step(model: &Model, run: &RunView, node: &NodeName) -> Option<Service> {
    let view = run.steps.get(run.current()?).filter(|view| view.step.node.as_ref() == Some(node))?;
    let is_running = matches!(view.state, StepState::Running(_));
    let has_failed = run.state == RunState::Failed;
    // A step that awaits a confirmation has no start of its own.
    let is_recent =
        || view.elapsed(model.now) < REJOIN_TIME && view.attempts <= 1 && run.state == RunState::Running;
    let activity = match view.step.kind {
        StepKind::Back if has_failed || slow_step_warning(model, run, view).is_some() => {
            return Some(Service::Overdue);
        }
        _ if has_failed => return None,
        StepKind::Reboot if view.request_sent => "rebooting",
        StepKind::Down | StepKind::Back if run.state == RunState::Running => "rebooting",
        StepKind::Verify if is_recent() => "rejoining",
        StepKind::Kubeadm | StepKind::Kubelet | StepKind::Command if is_running => "restarting",
        StepKind::Defragment if is_running => "defragmenting",
        _ => return None,
    };
    Some(Service::OnTime(activity))
}

fn of_other_tool(model: &Model, node: &NodeName) -> Option<Service> {
    let update = &model.watch.update;
    let track = update.track(node).filter(|track| !track.was_unready)?;
    // One worker that someone has drained is no rolling update yet, but its reboot is expected too.
    let is_drained_worker = track.had_cordon
        && track.load.evicted() > 0
        && !model.known.cluster.hosts_control_plane_or_etcd(node);
    if !update.is_recognized() && !is_drained_worker {
        return None;
    }

    let is_empty = || !model.known.cluster.pods().on_node(node).iter().any(|pod| pod.needs_eviction());
    let is_untouched = track.marks.at_work.is_none() && track.load.evicted() == 0;

    let may_be_down = match track.phase {
        // The API server shows a node that has gone down as Ready for most of a minute.
        NodePhase::Cordoned | NodePhase::Draining => is_empty(),
        // A cordon that no drain has followed announces no reboot.
        NodePhase::Down if is_untouched && !is_empty() => false,
        NodePhase::Down | NodePhase::Back | NodePhase::Ready => track.is_claimed_by_tool(),
        NodePhase::Waiting | NodePhase::Done | NodePhase::Failed => false,
    };
    (may_be_down && model.now.since(track.since) < OTHER_TOOL_TIME)
        .then_some(Service::OnTime("being updated"))
}
