//! Which endpoints a Service must have after a run: those of the workloads that the run has touched.

use super::record::{Health, ServiceHealth, ServiceKey, Trend};
use crate::base::ids::Text;
use crate::base::labels::Labels;
use crate::cluster::workload::apps::{AppPods, Application};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The labels by which a Service selects one particular pod of a StatefulSet.
const POD_IDENTITY_LABELS: [&str; 2] = ["statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index"];

/// The workloads behind a Service before the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceBefore {
    #[serde(flatten)]
    pub service: ServiceKey,
    pub workloads: Vec<WorkloadEndpoints>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadEndpoints {
    #[serde(flatten)]
    pub app: Application,
    pub endpoints: usize,
    /// Its Ready pods that the Service did not select, such as the replicas beside a primary.
    pub outside: usize,
    pub is_touched: bool,
}

/// Why a workload may have fewer Ready pods than before, with the number that remains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reduction {
    ScaledDown(usize),
    /// The result states that pods are missing, as when they need a drained node.
    Displaced(usize),
}

impl Reduction {
    pub fn remaining(self) -> usize {
        match self {
            Self::ScaledDown(pods) | Self::Displaced(pods) => pods,
        }
    }
}

impl WorkloadEndpoints {
    fn expected(&self, reduction: Option<Reduction>) -> usize {
        // The missing pods may all be among those that the Service selects.
        let selected = |pods: usize| pods.saturating_sub(self.outside);
        let possible = match reduction {
            None => return self.endpoints,
            Some(Reduction::Displaced(pods) | Reduction::ScaledDown(pods @ 0)) => selected(pods),
            // A smaller system still has a primary.
            Some(Reduction::ScaledDown(pods)) => selected(pods).max(1),
        };
        self.endpoints.min(possible)
    }
}

impl ServiceBefore {
    /// Records a Service whose ready endpoints are the pods named in `ready`. `apps` are those of its namespace.
    pub fn record(
        service: ServiceKey,
        ready: &BTreeSet<&Text>,
        apps: &BTreeMap<Application, AppPods<'_>>,
        is_touched: impl Fn(&Application) -> bool,
    ) -> Self {
        let mut workloads = Vec::new();
        for (app, pods) in apps.iter().filter(|(app, _)| app.namespace == service.namespace) {
            let endpoints = count_selected(pods, ready);
            if endpoints > 0 {
                let outside = pods.ready.len() - endpoints;
                workloads.push(WorkloadEndpoints {
                    app: app.clone(),
                    endpoints,
                    outside,
                    is_touched: is_touched(app),
                });
            }
        }
        Self { service, workloads }
    }

    /// Compares the Service with the state in which its ready endpoints are the pods named in `ready`.
    pub fn trend(
        &self,
        ready: &BTreeSet<&Text>,
        apps: &BTreeMap<Application, AppPods<'_>>,
        reductions: &BTreeMap<Application, Reduction>,
    ) -> Trend {
        let mut expected = 0;
        let mut found = 0;
        for workload in self.workloads.iter().filter(|workload| workload.is_touched) {
            let own = workload.expected(reductions.get(&workload.app).copied());
            expected += own;
            found += apps.get(&workload.app).map_or(0, |pods| count_selected(pods, ready)).min(own);
        }

        // Another workload can take over, as in a failover or a switch from blue to green. One that was behind
        // the Service already has only grown.
        let is_new = |app: &Application| self.workloads.iter().all(|workload| workload.app != *app);
        let newcomers = apps.iter().filter(|(app, _)| is_new(app));
        found += newcomers.map(|(_, pods)| count_selected(pods, ready)).sum::<usize>();

        ServiceHealth { endpoints: found }.trend_since(&ServiceHealth { endpoints: expected })
    }
}

fn count_selected(pods: &AppPods<'_>, ready: &BTreeSet<&Text>) -> usize {
    pods.ready.iter().filter(|pod| ready.contains(&pod.key.name)).count()
}

/// Returns whether a Service with this selector belongs to a member of a StatefulSet that was scaled away.
pub fn selects_removed_member(selector: &Labels, apps: &BTreeMap<Application, AppPods<'_>>) -> bool {
    let mut pods = apps.values().flat_map(AppPods::all);
    POD_IDENTITY_LABELS.iter().any(|label| selector.contains_key(label))
        && !pods.any(|pod| pod.labels.contains_all(selector))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewer_pods_lower_the_expected_endpoints() {
        use Reduction::{Displaced, ScaledDown};
        let app = Application { namespace: "shop".into(), kind: "StatefulSet".into(), name: "db".into() };
        let reductions = [None, Some(ScaledDown(2)), Some(ScaledDown(0)), Some(Displaced(2))];

        // Services for all three pods, for the replicas and for the primary.
        for (endpoints, expected) in [(3, [3, 2, 0, 2]), (2, [2, 1, 0, 1]), (1, [1, 1, 0, 0])] {
            let workload =
                WorkloadEndpoints { app: app.clone(), endpoints, outside: 3 - endpoints, is_touched: true };
            assert_eq!(reductions.map(|reduction| workload.expected(reduction)), expected);
        }
    }

    #[test]
    fn only_a_new_workload_makes_up_for_the_endpoints_of_another() {
        use crate::cluster::pod::{PodRow, sample_of};
        use crate::cluster::workload::apps::group_by_app;

        // A pod's letter is its workload. All pods are endpoints, and the run has touched `a` and `b`.
        let pods = |names: &str| -> Vec<PodRow> {
            names.split(' ').map(|name| sample_of("shop", &name[..1], name)).collect()
        };
        let earlier = pods("a1 a2 b1 c1");
        let ready = earlier.iter().map(|pod| &pod.key.name).collect();
        let service = ServiceKey::parse("shop/web").unwrap();
        let before = ServiceBefore::record(
            service,
            &ready,
            &group_by_app(&earlier, crate::base::time::Stamp(0)),
            |app| app.name != "c",
        );

        let cases = [
            ("a1 a3 b1", false),
            ("a1 b1 c1", true),
            ("a1 b1 b2", true),
            ("a1 b1 c1 c2", true),
            ("a1 b1 d1", false),
        ];
        for (names, is_worse) in cases {
            let now = pods(names);
            let ready = now.iter().map(|pod| &pod.key.name).collect();
            let trend =
                before.trend(&ready, &group_by_app(&now, crate::base::time::Stamp(0)), &BTreeMap::new());
            assert_eq!(matches!(trend, Trend::Worse(_)), is_worse, "{names}");
        }
    }
}
