//! Reads the applications that a run has touched, and compares them with its baseline.

use crate::context::StepContext;
use crate::store::checkpoint::Checkpoint;
use pitstop_domain::base::text::{abbreviate, pluralize};
use pitstop_domain::cluster::apps::{
    AppBefore, AppPods, AppSize, Application, group_by_app, under_replicated,
};
use pitstop_domain::health::record::{
    self, HealthChange, HealthRecord, Reading, Readings, ServiceHealth, ServiceKey, Subject, Trend,
    WorkloadHealth,
};
use pitstop_domain::{
    Failure, FailureKind, Kind, Offender, Outcome, PodRow, SkipReason, StepKind, StepState, StepView, Text,
    cmd,
};
use std::collections::{BTreeMap, BTreeSet};

const MAX_LISTED: usize = 3;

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

/// How far the applications have recovered.
#[derive(Default)]
pub(super) struct Recovery {
    /// What the run has to wait for.
    pub offenders: Vec<Offender>,
    /// Describes the applications that only lack pods that need a drained node.
    unschedulable: Vec<String>,
    scaled_down: Vec<Application>,
    /// Describes the applications whose pods are Ready, but have restarted repeatedly.
    unstable: Vec<String>,
    /// Why the endpoints were not checked.
    unchecked: Option<String>,
}

/// An application as it is now.
struct Current<'a> {
    pods: AppPods<'a>,
    /// Read only if the application has fewer Ready pods than before.
    size: Result<Option<AppSize>, pitstop_backend::Error>,
}

impl Current<'_> {
    /// Counts the pods that no node can take.
    fn unplaced(&self) -> usize {
        self.pods.unready.iter().filter(|pod| pod.unschedulable_reason().is_some()).count()
    }

    fn to_offender(&self, app: &Application, required: usize) -> Offender {
        let Self { pods, size } = self;
        let known = size.as_ref().ok().and_then(Option::as_ref);
        let total = known.map_or(required.max(pods.ready.len() + pods.unready.len()), |size| size.desired);
        let mut offender = under_replicated(app, pods, total, known.and_then(|size| size.failure.as_deref()));
        if let Err(error) = size {
            offender.what.push_str(&format!("; its desired size is unknown ({error})"));
        }
        offender
    }
}

/// The Services of a namespace that rightly have fewer endpoints, because their application was scaled down or
/// needs a drained node.
#[derive(Default)]
struct ExcusedServices {
    /// A Service is excused if one of these pods is among its endpoints.
    pods: BTreeSet<Text>,
    /// Whether it is unknown which Services have lost endpoints for such a reason.
    may_be_any: bool,
}

impl ExcusedServices {
    fn add(&mut self, app: &Application, pods: &AppPods<'_>) {
        // A Deployment's pods are alike, so the remaining ones show its Services. Others may each have their own.
        self.may_be_any |= app.kind.as_str() != "Deployment" || pods.ready.is_empty();
        self.pods.extend(pods.ready.iter().map(|pod| pod.key.name.clone()));
    }
}

impl Recovery {
    pub async fn read(ctx: &StepContext, apps: &[AppBefore]) -> Result<Self, Failure> {
        let mut recovery = Self::default();
        let namespaces: BTreeSet<&Text> = apps.iter().map(|entry| &entry.app.namespace).collect();
        for namespace in namespaces {
            let local: Vec<&AppBefore> =
                apps.iter().filter(|entry| entry.app.namespace == *namespace).collect();
            let offenders_elsewhere = recovery.offenders.len();
            let excused = recovery.compare_workloads(ctx, &local, &list_pods(ctx, namespace).await?).await;

            // Endpoints follow the pods, so they add nothing while an application here lacks some.
            let have_pods_recovered = recovery.offenders.len() == offenders_elsewhere;
            if have_pods_recovered {
                recovery.compare_services(ctx, namespace, &excused).await;
            }
        }
        Ok(recovery)
    }

    async fn compare_workloads(
        &mut self,
        ctx: &StepContext,
        apps: &[&AppBefore],
        pods: &[PodRow],
    ) -> ExcusedServices {
        let mut pods = group_by_app(pods);
        let mut excused = ExcusedServices::default();
        let mut before = HealthRecord::default();
        let mut after = HealthRecord::default();
        let mut current = BTreeMap::new();
        for entry in apps {
            let app = &entry.app;
            let earlier = expected_health(ctx, entry);
            let pods = pods.remove(app).unwrap_or_default();
            let mut size = Ok(None);
            if pods.ready.len() < earlier.ready {
                size = ctx.cluster().fetch_app_size(app, entry.api_version.as_deref()).await;
            }

            let desired = size.as_ref().ok().and_then(Option::as_ref).map(|size| size.desired);
            let health = WorkloadHealth::of(app, &pods, desired);
            let required = health.required_ready(&earlier);
            if required < earlier.ready {
                self.scaled_down.push(app.clone());
                excused.add(app, &pods);
            }

            before.workloads.insert(app.clone(), Reading::Known(earlier));
            after.workloads.insert(app.clone(), Reading::Known(health));
            current.insert(Subject::Workload(app.clone()), (app, required, Current { pods, size }));
        }

        for HealthChange { subject, trend } in record::compare(&before, &after) {
            let Some((app, required, current)) = current.get(&subject) else { continue };
            if let Trend::Unstable(text) = &trend {
                self.unstable.push(format!("{app} {text}"));
            }
            if !trend.is_worse_or_unknown() {
                continue;
            }

            let ready = current.pods.ready.len();
            let waiting_for_node = current.unplaced().min(tolerated_displacement(ctx));
            let lacks_only_those = ready + waiting_for_node >= *required;
            if lacks_only_those {
                self.unschedulable.push(format!("{app} ({ready}/{required} pods Ready)"));
                excused.add(app, &current.pods);
            } else {
                self.offenders.push(current.to_offender(app, *required));
            }
        }
        excused
    }

    /// Other node runs take endpoints away, so nothing is compared while one is active.
    async fn compare_services(&mut self, ctx: &StepContext, namespace: &Text, excused: &ExcusedServices) {
        let saved = ctx.checkpoint().endpoints;
        let services = saved.iter().filter_map(|(path, count)| Some((ServiceKey::parse(path)?, *count)));
        let mut earlier: BTreeMap<ServiceKey, usize> =
            services.filter(|(key, _)| key.namespace == *namespace).collect();
        let is_other_node_active = !ctx.shared.siblings().is_empty();
        if earlier.is_empty() || is_other_node_active {
            return;
        }
        if excused.may_be_any {
            self.unchecked = Some(format!("an application in {namespace} is meant to have fewer pods"));
            return;
        }

        let services = match read_services(ctx, namespace, &mut earlier, excused).await {
            Ok(services) => services,
            // The endpoints are optional for a role, and the baseline may be that of another user.
            Err(error) if error.kind == FailureKind::Forbidden && ctx.shared.is_resumed => {
                self.unchecked = Some("the role may not list EndpointSlices".to_owned());
                return;
            }
            Err(error) => Readings::unreadable(error.to_string()),
        };
        let counts = earlier.iter().map(|(key, count)| (key.clone(), ServiceHealth { endpoints: *count }));
        let before = HealthRecord { services: Readings::complete(counts), ..HealthRecord::default() };
        let after = HealthRecord { services, ..HealthRecord::default() };

        for HealthChange { subject, trend } in record::compare(&before, &after) {
            let Subject::Service(key) = subject else { continue };
            let offender =
                |problem| Offender::new("Service", key.name.as_str(), problem).in_namespace(namespace);
            match trend {
                Trend::Worse(problem) => {
                    // The later nodes of a roll must not take the reduced count as their baseline.
                    if let (Some(roll), Some(count)) = (&ctx.shared.roll, earlier.get(&key)) {
                        roll.expect_endpoints(key.to_string(), *count);
                    }
                    let command = cmd!("kubectl -n {} describe service {}", namespace, key.name);
                    let hint = format!("make sure that its selector matches Ready pods: {command}");
                    self.offenders.push(offender(problem).hint(hint));
                }
                Trend::Unknown(cause) => {
                    self.offenders.push(offender(format!("has endpoints that could not be read ({cause})")));
                }
                Trend::NoWorse { .. } | Trend::Unstable(_) | Trend::Deleted | Trend::NotChecked(_) => {}
            }
        }
    }

    /// States the result for `count` applications, of which none is an offender.
    pub fn describe(&self, ctx: &StepContext, count: usize) -> String {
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
            parts.push(format!("deleted or scaled down: {}", abbreviate(&self.scaled_down, MAX_LISTED)));
        }
        if !self.unstable.is_empty() {
            parts.push(abbreviate(&self.unstable, MAX_LISTED));
        }
        if let Some(cause) = &self.unchecked {
            parts.push(format!("endpoints not checked: {cause}"));
        }
        parts.join("; ")
    }
}

/// Returns the baseline of an application, without the pods that the roll's other nodes have displaced.
fn expected_health(ctx: &StepContext, entry: &AppBefore) -> WorkloadHealth {
    let roll = ctx.shared.roll.as_ref();
    let displaced = roll.map_or(0, |roll| roll.displaced_pods(&ctx.shared.plan.nodes, &entry.app));
    WorkloadHealth {
        restarts: entry.restarts,
        ..WorkloadHealth::with_ready(entry.ready.saturating_sub(displaced))
    }
}

/// A pod whose status dates from before the reboot does not count as Ready.
async fn list_pods(ctx: &StepContext, namespace: &Text) -> Result<Vec<PodRow>, Failure> {
    let mut pods = ctx.retry("listing pods", || ctx.cluster().list_pods_in_namespace(namespace)).await?;

    // The containers count only if they were recorded in the boot that this run has ended.
    let Checkpoint { containers_before, boot_before, .. } = ctx.checkpoint();
    if let Some(containers) = containers_before
        && boot_before.as_ref() == Some(&containers.boot_id)
    {
        for pod in &mut pods {
            pod.ready &= !containers.is_unchanged(pod);
        }
    }
    Ok(pods)
}

/// Reads the Services in `earlier`, from which it removes the excused ones.
async fn read_services(
    ctx: &StepContext,
    namespace: &Text,
    earlier: &mut BTreeMap<ServiceKey, usize>,
    excused: &ExcusedServices,
) -> Result<Readings<ServiceKey, ServiceHealth>, pitstop_backend::Error> {
    let cluster = ctx.cluster();
    let ready = cluster.list_ready_endpoints(namespace).await?;
    earlier.retain(|key, _| {
        let endpoints = ready.get(key.name.as_str()).into_iter().flatten();
        !endpoints.filter_map(|it| it.pod.as_ref()).any(|pod| excused.pods.contains(pod))
    });

    let mut services = Readings::default();
    for (key, count) in earlier.iter() {
        let endpoints = ready.get(key.name.as_str()).map_or(0, Vec::len);
        let is_deleted =
            endpoints < *count && !cluster.service_exists(namespace, &key.name).await.unwrap_or(true);
        let reading = if is_deleted { Reading::Absent } else { Reading::Known(ServiceHealth { endpoints }) };
        services.insert(key.clone(), reading);
    }
    Ok(services)
}
