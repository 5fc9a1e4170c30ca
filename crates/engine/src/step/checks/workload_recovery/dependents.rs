//! Follows the applications beside a database that a reboot takes down. They have no pod on the node, but may not
//! recover from that outage by themselves.

use crate::context::StepContext;
use pitstop_domain::cluster::workload::apps::{AppBefore, AppPods, Application, under_replicated};
use pitstop_domain::{Offender, PodRow, Stamp, Text};
use std::collections::{BTreeMap, BTreeSet};

/// Each of them is journaled.
const MAX_DEPENDENTS: usize = 30;

type Apps<'a> = BTreeMap<Application, AppPods<'a>>;

/// Returns the healthy neighbors of the applications with data that have all their Ready pods among the `local` ones.
pub(super) fn find(local: &Apps<'_>, all: &Apps<'_>, now: Stamp) -> Vec<AppBefore> {
    let goes_down = |(app, pods): &(&Application, &AppPods<'_>)| {
        let has_data = pods.ready.iter().any(|pod| pod.may_hold_data() && !pod.is_daemon());
        has_data && all.get(*app).is_some_and(|everywhere| everywhere.ready.len() == pods.ready.len())
    };
    let namespaces: BTreeSet<&Text> = local.iter().filter(goes_down).map(|(app, _)| &app.namespace).collect();

    let is_dependent = |(app, pods): &(&Application, &AppPods<'_>)| {
        let is_healthy = pods.unready.is_empty() && !pods.all().any(PodRow::is_daemon);
        namespaces.contains(&app.namespace) && !local.contains_key(*app) && is_healthy
    };
    let dependents = all.iter().filter(is_dependent).take(MAX_DEPENDENTS);
    dependents.map(|(app, pods)| AppBefore::of(app, pods).first(pods, now)).collect()
}

/// Reports an application that has lost every Ready pod since `before`, unless it has been released or removed.
pub(super) fn judge(ctx: &StepContext, before: &AppBefore, pods: &AppPods<'_>) -> Option<Offender> {
    let is_down = pods.ready.is_empty() && !pods.unready.is_empty();
    if !is_down || pods.all().any(|pod| before.is_release(pod)) {
        return None;
    }

    // The roll then checks it again before it continues.
    if let Some(roll) = &ctx.shared.roll {
        roll.raise_baseline(&mut [before.clone()]);
    }
    Some(under_replicated(&before.app, pods, pods.unready.len(), None))
}
