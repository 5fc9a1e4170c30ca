//! Lists the workloads that `--surge` covers and excludes, for a plan, a dialog and a result.

use super::{Expectation, Forecast};
use crate::base::text::{abbreviate, join};
use crate::cluster::state::ClusterState;
use crate::forecast::surge::{Surge, SurgeDetail};
use std::collections::{BTreeMap, BTreeSet};

const MAX_NAMED: usize = 8;

/// Workloads, each as `namespace/name`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SurgeSummary {
    /// Those whose successor starts first.
    pub covered: BTreeSet<String>,
    /// Those of them whose successor a restart starts.
    pub restarted: BTreeSet<String>,
    /// Those of them that have no readiness probe.
    pub unprobed: BTreeSet<String>,
    /// Those of them whose third pod can preempt another.
    pub preempting: BTreeSet<String>,
    /// Those of them whose count Helm declares.
    pub of_helm: BTreeSet<String>,
    /// Those that are drained as without the option, each with the reason.
    pub excluded: BTreeMap<String, String>,
    /// What a drain has left different from before, one clause each.
    pub remarks: Vec<String>,
}

impl SurgeSummary {
    /// Summarizes a forecast. A surge that fails or does not unblock its pod is left to the verdict.
    pub fn of<'a>(pods: impl IntoIterator<Item = &'a Forecast>, cluster: &ClusterState) -> Self {
        let mut summary = Self::default();
        for pod in pods {
            let (Some(surge), Some(row)) = (&pod.surge, cluster.pods().rows().get(&pod.pod)) else {
                continue;
            };
            let name = format!("{}/{}", row.key.namespace, row.workload().unwrap_or(&row.key.name));
            let leaves = matches!(pod.expectation, Expectation::Moves | Expectation::Waits { .. });
            match surge {
                Surge::Planned { .. } if leaves => summary.add_covered(name, surge),
                Surge::Excluded { why, .. } => drop(summary.excluded.insert(name, why.clone())),
                _ => {}
            }
        }
        summary
    }

    fn add_covered(&mut self, name: String, surge: &Surge) {
        if surge.has(SurgeDetail::Restart) {
            self.restarted.insert(name.clone());
        }
        if surge.has(SurgeDetail::NoProbe) {
            self.unprobed.insert(name.clone());
        }
        if surge.has(SurgeDetail::ThirdPod) {
            self.preempting.insert(name.clone());
        }
        if surge.has(SurgeDetail::HelmCount) {
            self.of_helm.insert(name.clone());
        }
        self.covered.insert(name);
    }

    /// Describes what a drain will do for the covered workloads, one line for each aspect.
    pub fn describe_plan(&self) -> Vec<String> {
        let raised = &self.covered - &self.restarted;
        let mut lines =
            Vec::from_iter(name(&raised).map(|names| format!("starts a successor first for {names}")));
        let restart = |names| format!("restarts the rollout of {names}, whose count it cannot raise");
        lines.extend(name(&self.restarted).map(restart));
        let third_pod = |names| format!("briefly creates a third pod of {names}, which can preempt one more");
        lines.extend(name(&self.preempting).map(third_pod));
        let release = |names| format!("a Helm 4 release of {names} can fail while its count is raised");
        lines.extend(name(&self.of_helm).map(release));
        lines
    }

    /// Warns of the covered workloads for which Ready does not mean that a pod serves.
    pub fn describe_unprobed(&self) -> Option<String> {
        name(&self.unprobed).map(|names| format!("requests can still fail for {names} (no readiness probe)"))
    }

    /// Names the covered workloads, if there are any.
    pub fn name_covered(&self) -> Option<String> {
        name(&self.covered)
    }

    /// Returns one line for each reason, with the workloads that it excludes.
    pub fn exclusions(&self) -> Vec<String> {
        let mut by_reason: BTreeMap<&String, Vec<&String>> = BTreeMap::new();
        for (name, why) in &self.excluded {
            by_reason.entry(why).or_default().push(name);
        }
        by_reason
            .into_iter()
            .map(|(why, names)| format!("{} ({why})", abbreviate(names, MAX_NAMED)))
            .collect()
    }

    /// Describes what a drain has done, or returns `None` if no workload needed a successor.
    pub fn describe_result(&self) -> Option<String> {
        let raised = &self.covered - &self.restarted;
        let mut parts = Vec::from_iter(name(&raised).map(|names| format!("surged {names}")));
        parts.extend(name(&self.restarted).map(|names| format!("restarted {names}")));
        if !self.excluded.is_empty() {
            parts.push(format!("not surged: {}", join(self.exclusions(), ", ")));
        }
        parts.extend(self.remarks.iter().cloned());
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}

fn name(workloads: &BTreeSet<String>) -> Option<String> {
    if workloads.is_empty() { None } else { Some(abbreviate(workloads, MAX_NAMED)) }
}
