//! Checks the health of applications other than the cluster's own critical components.

use super::pods::is_critical;
use super::{GateInput, Judged, judged};
use crate::domain::apps::{AppPods, Application, by_app, short, since};
use crate::domain::gate::Offender;
use crate::domain::pod::PodRow;
use crate::domain::text::count;
use std::collections::BTreeMap;
use std::time::Duration;

/// A pod that has been unready for less than this is assumed to be starting, unless it reports a waiting reason.
pub(super) const STARTS: Duration = Duration::from_mins(2);

/// Checks that every application has its desired number of Ready pods. System pods have their own check.
pub(super) fn applications(scene: &GateInput) -> Judged {
    let pods = scene.pods()?;
    let mut apps: BTreeMap<Application, AppPods<'_>> = by_app(pods.all());
    for size in &scene.sizes {
        apps.entry(size.app.clone()).or_default();
    }
    for pod in pods.all().filter(|pod| is_critical(pod)) {
        if let Some(app) = Application::of(pod) {
            apps.remove(&app);
        }
    }
    let total = apps.len();
    let offenders = apps.iter().filter_map(|(app, pods)| one(scene, app, pods)).collect();
    judged(offenders, count(total, "application"))
}

fn one(scene: &GateInput, app: &Application, pods: &AppPods<'_>) -> Option<Offender> {
    let size = scene.sizes.iter().find(|size| size.app == *app);
    let exist = pods.ready.len() + pods.others.len();
    let wants = size.map_or(exist, |size| size.wants);
    let failure = size.and_then(|size| size.failure.as_deref());
    let is_stuck = |pod: &&PodRow| {
        let says =
            pod.waiting.as_deref().is_some_and(|why| !matches!(why, "ContainerCreating" | "PodInitializing"));
        says || since(pod).is_some_and(|since| scene.clock.since(since) > STARTS)
    };
    let is_short = pods.ready.len() < wants
        && (failure.is_some() || pods.others.is_empty() || pods.others.iter().any(is_stuck));
    is_short.then(|| short(app, pods, wants, failure))
}
