//! Finds what needs acceptance in a forecast, and applies the acceptances to it.

use super::Acceptances;
use crate::cluster::kept_answers::ACCEPT;
use crate::forecast::drain::{Forecast, LeftBehind, NodeForecast};
use crate::health::drain_findings::AppFinding;
use crate::health::gate::GateId;

impl LeftBehind {
    pub fn findings(&self) -> impl Iterator<Item = AppFinding<'_>> {
        let erased = self.empty_dir.iter().map(|harm| AppFinding::new(&GateId::EmptyDir, harm));
        erased.chain(self.host_data.iter().map(|harm| AppFinding::new(&GateId::HostData, harm)))
    }
}

/// Returns why a drain refuses a pod with this `emptydir` finding. All unknown volumes share one reason.
fn refusal(finding: &AppFinding<'_>) -> String {
    let AppFinding { id, harm } = finding;
    if harm.has_data() {
        format!(
            "{} appears to have data in emptyDir {} (use --delete-emptydir-data or --accept {id}=\"REASON\" to erase it)",
            harm.app.path(),
            harm.describe_paths()
        )
    } else {
        format!(
            "may have local data in emptyDir (use --delete-emptydir-data or --accept {}=\"REASON\" to evict, or \
             annotate the workload or its Namespace with {ACCEPT}={})",
            GateId::EmptyDir.for_namespace("NAMESPACE"),
            GateId::EmptyDir
        )
    }
}

impl Forecast {
    /// Returns the findings for the volumes that the pod leaves behind, whether they are accepted or not.
    pub fn data_findings(&self) -> impl Iterator<Item = AppFinding<'_>> {
        let erased = self.empty_dir.iter().map(|harm| AppFinding::new(&GateId::EmptyDir, harm));
        erased.chain(self.host_data.iter().map(|harm| AppFinding::new(&GateId::HostData, harm)))
    }

    /// Like [`Self::data_findings`], with the outage for which the drain would or might keep the pod.
    pub fn possible_findings(&self) -> impl Iterator<Item = AppFinding<'_>> {
        let outage = self.last_pod.as_ref().and_then(|last| last.harm.as_ref());
        self.data_findings().chain(outage.map(|harm| AppFinding::new(&GateId::LastReplica, harm)))
    }

    /// Returns why the pod's `emptyDir` volumes keep a drain from starting.
    pub fn empty_dir_refusal(&self, accepted: &Acceptances<'_>) -> Option<String> {
        let finding = AppFinding::new(&GateId::EmptyDir, self.empty_dir.as_ref()?);
        (!accepted.covers(&finding)).then(|| refusal(&finding))
    }
}

impl NodeForecast {
    pub(crate) fn release_accepted(&mut self, accepted: &Acceptances<'_>) {
        self.release_last_pods(|harm| accepted.covers(&AppFinding::new(&GateId::LastReplica, harm)));
    }

    /// Lets the last pods leave whose outage is accepted, and refuses the pods whose `emptyDir` is not.
    pub fn apply(&mut self, accepted: &Acceptances<'_>) {
        self.release_accepted(accepted);
        self.refuse(|pod| pod.empty_dir_refusal(accepted));
    }
}
