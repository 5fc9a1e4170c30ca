//! Decides which applications must show that they work on an updated node before a roll updates the next one.

use super::relapse::Judge;
use crate::context::StepContext;
use pitstop_domain::cluster::workload::apps::{AppBefore, AppPods, Application};
use pitstop_domain::{PodRow, Text};
use std::collections::{BTreeMap, BTreeSet};

/// The applications that the drains in progress have displaced.
pub(super) struct Displaced {
    apps: BTreeSet<Application>,
    /// Those of which the plan has shown that a pod cannot move.
    pinned: BTreeSet<Application>,
    /// Those that wait for a new node, and not for a drained one.
    requesting: BTreeSet<Application>,
}

impl Displaced {
    pub fn new(ctx: &StepContext) -> Self {
        let checkpoint = ctx.checkpoint();
        let mut apps = ctx.shared.roll.as_ref().map(|roll| roll.displaced_apps()).unwrap_or_default();
        apps.extend(checkpoint.recovery.apps.into_iter().map(|before| before.app));
        Self {
            apps,
            pinned: checkpoint
                .forecast
                .planned_harm
                .into_values()
                .flat_map(|planned| planned.pinned)
                .collect(),
            requesting: checkpoint.drain.node_requesters.into_iter().collect(),
        }
    }

    pub fn contains(&self, app: &Application) -> bool {
        self.apps.contains(app)
    }

    pub fn namespaces(&self) -> impl Iterator<Item = &Text> {
        self.apps.iter().map(|app| &app.namespace)
    }

    /// Returns an application whose pod is down until a drained node is back. Others may be waiting for it.
    pub fn find_stranded<'a>(
        &self,
        baseline: &'a [AppBefore],
        pods: &BTreeMap<Application, AppPods<'_>>,
        judge: &Judge,
    ) -> Option<&'a Application> {
        let none = AppPods::default();
        let is_stranded = |before: &&AppBefore| {
            let app = &before.app;
            let pods = pods.get(app).unwrap_or(&none);
            let may_count =
                self.contains(app) && !self.requesting.contains(app) && !judge.accepted.contains(app);
            // An operator may not recreate a pinned pod while its node is cordoned.
            may_count && before.is_short(pods) && (self.pinned.contains(app) || before.has_stranded_pod(pods))
        };
        baseline.iter().find(is_stranded).map(|before| &before.app)
    }

    /// Returns whether the lack of a stranded pod can explain the trouble of `app`. It cannot if the pod in trouble
    /// has not just moved, and others still work.
    pub fn may_need_stranded(&self, app: &Application, pods: &AppPods<'_>) -> bool {
        let has_moved = self.contains(app) && !pods.all().any(PodRow::is_daemon);
        has_moved || pods.ready.is_empty()
    }
}
