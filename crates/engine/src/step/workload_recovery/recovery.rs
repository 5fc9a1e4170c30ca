//! Reads the applications that a run has touched, and compares them with its baseline.

use crate::context::StepContext;
use crate::store::checkpoint::Checkpoint;
use pitstop_backend::clock::now;
use pitstop_backend::kube::ReadyEndpoint;
use pitstop_domain::base::text::{abbreviate, pluralize};
use pitstop_domain::cluster::apps::{
    AppBefore, AppPods, AppSize, Application, group_by_app, under_replicated,
};
use pitstop_domain::health::record::{
    self, Health, HealthChange, HealthRecord, Reading, Readings, ServiceHealth, ServiceKey, Subject, Trend,
    WorkloadHealth,
};
use pitstop_domain::{
    Failure, FailureKind, Kind, Offender, Outcome, PodRow, SkipReason, StepKind, StepState, StepView, Text,
    cmd,
};
use std::collections::{BTreeMap, BTreeSet};

const MAX_LISTED: usize = 3;

/// The endpoints of a namespace, by the name of their Service.
type ReadyEndpoints = BTreeMap<String, Vec<ReadyEndpoint>>;

/// Returns how many of an application's `unplaced` pods, which no node can take, the run may leave behind.
fn tolerated_displacement(ctx: &StepContext, unplaced: usize) -> usize {
    if let Some(remedy) = &ctx.shared.plan.resolve {
        // The user has confirmed a remedy for a PDB, and with it this many missing pods.
        unplaced.min(remedy.announced_shortfall())
    } else if is_last_node(ctx) && stays_cordoned(ctx) {
        // They may need this node, and no later step can make things worse for them.
        unplaced
    } else {
        0
    }
}

fn is_last_node(ctx: &StepContext) -> bool {
    let plan = &ctx.shared.plan;
    let is_part_of_roll = plan.parent.is_some();
    let has_later_drain = plan.steps.iter().skip(ctx.index).any(|step| step.kind == StepKind::Drain);
    !is_part_of_roll && !has_later_drain
}

fn stays_cordoned(ctx: &StepContext) -> bool {
    let kind = ctx.shared.plan.kind;
    if kind.rules().leaves_cordoned {
        return true;
    }

    // A reboot keeps a cordon that it has found, in which case it has skipped its own.
    let was_not_needed = |step: &StepView| {
        matches!(step.state, StepState::Ended(Outcome::Skipped(SkipReason::NotNeeded(_)), _))
    };
    kind == Kind::Reboot && ctx.shared.events.any_step(StepKind::Cordon, was_not_needed)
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

/// An application before the run and now.
struct AppState<'a> {
    app: &'a Application,
    earlier: WorkloadHealth,
    current: WorkloadHealth,
    pods: AppPods<'a>,
    /// Read only if the application has fewer Ready pods than before.
    size: Result<Option<AppSize>, pitstop_backend::Error>,
}

impl<'a> AppState<'a> {
    async fn read(ctx: &StepContext, entry: &'a AppBefore, pods: AppPods<'a>) -> Self {
        let app = &entry.app;
        let pods = pods.demote(|pod| pod.is_crashing(now()));
        let earlier = expected_health(ctx, entry);
        let mut size = Ok(None);
        if pods.ready.len() < earlier.ready {
            size = ctx.cluster().fetch_app_size(app, entry.api_version.as_deref()).await;
        }

        let desired = if let Ok(Some(size)) = &size { Some(size.desired) } else { None };
        Self { app, earlier, current: WorkloadHealth::of(app, &pods, desired), pods, size }
    }

    /// Returns how many pods must be Ready: as many as before, or fewer after a scale-down.
    fn required(&self) -> usize {
        self.current.required_ready(&self.earlier)
    }

    /// Counts the pods that no node can take.
    fn unplaced(&self) -> usize {
        self.pods.unready.iter().filter(|pod| pod.unschedulable_reason().is_some()).count()
    }

    fn to_offender(&self) -> Offender {
        let Self { app, pods, .. } = self;
        let estimated_size = self.required().max(pods.ready.len() + pods.unready.len());
        match &self.size {
            Ok(Some(size)) => under_replicated(app, pods, size.desired, size.failure.as_deref()),
            Ok(None) => under_replicated(app, pods, estimated_size, None),
            Err(error) => {
                let mut offender = under_replicated(app, pods, estimated_size, None);
                offender.what.push_str(&format!("; its desired size is unknown ({error})"));
                offender
            }
        }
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
    fn add(&mut self, AppState { app, pods, .. }: &AppState<'_>) {
        // A Deployment's pods are alike, so the remaining ones show its Services. Others may each have their own.
        self.may_be_any |= app.kind.as_str() != "Deployment" || pods.ready.is_empty();
        self.pods.extend(pods.ready.iter().map(|pod| pod.key.name.clone()));
    }

    fn covers(&self, endpoints: &[ReadyEndpoint]) -> bool {
        endpoints.iter().filter_map(|it| it.pod.as_ref()).any(|pod| self.pods.contains(pod))
    }
}

impl Recovery {
    pub async fn read(ctx: &StepContext, apps: &[AppBefore]) -> Result<Self, Failure> {
        let mut recovery = Self::default();
        let namespaces: BTreeSet<&Text> = apps.iter().map(|entry| &entry.app.namespace).collect();
        for namespace in namespaces {
            let pods = list_pods(ctx, namespace).await?;
            let mut pods_by_app = group_by_app(&pods);
            let offender_count_before = recovery.offenders.len();
            let mut excused = ExcusedServices::default();
            for entry in apps.iter().filter(|entry| entry.app.namespace == *namespace) {
                let pods = pods_by_app.remove(&entry.app).unwrap_or_default();
                recovery.add_app(ctx, &AppState::read(ctx, entry, pods).await, &mut excused);
            }

            // Endpoints follow the pods, so they add nothing while an application here lacks some.
            let have_pods_recovered = recovery.offenders.len() == offender_count_before;
            if have_pods_recovered {
                recovery.compare_services(ctx, namespace, &excused).await;
            }
        }
        Ok(recovery)
    }

    fn add_app(&mut self, ctx: &StepContext, reading: &AppState<'_>, excused: &mut ExcusedServices) {
        let app = reading.app;
        let required = reading.required();
        if required < reading.earlier.ready {
            self.scaled_down.push(app.clone());
            excused.add(reading);
        }

        let trend = reading.current.trend_since(&reading.earlier);
        if let Trend::Unstable(text) = &trend {
            self.unstable.push(format!("{app} {text}"));
        }
        if !trend.is_worse_or_unknown() {
            return;
        }

        let ready = reading.pods.ready.len();
        let lacks_only_tolerated_pods = ready + tolerated_displacement(ctx, reading.unplaced()) >= required;
        if lacks_only_tolerated_pods {
            self.unschedulable.push(format!("{app} ({ready}/{required} pods Ready)"));
            excused.add(reading);
        } else {
            self.offenders.push(reading.to_offender());
        }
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

        let services = match ctx.cluster().list_ready_endpoints(namespace).await {
            Ok(endpoints) => {
                earlier.retain(|key, _| !excused.covers(endpoints_of(&endpoints, key)));
                read_services(ctx, &earlier, &endpoints).await
            }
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
            if containers.is_unchanged(pod) {
                pod.ready = false;
            }
        }
    }
    Ok(pods)
}

fn endpoints_of<'a>(endpoints: &'a ReadyEndpoints, key: &ServiceKey) -> &'a [ReadyEndpoint] {
    endpoints.get(key.name.as_str()).map_or(&[], Vec::as_slice)
}

/// Returns the current state of the Services that had the `earlier` numbers of endpoints.
async fn read_services(
    ctx: &StepContext,
    earlier: &BTreeMap<ServiceKey, usize>,
    endpoints: &ReadyEndpoints,
) -> Readings<ServiceKey, ServiceHealth> {
    let mut services = Readings::default();
    for (key, earlier_count) in earlier {
        let count = endpoints_of(endpoints, key).len();
        // A Service that cannot be read may still exist, so it is not excused.
        let is_deleted = count < *earlier_count
            && !ctx.cluster().service_exists(&key.namespace, &key.name).await.unwrap_or(true);
        let reading =
            if is_deleted { Reading::Absent } else { Reading::Known(ServiceHealth { endpoints: count }) };
        services.insert(key.clone(), reading);
    }
    services
}
