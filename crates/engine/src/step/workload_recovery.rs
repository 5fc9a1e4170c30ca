//! Waits for the applications that had pods on a node to recover before the next node starts.
//!
//! Each application must have as many Ready pods as before, and its Services as many endpoints. Shortfalls
//! that predate the run are logged up front and ignored.

use crate::check::gate::DetailCache;
use crate::context::{StepContext, StepResult};
use crate::store::checkpoint::Checkpoint;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::{abbreviate, join, pluralize};
use pitstop_domain::cluster::apps::{
    AppBefore, AppPods, Application, MAX_STARTUP_TIME, group_by_app, recovery_timeout, required_ready,
    under_replicated,
};
use pitstop_domain::{
    Failure, Gate, GateId, Kind, NodeName, Offender, Outcome, PodRow, Progress, SkipReason, Step, StepKind,
    StepState, StepView, Text, Verdict, cmd,
};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Plans the workload recovery step for `node`.
pub(crate) fn plan(node: &NodeName) -> Step {
    let what = format!("wait for the applications that ran on {node} to regain their Ready pod count");
    let command = cmd!("kubectl get deployments,statefulsets,daemonsets -A; kubectl get endpointslices -A");
    Step {
        timeout: step_timeout(),
        may_skip: true,
        ..Step::for_node(StepKind::WorkloadRecovery, node, what, command)
    }
}

/// Leaves enough time for the step's internal timeout to expire first.
pub(crate) fn step_timeout() -> Duration {
    recovery_timeout(MAX_STARTUP_TIME) + MAX_STARTUP_TIME
}

/// Plans a single workload recovery step for several nodes.
pub(crate) fn plan_for_nodes(nodes: &[NodeName]) -> Step {
    Step { node: None, ..plan(&join(nodes, ", ").into()) }
}

/// Records the Ready pod counts of the applications on `node` before it is changed. `pods` must include the
/// pods on all nodes.
pub(crate) async fn record_app_baseline<'a>(
    ctx: &StepContext,
    node: &NodeName,
    pods: impl Iterator<Item = &'a PodRow> + Clone,
) -> Result<(), Failure> {
    let is_on_node = |pod: &&PodRow| pod.node.as_ref() == Some(node);
    let local_apps = group_by_app(pods.clone().filter(is_on_node));
    let namespaces: BTreeSet<&Text> = local_apps.keys().map(|app| &app.namespace).collect();
    let all = group_by_app(pods.filter(|pod| namespaces.contains(&pod.key.namespace)));

    let mut baseline = ctx.checkpoint().apps;
    let affected = || all.iter().filter(|(app, _)| local_apps.contains_key(app));
    for (app, pods) in affected() {
        let is_new = !baseline.iter().any(|before| before.app == *app);
        let ready = pods.ready.len();
        let starts_in = pods.startup_time();
        let api_version = pods.custom_api_version();
        baseline.extend(is_new.then(|| AppBefore { app: app.clone(), ready, starts_in, api_version }));
    }

    if let Some(siblings) = &ctx.shared.siblings {
        let on_node = local_apps.iter().map(|(app, pods)| (app.clone(), pods.ready.len()));
        siblings.record_node_pods(node, on_node, &mut baseline);
    }

    // An application that lost Ready pods during this run is not excused.
    let is_excused = |app: &Application, pods: &AppPods<'_>| {
        !pods.unready.is_empty()
            && baseline.iter().any(|entry| entry.app == *app && entry.ready <= pods.ready.len())
    };
    let degraded = affected().filter(|(app, pods)| is_excused(app, pods)).map(|(app, pods)| {
        format!("{app} ({}/{} Ready)", pods.ready.len(), pods.ready.len() + pods.unready.len())
    });
    let degraded = join(degraded, ", ");
    if !degraded.is_empty() {
        ctx.note(format!("ignoring applications that are already under-replicated: {degraded}")).await;
    }
    ctx.save(|checkpoint| checkpoint.apps = baseline)
}

/// Compares the applications with the run's baseline once, and returns the result as the finding
/// `applications`.
pub(crate) async fn check(ctx: &StepContext) -> Result<Gate, Failure> {
    let offenders = compare(ctx, &ctx.checkpoint().apps).await?.offenders;
    Ok(finding(ctx, offenders, &mut DetailCache::default()).await)
}

async fn finding(ctx: &StepContext, offenders: Vec<Offender>, details: &mut DetailCache) -> Gate {
    if offenders.is_empty() {
        return GateId::Applications.gate(Verdict::Passed, "no application is under-replicated", now());
    }
    let mut gates = [GateId::Applications.failed(offenders, now())];
    details.annotate(ctx.cluster(), &mut gates).await;
    let [gate] = gates;
    gate
}

/// Polls until the applications have recovered or the timeout expires.
pub(crate) async fn wait_for_recovery(ctx: &StepContext) -> StepResult {
    let before = ctx.checkpoint().apps;
    if before.is_empty() {
        return Ok(Outcome::not_needed("no applications were affected"));
    }
    let started = Instant::now();
    let mut details = DetailCache::default();

    loop {
        let is_accepted = ctx.shared.accepted.contains(&GateId::Applications, ctx.step.kind);
        let comparison = compare(ctx, &before).await?;
        let offenders = &comparison.offenders;
        if offenders.is_empty() && ctx.shared.events.with_step(ctx.index, |step| !step.gates.is_empty()) {
            // Replace the finding of the earlier attempt.
            ctx.emit_gate(finding(ctx, Vec::new(), &mut details).await).await;
        }
        if offenders.is_empty() {
            return Ok(Outcome::Done(comparison.describe_recovery(ctx, before.len())));
        }

        let lagging = before.iter().filter(|entry| is_offender(entry, offenders));
        let startup_time = lagging.map(|entry| entry.starts_in).max().unwrap_or_default();
        let base_timeout = if is_accepted { Duration::ZERO } else { recovery_timeout(startup_time) };
        let timeout = base_timeout + ctx.extra_time();
        let gate = finding(ctx, comparison.offenders, &mut details).await;
        if started.elapsed() >= timeout {
            return handle_timeout(ctx, gate).await;
        }

        ctx.progress(Progress {
            text: format!("{} under-replicated", pluralize(gate.offenders.len(), "application")),
            items: gate.offenders.iter().map(|entry| entry.line(now())).collect(),
            deadline: Some(now().plus(timeout.saturating_sub(started.elapsed()))),
            ..Progress::default()
        });
        ctx.sleep_poll_interval().await;
    }
}

fn is_offender(entry: &AppBefore, offenders: &[Offender]) -> bool {
    let matches_app = |offender: &Offender| {
        offender.name == entry.app.name.as_str()
            && offender.namespace.as_deref() == Some(entry.app.namespace.as_str())
    };
    offenders.iter().any(matches_app)
}

/// Reports the applications that are still under-replicated. They stay in the baseline, for a resume and for
/// later nodes.
async fn handle_timeout(ctx: &StepContext, gate: Gate) -> StepResult {
    // A notification quotes the outcome, and its readers may not be allowed to read a pod's log.
    let without_log = |entry: &Offender| Offender { log: None, ..entry.clone() }.line(gate.at);
    let lines: Vec<String> = gate.offenders.iter().map(without_log).collect();

    let is_accepted = ctx.submit_gate(gate).await;
    Ok(if is_accepted { Outcome::Done(lines.join("; ")) } else { Outcome::Warned(lines.join("; ")) })
}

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
struct Comparison {
    /// What the run has to wait for.
    offenders: Vec<Offender>,
    /// Describes the applications that only lack pods that need a drained node.
    unschedulable: Vec<String>,
    scaled_down: Vec<Application>,
    are_endpoints_forbidden: bool,
}

impl Comparison {
    /// States the result for `count` applications, of which none is an offender.
    fn describe_recovery(&self, ctx: &StepContext, count: usize) -> String {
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

async fn compare(ctx: &StepContext, before: &[AppBefore]) -> Result<Comparison, Failure> {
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
