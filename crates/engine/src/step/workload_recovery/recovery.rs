//! Reads the applications that a run has touched, and compares them with its baseline.

use crate::context::StepContext;
use crate::store::checkpoint::Checkpoint;
use pitstop_backend::Error;
use pitstop_domain::base::text::{abbreviate, pluralize};
use pitstop_domain::cluster::apps::{
    AppBefore, AppPods, Application, group_by_app, required_ready, under_replicated,
};
use pitstop_domain::{
    Failure, Kind, Offender, Outcome, SkipReason, StepKind, StepState, StepView, Text, cmd,
};
use std::collections::BTreeSet;

/// Returns how many pods of an application may be left waiting for a cordoned node.
fn tolerated_displacement(ctx: &StepContext) -> usize {
    match &ctx.shared.plan.resolve {
        Some(remedy) => remedy.announced_shortfall(),
        None if is_last_and_stays_cordoned(ctx) => usize::MAX,
        None => 0,
    }
}

/// Returns whether this is the run's last node and it stays cordoned, after a drain or because it was already
/// cordoned.
///
/// In that case no later step can make things worse for pods that can only run on a cordoned node.
fn is_last_and_stays_cordoned(ctx: &StepContext) -> bool {
    let plan = &ctx.shared.plan;
    let has_more = plan.steps.iter().skip(ctx.index).any(|step| step.kind == StepKind::Drain);
    let was_skipped = |step: &StepView| {
        matches!(step.state, StepState::Ended(Outcome::Skipped(SkipReason::NotNeeded(_)), _))
    };
    let stays_cordoned = plan.kind.rules().leaves_cordoned
        || plan.kind == Kind::Reboot && ctx.shared.events.any_step(StepKind::Cordon, was_skipped);
    stays_cordoned && plan.parent.is_none() && !has_more
}

/// How the applications differ from the run's baseline.
#[derive(Default)]
pub(super) struct Comparison {
    /// What the run has to wait for.
    pub offenders: Vec<Offender>,
    /// Describes the applications that only lack pods that need a drained node.
    unschedulable: Vec<String>,
    scaled_down: Vec<Application>,
    are_endpoints_forbidden: bool,
}

impl Comparison {
    /// States the result for `count` applications, of which none is an offender.
    pub fn describe_recovery(&self, ctx: &StepContext, count: usize) -> String {
        let mut parts = Vec::new();
        let unchanged = count - self.scaled_down.len();
        if !self.unschedulable.is_empty() {
            let when = match ctx.node() {
                Ok(node) => format!("{node} is schedulable ({})", cmd!("pitstop uncordon {}", node)),
                Err(_) => "a drained node is schedulable".to_owned(),
            };
            parts.push(format!("under-replicated until {when}: {}", self.unschedulable.join(", ")));
        } else if unchanged > 0 {
            parts.push(format!("as many Ready pods as before in {}", pluralize(unchanged, "application")));
        }

        if !self.scaled_down.is_empty() {
            parts.push(format!("deleted or scaled down: {}", abbreviate(&self.scaled_down, 3)));
        }
        if self.are_endpoints_forbidden {
            parts.push("endpoints not checked: the role may not list EndpointSlices".to_owned());
        }
        parts.join("; ")
    }
}

pub(super) async fn compare(ctx: &StepContext, before: &[AppBefore]) -> Result<Comparison, Failure> {
    let cluster = ctx.cluster();
    let may_be_displaced = tolerated_displacement(ctx);
    let namespaces: BTreeSet<&Text> = before.iter().map(|entry| &entry.app.namespace).collect();

    let Checkpoint { containers_before, boot_before, .. } = ctx.checkpoint();
    let rebooted = containers_before.filter(|before| boot_before.as_ref() == Some(&before.boot_id));
    let mut found = Comparison::default();
    for namespace in namespaces {
        let mut rows = ctx.retry("listing pods", || cluster.list_pods_in_namespace(namespace)).await?;
        for pod in &mut rows {
            pod.ready &= !rebooted.as_ref().is_some_and(|before| before.is_unchanged(pod));
        }

        let apps = group_by_app(&rows);
        let empty = AppPods::default();
        let required = |entry: &AppBefore| {
            let roll = ctx.shared.siblings.as_ref();
            let displaced = roll.map_or(0, |roll| roll.displaced_pods(&ctx.shared.plan.nodes, &entry.app));
            entry.ready.saturating_sub(displaced)
        };

        let in_namespace = before.iter().filter(|entry| entry.app.namespace == *namespace);
        let candidates = in_namespace.map(|entry| (entry, apps.get(&entry.app).unwrap_or(&empty)));
        let candidates: Vec<_> =
            candidates.filter(|(entry, pods)| pods.ready.len() < required(entry)).collect();

        let mut is_scaled_down = false;
        for (entry, pods) in candidates {
            let fetched = cluster.fetch_app_size(&entry.app, entry.api_version.as_deref()).await;
            let size = fetched.as_ref().ok().and_then(Option::as_ref);
            let needed = required_ready(required(entry), size.map(|size| size.desired));
            if needed < required(entry) {
                is_scaled_down = true;
                found.scaled_down.push(entry.app.clone());
            }

            let ready = pods.ready.len();
            let unplaced = pods.unready.iter().filter(|pod| pod.unschedulable_reason().is_some()).count();
            if ready < needed && ready + unplaced.min(may_be_displaced) >= needed {
                found.unschedulable.push(format!("{} ({ready}/{needed} pods Ready)", entry.app));
            } else if ready < needed {
                let failure = size.and_then(|size| size.failure.as_deref());
                let total = size.map_or(needed.max(ready + pods.unready.len()), |size| size.desired);
                let mut offender = under_replicated(&entry.app, pods, total, failure);
                if let Err(error) = &fetched {
                    offender.what.push_str(&format!("; its desired size is unknown ({error})"));
                }
                found.offenders.push(offender);
            }
        }

        if found.offenders.is_empty() && found.unschedulable.is_empty() && !is_scaled_down {
            match find_degraded_services(ctx, namespace).await {
                Ok(services) => found.offenders.extend(services),
                // The endpoints are optional for a role, and the run may have been resumed with another one.
                Err(error) if error.code == Some(403) => found.are_endpoints_forbidden = true,
                Err(error) => {
                    let problem = format!("has endpoints that could not be read ({error})");
                    found.offenders.push(Offender::new("Namespace", namespace.as_str(), problem));
                }
            }
        }
    }
    Ok(found)
}

/// Returns the Services in `namespace` that have fewer ready endpoints than before. Returns none while other
/// node runs are active.
async fn find_degraded_services(ctx: &StepContext, namespace: &Text) -> Result<Vec<Offender>, Error> {
    let all = ctx.checkpoint().endpoints;
    let service_name =
        |service: &String| Some(service.strip_prefix(namespace.as_str())?.strip_prefix('/')?.to_owned());
    let before: Vec<(String, usize)> =
        all.iter().filter_map(|(service, previous)| Some((service_name(service)?, *previous))).collect();
    if before.is_empty() || !ctx.shared.siblings().is_empty() {
        return Ok(Vec::new());
    }

    let ready = ctx.cluster().list_ready_endpoints(namespace).await?;
    let current = |name: &String| ready.get(name).map_or(0, Vec::len);
    let mut lost = Vec::new();
    for (name, previous) in before {
        if current(&name) < previous && ctx.cluster().service_exists(namespace, &name).await.unwrap_or(true) {
            lost.push((name, previous));
        }
    }

    let offenders = lost.into_iter().map(|(name, previous)| {
        if let Some(siblings) = &ctx.shared.siblings {
            siblings.expect_endpoints(format!("{namespace}/{name}"), previous);
        }
        let problem = format!("has {} of {previous} ready endpoints", current(&name));
        let command = cmd!("kubectl -n {} describe service {}", namespace, name);
        let hint = format!("make sure that its selector matches Ready pods: {command}");
        Offender::new("Service", name, problem).in_namespace(namespace).hint(hint)
    });
    Ok(offenders.collect())
}
