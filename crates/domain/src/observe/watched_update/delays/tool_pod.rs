//! Finds the pod through which an update tool works on a node, and why it is not running.

use crate::base::ids::PodKey;
use crate::base::time::Stamp;
use crate::cluster::actor::Actor;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::observe::watched_update::NodeTracker;
use crate::observe::watched_update::extent::driver::is_rolling_tool;
use serde::{Deserialize, Serialize};

/// A pod of an update tool that cannot do its work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailingToolPod {
    pub tool: String,
    pub pod: PodKey,
    /// The reason, such as `ImagePullBackOff`.
    pub reason: String,
    pub since: Option<Stamp>,
}

impl FailingToolPod {
    /// Returns the failing pod of the Job or DaemonSet that `actor` stands for, if there is one.
    pub(crate) fn find(actor: &Actor, cluster: &ClusterState) -> Option<Self> {
        let is_owned = |pod: &&PodRow| {
            let owner = pod.owner.as_ref();
            owner.is_some_and(|owner| owner.kind == actor.kind.as_str() && owner.name == actor.name.as_str())
        };
        // A Job's pod may be unscheduled. A DaemonSet has pods on other nodes too.
        let is_for_node = |pod: &&PodRow| pod.node == actor.node || pod.node.is_none() && actor.kind == "Job";
        let pods = cluster.pods().in_namespace(&actor.namespace.as_str().into()).map(|pod| &**pod);
        pods.filter(is_owned).filter(is_for_node).find_map(|pod| {
            let reason = failure_reason(pod)?.to_owned();
            let since = pod.ready_changed.or(pod.created);
            Some(Self { tool: actor.tool.clone(), pod: pod.key.clone(), reason, since })
        })
    }

    /// Describes the pod, such as `pod kube-system/kured-x of kured is not running: CrashLoopBackOff`.
    pub fn describe(&self) -> String {
        format!("pod {} of {} is not running: {}", self.pod, self.tool, self.reason)
    }
}

impl NodeTracker {
    /// Reads what update tools are doing on the node. Returns whether that explains a cordon which predates
    /// the update.
    pub(crate) fn observe_tools(&mut self, cluster: &ClusterState) -> bool {
        let is_here = |actor: &&Actor| actor.node.as_ref() == Some(&self.name) && is_rolling_tool(actor);
        let actors: Vec<&Actor> = cluster.actors.iter().filter(is_here).collect();
        self.tool_pod = actors.iter().find_map(|actor| FailingToolPod::find(actor, cluster)).map(Box::new);

        // Claims are polled, so one can outlast the update that it belongs to.
        let finished = if self.updates > 0 { self.done_at } else { None };
        self.is_claimed = actors.iter().any(|actor| actor.since.is_none() || actor.since >= finished);

        let is_explained = self.was_cordoned && self.is_claimed && !self.has_earlier_cordon;
        if is_explained {
            self.was_cordoned = false;
            self.was_unready = false;
            self.midway = true;
        }
        is_explained
    }
}

fn failure_reason(pod: &PodRow) -> Option<&str> {
    if pod.has_ready_condition || !pod.is_active() {
        return None;
    }
    pod.container_error().or(pod.unschedulable_reason())
}
