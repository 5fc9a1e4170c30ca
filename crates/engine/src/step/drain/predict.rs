//! The step that forecasts a drain before anything is changed.

use crate::check::asides::WantedAsides;
use crate::check::forecast::{
    Depth, DrainForecast, describe_pod, forecast_inspecting, format_pod_line, summarize_pods,
};
use crate::check::scaling::{self, SurgePreview};
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use crate::step::guard::consent::judge_findings;
use pitstop_backend::clock::now;
use pitstop_domain::BudgetKey;
use pitstop_domain::PodRow;
use pitstop_domain::base::text::{abbreviate, join, pluralize};
use pitstop_domain::cluster::inspection::Hazard;
use pitstop_domain::cluster::workload::outlook::is_newly_unready;
use pitstop_domain::forecast::drain::{ForecastInput, WarningKind};
use pitstop_domain::health::acceptance::Acceptances;
use pitstop_domain::health::drain_findings::{AppFinding, app_findings, findings};
use pitstop_domain::health::owners::OwnerSurvey;
use pitstop_domain::remedy::budgets_blocking;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::run::progress::ForecastBlock;
use pitstop_domain::run::progress::PodForecast;
use pitstop_domain::run::summary::describe_limit;
use pitstop_domain::{
    DrainOptions, DrainVerdict, Expectation, Failure, Forecast, GateId, Kind, NodeName, Outcome, PodClass,
    PodKey, Progress, Replacement, Roll, RunChange, Severity, Step, StepKind, Text, cmd,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Plans the drain forecast for `node`.
pub(crate) fn plan(node: &NodeName, drain: &DrainOptions) -> Step {
    let what = format!("forecast whether each pod on {node} is evicted, stays or is blocked");
    let command = cmd!("kubectl drain {} {} --dry-run=server; kubectl get pdb -A", node, *drain);
    Step {
        unchecked: vec!["whether an autoscaler with headroom adds a node that fits".to_owned()],
        ..Step::for_node(StepKind::Predict, node, what, command)
    }
}

/// Plans the forecast for a whole roll.
pub(crate) fn plan_for_roll(nodes: &[NodeName], roll: &Roll, drain: &DrainOptions) -> Step {
    let node_count = roll.describe_node_counts();
    let what = format!("forecast the drains of {node_count} in order, and estimate the roll's duration");
    let command = cmd!("kubectl drain {} {} --dry-run=server; kubectl get pdb -A", ..nodes, *drain);
    Step {
        timeout: SHORT_TIMEOUT * 5,
        unchecked: vec!["external changes made before a node run starts".to_owned()],
        not_applicable: drain.skip.then(|| "no pod is evicted (--no-drain)".to_owned()),
        ..Step::new(StepKind::Predict, what, command)
    }
}

const MAX_LISTED: usize = 12;

/// How long a node run waits for PDBs to recover from the roll's other drains.
const BUDGET_RECOVERY_GRACE: Duration = Duration::from_secs(45);

/// Gives the disruption controller a few seconds to count a pod that has just become Ready. Until it has, a
/// forecast shows a block that the drain would never meet.
pub(crate) struct StatusLag {
    rereads_left: u32,
}

impl StatusLag {
    pub(crate) fn new() -> Self {
        Self { rereads_left: 5 }
    }

    /// Returns whether it has waited, so that the forecast must be read again.
    pub(crate) async fn wait(&mut self, forecast: &DrainForecast) -> bool {
        if self.rereads_left == 0 || !forecast.has_lagging_budget() {
            return false;
        }
        self.rereads_left -= 1;
        tokio::time::sleep(Duration::from_secs(1)).await;
        true
    }
}

/// Forecasts whether each pod moves, stays or is blocked, and whether the drain will finish.
///
/// Fails if a pod cannot be moved with the given options. Everything else is handled by the policy for its
/// finding.
pub(crate) async fn predict(ctx: &StepContext) -> StepResult {
    let node = ctx.node()?;
    ctx.set_status("reading nodes, pods and PDBs");
    let cluster = ctx.cluster();
    let options = &ctx.shared.plan.drain;

    // The run's other nodes consume the same PDBs and are unschedulable too.
    let plan = &ctx.shared.plan;
    let is_drain = plan.kind == Kind::Drain && plan.nodes.contains(node);
    let targets = if is_drain { plan.nodes.as_slice() } else { std::slice::from_ref(node) };
    let interval = ctx.settings().timing.poll.max(Duration::from_secs(1));
    let mut wait = ctx.wait(Limit::Within(BUDGET_RECOVERY_GRACE)).every(interval);
    let waves = [targets.to_vec()];
    let next = (targets.first() == Some(node)).then_some(node);
    let own = std::slice::from_ref(node);
    let quotes_owners = plan.kind == Kind::Drain && plan.parent.is_none();
    let asides = WantedAsides { owners: quotes_owners.then_some(own), surge_hint: Some(own) };
    let depth = Depth { inspected: own, next, asides, ..Depth::default() };
    let mut lag = StatusLag::new();
    let mut prediction = loop {
        let read = || Box::pin(forecast_inspecting(cluster, &waves, depth, options));
        // The baseline below needs the server's time, which the run reads only once.
        let (prediction, _) =
            futures::join!(ctx.retry("reading nodes, pods and PDBs", read), ctx.server_now());
        let mut prediction = prediction?;
        prediction.nodes.retain(|entry| entry.node == *node);
        if lag.wait(&prediction).await {
            continue;
        }

        // Other nodes of the roll use up allowed disruptions and capacity only temporarily.
        let waiting_helps = match prediction.verdict() {
            DrainVerdict::Blocked { by: blocks } => blocks.iter().any(|block| block.helps.is_some()),
            _ => false,
        };

        // They may also have just evicted the pod of a webhook.
        let is_transient =
            prediction.inspection.hazards.values().any(|hazard| matches!(hazard, Hazard::Transient(_)));
        let may_change = is_transient || (waiting_helps && is_anything_moving(ctx, &prediction));
        if !follows_other_drains(ctx) || !may_change || wait.is_over() {
            break prediction;
        }

        let message =
            format!("{}; rechecking because other nodes were just drained", prediction.verdict().describe());
        wait.pause(message).await?;
    };

    let surge = preview_surge(&prediction, options);
    let stop = judge_apps(ctx, &prediction, &surge.covered).await;
    prediction.apply(&ctx.shared.accepted, options);

    let pods: Vec<&Forecast> = prediction.nodes.iter().flat_map(|node| &node.pods).collect();
    log_notes(ctx, &prediction).await;
    let faulty: Vec<String> = prediction
        .asides
        .owners
        .iter()
        .flat_map(OwnerSurvey::faulty)
        .map(|it| it.status().to_string())
        .collect();
    for status in faulty {
        ctx.warn(status).await;
    }
    log_pod_warnings(
        ctx,
        &pods,
        &ctx.shared.accepted.acceptances(options, &prediction.inspection.kept_answers),
    )
    .await;
    if let Some(hint) = surge.hint() {
        ctx.warn(hint).await;
    }

    let text = format!("{} on {node}", pluralize(pods.len(), "pod"));
    let items = pods.iter().map(|pod| format_pod_line(pod)).collect();
    ctx.progress(Progress { text, items, ..Progress::default() });
    emit_forecast(ctx, &prediction, pods.iter().copied()).await;

    if !prediction.stuck_attachments.is_empty() {
        ctx.save(|checkpoint| {
            checkpoint.forecast.stuck_attachments.extend(prediction.stuck_attachments.clone());
        })?;
    }
    crate::step::checks::workload_recovery::record_app_baseline(
        ctx,
        node,
        prediction.cluster.pods().rows().values(),
    )
    .await?;
    record_unstartable(ctx, &prediction)?;
    record_pinned(ctx, &prediction)?;
    super::eviction::record_unsurged(ctx, node, &prediction).await?;
    record_naming_node(ctx, &prediction)?;
    super::eviction::record_planned_harm(ctx, node, &prediction)?;
    crate::step::node::autoscaler_guard::record_need(ctx, node, &prediction)?;

    let outcome = evaluate_forecast(ctx, &prediction).await?;
    match (stop, outcome) {
        (None, outcome) => Ok(outcome),
        // A node run waits at a warning, and its roll can postpone it.
        (Some(stop), _) if plan.parent.is_some() => Ok(Outcome::Warned(stop.to_line())),
        (Some(stop), Outcome::Warned(others)) if has_other_findings(&prediction) => {
            Err(stop.with_cause(others))
        }
        (Some(stop), _) => Err(stop),
    }
}

/// Returns what `--surge` would do for the applications that go down without it.
fn preview_surge(prediction: &DrainForecast, options: &DrainOptions) -> SurgePreview {
    let has_outage = prediction.pods().any(|pod| pod.warning(WarningKind::Outage).is_some());
    let Some(workloads) = prediction.asides.scaling.as_ref().filter(|_| has_outage) else {
        return SurgePreview::default();
    };
    let nodes = prediction.nodes.iter().map(|node| node.node.clone()).collect();
    let input = ForecastInput {
        inspection: prediction.inspection.clone(),
        ..ForecastInput::from_state(&prediction.cluster, now())
    };
    scaling::preview(workloads.clone(), input, &[nodes], options)
}

/// Reports the outages and losses of data that the drain would cause. Returns a failure for those that are not
/// accepted, because confirming the next step would not release their pods.
async fn judge_apps(
    ctx: &StepContext,
    prediction: &DrainForecast,
    surgeable: &BTreeSet<String>,
) -> Option<Failure> {
    let options = &ctx.shared.plan.drain;
    prediction.grant(&ctx.shared.accepted, options);
    for finding in erasures(prediction, options) {
        ctx.is_finding_accepted(&finding.id, &finding.harm.to_string()).await;
    }

    let mut others = app_findings(&prediction.nodes);
    others.retain(|finding| finding.id.general() != GateId::EmptyDir);
    judge_findings(ctx, others, surgeable).await
}

/// Returns the `emptydir` findings, unless the `options` accept them all. One that stays open refuses its pods.
pub(crate) fn erasures<'a>(prediction: &'a DrainForecast, options: &DrainOptions) -> Vec<AppFinding<'a>> {
    let mut found = app_findings(&prediction.nodes);
    found.retain(|finding| finding.id.general() == GateId::EmptyDir && !options.delete_emptydir_data);
    found
}

fn has_other_findings(prediction: &DrainForecast) -> bool {
    let is_other = |id: &GateId| id.weight() > Severity::Advisory && !matches!(id, GateId::Scoped(_));
    findings(&prediction.nodes).iter().any(|(id, _)| is_other(id))
}

/// Logs each warning once, with the pods that have it.
async fn log_pod_warnings(ctx: &StepContext, pods: &[&Forecast], accepted: &Acceptances<'_>) {
    let mut warned: BTreeMap<WarningKind, BTreeMap<String, Vec<&PodKey>>> = BTreeMap::new();
    for pod in pods {
        let has_kept_answer = |check: GateId| {
            pod.data_findings()
                .any(|finding| finding.id.general() == check && accepted.has_kept_answer(&finding))
        };
        let is_news = |kind: WarningKind| match kind {
            // The step's failure says why a pod stays.
            WarningKind::Kept => false,
            WarningKind::EmptyDir => !has_kept_answer(GateId::EmptyDir),
            WarningKind::HostPath => !has_kept_answer(GateId::HostData),
            _ => true,
        };
        for warning in pod.warnings_in_effect().filter(|warning| is_news(warning.kind)) {
            warned.entry(warning.kind).or_default().entry(warning.to_string()).or_default().push(&pod.pod);
        }
    }

    for of_kind in warned.into_values() {
        let causes = of_kind.into_iter().map(|(warning, pods)| format!("{}: {warning}", join(pods, ", ")));
        ctx.warn(join(causes, ". ")).await;
    }
}

/// Returns whether another node is in progress, or a pod is about to free capacity or to count for a blocking PDB.
fn is_anything_moving(ctx: &StepContext, prediction: &DrainForecast) -> bool {
    let (pods, now) = (prediction.cluster.pods(), now());
    let verdict = prediction.verdict();
    let mut covered = verdict.blocking_budgets().into_iter().flat_map(|budget| pods.covered_by(budget));
    let is_recovering = |pod: &PodRow| {
        !pod.has_ready_condition
            && pod.is_active()
            && is_newly_unready(pod, now)
            && !pod.has_crashed_repeatedly()
    };

    !ctx.shared.siblings().is_empty()
        || covered.any(|pod| is_recovering(pod))
        || pods.all().any(|pod| pod.deleting.is_some_and(|deadline| now < deadline))
}

/// Returns whether this is a node run whose roll may have evicted pods already.
fn follows_other_drains(ctx: &StepContext) -> bool {
    match &ctx.shared.roll {
        Some(roll) => roll.may_have_drained.load(Ordering::Relaxed),
        // A node run can be resumed without its roll.
        None => ctx.shared.plan.parent.is_some(),
    }
}

pub(crate) async fn log_notes(ctx: &StepContext, prediction: &DrainForecast) {
    for text in &prediction.warnings {
        ctx.warn(text.clone()).await;
    }
    for text in &prediction.gaps {
        ctx.note(text.clone()).await;
    }
}

/// Saves the owners all of whose pods on the node are pinned to it.
fn record_pinned(ctx: &StepContext, prediction: &DrainForecast) -> Result<(), Failure> {
    let mut owners: BTreeMap<&Text, bool> = BTreeMap::new();
    for pod in prediction.nodes.iter().flat_map(|node| &node.pods) {
        let row = prediction.cluster.pods().rows().get(&pod.pod);
        let Some(owner) = row.and_then(|row| row.owner.as_ref()) else { continue };
        let is_pinned = matches!(pod.replacement, Replacement::Nowhere { tied_to: Some(_), .. });
        *owners.entry(&owner.uid).or_insert(true) &= is_pinned;
    }

    // The run's other nodes have their own forecasts.
    let mut pinned = ctx.checkpoint().forecast.pinned;
    pinned.retain(|owner| !owners.contains_key(owner));
    pinned.extend(owners.into_iter().filter(|(_, is_pinned)| *is_pinned).map(|(owner, _)| owner.clone()));

    if pinned == ctx.checkpoint().forecast.pinned {
        return Ok(());
    }
    ctx.save(|checkpoint| checkpoint.forecast.pinned = pinned)
}

/// Saves the owners whose template sets `nodeName`, so that the drain evicts their pods only once.
fn record_naming_node(ctx: &StepContext, prediction: &DrainForecast) -> Result<(), Failure> {
    let mut owners = ctx.checkpoint().forecast.naming_node;
    for (key, new_pod) in &prediction.inspection.new_pods {
        let Some(owner) = prediction.cluster.pods().rows().get(key).and_then(|row| row.owner.as_ref()) else {
            continue;
        };
        if new_pod.names_node {
            owners.insert(owner.uid.clone());
        } else {
            owners.remove(&owner.uid);
        }
    }

    if owners == ctx.checkpoint().forecast.naming_node {
        return Ok(());
    }
    ctx.save(|checkpoint| checkpoint.forecast.naming_node = owners)
}

/// Saves the owners of the pods that are reported as unable to start again. If the operator confirms the next
/// step after that finding, the drain evicts them. A run that does not pause for this needs the finding to be
/// accepted.
fn record_unstartable(ctx: &StepContext, prediction: &DrainForecast) -> Result<(), Failure> {
    let plan = &ctx.shared.plan;
    if !plan.kind.rules().confirms_each_step && plan.parent.is_none() {
        return Ok(());
    }
    let pods = prediction.nodes.iter().flat_map(|node| &node.pods);
    let reported = pods.filter(|pod| matches!(pod.replacement, Replacement::CannotStart { .. }));
    let rows = reported.filter_map(|pod| prediction.cluster.pods().rows().get(&pod.pod));
    let owners: BTreeSet<Text> = rows.filter_map(|row| Some(row.owner.as_ref()?.uid.clone())).collect();
    // An owner that was repaired before a resume is inspected and paced again.
    if owners == ctx.checkpoint().forecast.unstartable {
        return Ok(());
    }
    ctx.save(|checkpoint| checkpoint.forecast.unstartable = owners)
}

/// Returns the step outcome, which is a warning unless every finding is accepted.
async fn evaluate_forecast(ctx: &StepContext, prediction: &DrainForecast) -> StepResult {
    let pods: Vec<Forecast> = prediction.nodes.iter().flat_map(|node| node.pods.clone()).collect();
    ensure_pods_movable(&pods)?;
    scaling::ensure_permitted(prediction)?;

    let mut parts = vec![format!("{} ({})", prediction.verdict().describe(), summarize_pods(&pods))];
    if let DrainVerdict::Blocked { by: blocks } = &prediction.verdict() {
        let first = blocks.iter().find_map(|block| block.budget.as_ref());
        let advice = if ctx.shared.plan.kind == Kind::Reboot { prediction.single_node_hint() } else { None };
        parts.extend(advice.or_else(|| {
            Some(format!(
                "for remedies, run {}",
                cmd!("pitstop plan resolve {} --node {}", first?, ctx.node().ok()?)
            ))
        }));
        parts.extend(pitstop_domain::forecast::drain::DrainBlock::lines(blocks));
        let limit = describe_limit(&pods.iter().collect::<Vec<_>>(), &prediction.cluster);
        parts.extend(limit.map(|limit| format!("as for a new node, {limit}")));
    }

    let waiting = pods.iter().filter(|pod| matches!(pod.expectation, Expectation::Waits { .. }));
    parts.extend(waiting.map(format_pod_line));
    Ok(findings_outcome(ctx, prediction, parts, true).await)
}

/// Records the predicted outcome of `pods`, for comparison with the actual one.
pub(crate) async fn emit_forecast(
    ctx: &StepContext,
    prediction: &DrainForecast,
    pods: impl Iterator<Item = &Forecast>,
) {
    let pods = pods.map(|pod| PodForecast { pod: pod.pod.clone(), description: describe_pod(pod) }).collect();

    let mut blocks = BTreeMap::new();
    for drain in &prediction.nodes {
        let blocking = budgets_blocking(&prediction.cluster, &drain.node);
        let to_block = |budget: &BudgetKey| ForecastBlock {
            budget: budget.clone(),
            is_later: !blocking.contains(budget),
        };
        let budgets = drain.verdict.blocking_budgets();
        if !budgets.is_empty() || ctx.shared.plan.roll.is_none() {
            blocks.insert(drain.node.clone(), budgets.into_iter().map(to_block).collect());
        }
    }
    ctx.shared.events.emit(RunChange::Forecast { step: ctx.index, pods, blocks }).await;
}

/// Adds the forecast's findings to the message `parts`. The outcome is a warning unless `all_accepted` is set
/// and every finding is accepted.
pub(crate) async fn findings_outcome(
    ctx: &StepContext,
    prediction: &DrainForecast,
    mut parts: Vec<String>,
    mut all_accepted: bool,
) -> Outcome {
    for (name, evidence) in findings(&prediction.nodes) {
        all_accepted &= ctx.is_finding_accepted(&name, &evidence).await;
        if !matches!(name, GateId::DrainBlocked | GateId::DrainUnclear) {
            parts.push(evidence);
        }
    }
    let message = parts.join("; ");
    if all_accepted { Outcome::Done(message) } else { Outcome::Warned(message) }
}

/// Fails if any pod cannot be moved with the current drain options.
pub(crate) fn ensure_pods_movable<'a>(pods: impl IntoIterator<Item = &'a Forecast>) -> Result<(), Failure> {
    let refused: Vec<&Forecast> =
        pods.into_iter().filter(|pod| matches!(pod.class, PodClass::Refuse(_))).collect();
    if refused.is_empty() {
        return Ok(());
    }
    let failure =
        failure!(Denied, "{} cannot be evicted with these options", pluralize(refused.len(), "pod"));

    let mut by_reason: BTreeMap<&String, Vec<&Forecast>> = BTreeMap::new();
    for pod in refused {
        let PodClass::Refuse(reasons) = &pod.class else { continue };
        for reason in reasons {
            by_reason.entry(reason).or_default().push(pod);
        }
    }
    let lines = by_reason
        .iter()
        .map(|(reason, pods)| format!("{}: {reason}", abbreviate(pods.iter().map(|pod| &pod.pod), 1)));
    let failure = failure.with_causes(lines.take(MAX_LISTED));
    Err(failure.with_hint("rerun with the listed flags, or move these pods manually"))
}
