//! Finds the crashes in the statuses of a pod's containers.

use super::{ContainerStatusWire, PodWireStatus};
use pitstop_domain::Stamp;
use pitstop_domain::cluster::workload::crash::{BRIEF_RUN, Crash, STABLE_RUN};

const SANDBOX_CONDITION: &str = "PodReadyToStartContainers";

impl PodWireStatus {
    pub(super) fn has_lost_sandbox(&self) -> bool {
        self.phase.as_str() == "Running"
            && self.conditions.iter().any(|it| it.kind == SANDBOX_CONDITION && it.status == "False")
    }

    /// Returns the crash that matters most. With `may_exit`, the pod's own containers may end with a success.
    pub(super) fn crash(&self, may_exit: bool) -> Option<Crash> {
        if matches!(self.phase.as_str(), "Succeeded" | "Failed") {
            return None;
        }
        let sandbox = self.conditions.iter().find(|it| it.kind == SANDBOX_CONDITION && it.status == "True");
        let booted = sandbox.and_then(|condition| condition.last_transition_time);
        let of_init = self.init_container_statuses.iter().filter_map(|status| crash_of(status, true, booted));
        let of_main = self.container_statuses.iter().filter_map(|status| crash_of(status, may_exit, booted));
        of_init.chain(of_main).max_by_key(|crash| (crash.restarted.is_none(), crash.restarted))
    }
}

/// `booted` is when the pod's sandbox was created, as it is again after a reboot.
fn crash_of(status: &ContainerStatusWire, may_succeed: bool, booted: Option<Stamp>) -> Option<Crash> {
    // Between an exit and the next back-off, the container is shown as terminated and has no waiting reason.
    let exit = status.state.terminated.as_ref().or(status.last_state.terminated.as_ref())?;
    let is_complete = may_succeed && exit.exit_code == 0;
    // The runtime has these reasons for a container that was lost in a reboot.
    let is_lost = matches!(exit.reason.as_str(), "Unknown" | "ContainerStatusUnknown");
    if is_complete || is_lost {
        return None;
    }

    let ran = exit.finished_at?.since(exit.started_at?);
    // A node that shuts down in order stops its containers, which then report an ordinary exit.
    let has_ended_with_node = ran >= BRIEF_RUN && exit.finished_at <= booted;
    let restarted = match &status.state.running {
        Some(_) if ran >= STABLE_RUN || has_ended_with_node => return None,
        Some(running) => Some(running.started_at?),
        None => None,
    };
    Some(Crash { ran, restarted, restarts: status.restart_count })
}
