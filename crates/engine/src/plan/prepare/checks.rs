//! Evaluates the read-only steps at the start of a plan without running it.

use super::limits::Unreached;
use super::{Caller, Prepared};
use crate::check::api_dependents::{self, ApiDependents};
use crate::check::asides::WantedAsides;
use crate::check::forecast::{
    Depth, DrainForecast, forecast_inspecting, inspect, read_kept_answers, try_evictions,
};
use crate::check::gate::DetailCache;
use crate::check::gate::hosts::patch_access;
use crate::check::scaling::SurgePreview;
use crate::check::step_checks::{StepChecks, before_change};
use crate::check::{owners, scaling};
use crate::context::host_access::preview;
use crate::plan::estimate::RollEstimate;
use crate::plan::roll_forecast::forecast_roll;
use crate::setup::overrides::Overrides;
use crate::setup::settings::Backends;
use crate::step::checks::gates::checks_failure;
use crate::step::checks::health;
use crate::step::drain::predict;
use crate::step::node::{load_balancer, local_command};
use crate::step::repair::defragment;
use crate::step::service::upgrade::check_upgrade;
use futures::FutureExt;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::join;
use pitstop_domain::cluster::inspection::{Hazard, Inspection, PodFindings, Scaling};
use pitstop_domain::forecast::drain::CommonCause;
use pitstop_domain::forecast::drain::ForecastInput;
use pitstop_domain::health::drain_findings::{AppFinding, app_findings, describe_unstartable, findings};
use pitstop_domain::health::owners::OwnerSurvey;
use pitstop_domain::{
    ClusterState, Failure, FailureKind, Gate, GateId, Kind, NodeName, Plan, RollAction, Severity, StepKind,
    Text, Verdict,
};
use std::collections::{BTreeMap, BTreeSet};

/// The hint at `--surge` takes a second forecast, which covers only this many nodes.
const MAX_HINTED_NODES: usize = 20;

/// Evaluates the plan's read-only steps and its drain forecast concurrently, and records the results in
/// `prepared`.
pub(super) async fn evaluate(
    backends: &Backends,
    prepared: &mut Prepared,
    caller: &Caller,
) -> Result<(), Failure> {
    let plan = prepared.plan.clone();
    let accepted = Overrides::from_reasons(&plan.accept);
    // A surge depends on quotas and owners, which the console does not watch.
    let is_live = matches!(caller, Caller::Console(_)) && plan.roll.is_none() && !plan.drain.surge;
    let predicted = async { if is_live { Ok(Predicted::default()) } else { predict(backends, &plan).await } };

    let cluster = prepared.facts.cluster.clone();
    let nodes: Vec<_> = cluster.nodes.values().collect();
    let dependents = async {
        match caller {
            // This machine may have no access to the hosts.
            Caller::Detached => ApiDependents::default(),
            _ => api_dependents::find(backends, &plan, &cluster).await,
        }
    };
    let checked = match caller {
        Caller::Detached => super::detached::run_checks(backends, prepared, &accepted).boxed(),
        _ => run_checks(backends, prepared, &accepted).boxed(),
    };
    let (checked, mut predicted, (load_balancers, warnings), dependents) = futures::join!(
        checked,
        predicted.boxed(),
        load_balancer::preview(backends, &plan, &nodes).boxed(),
        dependents.boxed()
    );
    prepared.load_balancers = load_balancers;
    prepared.warnings.extend(warnings);
    if let Some(evidence) = dependents.evidence {
        record_stop(prepared, &GateId::KubeletServer, evidence, Some(api_dependents::hint()), &accepted);
    }
    prepared.gaps.extend(dependents.gap);

    if is_live && plan.kind.rules().drains && !plan.drain.skip {
        // The console does not watch VolumeAttachments.
        let attachments = backends.cluster.list_attachments(&plan.nodes).await;
        crate::check::attachments::note_stuck(attachments, false, &mut prepared.warnings);
    }
    if let Ok(Predicted { forecast: Some(forecast), .. }) = &mut predicted {
        prepared.evictions = forecast.inspection.evictions.clone();
        prepared.pod_findings = PodFindings::of(&forecast.inspection);
        let known = forecast.asides.scaling.take();
        prepared.surge =
            preview_surge(backends, &plan, &forecast.cluster, &forecast.inspection, known).boxed().await;
        super::summary::summarize(backends, prepared, forecast).boxed().await;
        record_findings(prepared, forecast, &accepted);
    }

    let checked = match checked {
        Ok(()) if is_live && is_drained(&plan) => {
            inspect_watched(backends, prepared, &accepted).boxed().await
        }
        checked => checked,
    };

    match checked.and(predicted) {
        Ok(Predicted { forecast, estimate, owners }) => {
            (prepared.forecast, prepared.estimate, prepared.owners) = (forecast, estimate, owners);
        }
        // a missing permission also breaks these reads, and is the more useful message
        Err(_) if prepared.has_obstacle() => {}
        // Without the caller's limits, the run must not look ready.
        Err(failure) if !prepared.refusals.is_empty() => prepared.refusals.push(failure),
        Err(failure) => return Err(failure),
    }

    if !matches!(caller, Caller::Detached) {
        super::summary::record_missing_archive(backends, prepared, &accepted);
    }

    // The estimate of a roll depends on its owners, and reads them.
    if let Some(owners) = prepared.forecast.as_mut().and_then(|forecast| forecast.asides.owners.take()) {
        prepared.owners = owners;
    } else if plan.kind.rules().drains && plan.roll_action().is_none() {
        let state = is_live.then_some(&prepared.facts.cluster);
        prepared.owners = owners::of_nodes(&backends.cluster, &plan.nodes, state).boxed().await;
    }
    Ok(())
}

/// Adds the `operator-health` check. An owner's failure stops the run, and any other fault is quoted.
pub(super) fn record_owners(prepared: &mut Prepared) {
    let Prepared { plan, owners, checks, stops, warnings, gaps, .. } = prepared;
    gaps.extend(owners.gap.clone());
    let protects_members = owners::protects_members(plan);
    let gates = if protects_members {
        Overrides::from_reasons(&plan.accept).judge_owners(owners, StepKind::Predict)
    } else {
        Vec::from_iter(owners.advisory_gate(now()))
    };

    let failing = gates.iter().filter(|gate| !gate.verdict.allows_progress());
    for offender in failing.flat_map(|gate| &gate.offenders) {
        stops.push(Failure {
            hint: offender.hint.clone(),
            ..Failure::new(FailureKind::Denied, offender.describe())
        });
    }
    checks.extend(gates);

    let quoted = owners.faulty().filter(|system| !(protects_members && system.is_at_risk()));
    warnings.extend(quoted.map(|system| system.status().to_string()));
}

#[derive(Default)]
struct Predicted {
    forecast: Option<DrainForecast>,
    estimate: Option<RollEstimate>,
    /// Those of a roll.
    owners: OwnerSurvey,
}

async fn run_checks(
    backends: &Backends,
    prepared: &mut Prepared,
    accepted: &Overrides,
) -> Result<(), Failure> {
    let plan = &prepared.plan.clone();
    let mut is_health_checked = false;
    let mut deferred = Vec::new();
    let mut unreached = Unreached::default();
    for step in plan.applicable_steps() {
        match (step.kind, plan.roll_action()) {
            (StepKind::Preflight, _) if plan.kind == Kind::Defrag => {
                let mut gates = defragment::checks(backends, &plan.nodes).boxed().await;
                let unchecked = gates.iter().filter(|gate| gate.verdict == Verdict::NotApplicable);
                prepared.gaps.extend(unchecked.map(|gate| gate.evidence.clone()));
                deferred.extend(preview::defer_checks(backends, None, &mut gates).await);
                unreached = Unreached::find(backends, prepared, None).await;
                record_checks(prepared, gates, unreached);
            }
            (StepKind::Preflight, _) => {
                let siblings = BTreeSet::new();
                let checks = StepChecks { backends, plan, step, accepted, siblings, is_patched: false };
                let (input, mut gates) =
                    checks.read(before_change(plan, None, false), &mut DetailCache::default()).await?;
                deferred.extend(preview::defer_checks(backends, input.etcd_view(), &mut gates).await);
                unreached = Unreached::find(backends, prepared, Some(&input)).await;
                record_checks(prepared, gates, unreached);
                prepared.warnings.extend(input.readiness.iter().flatten().filter_map(patch_access::warning));

                let (later, next_boots) = checks.later_hosts(&input, None).await?;
                record_checks(prepared, later, unreached);
                prepared.warnings.extend(next_boots.warnings());
                prepared.next_boots = next_boots;
                if plan.roll_action() != Some(&RollAction::DrainOnly) {
                    prepared.warnings.extend(input.endpoint_warning());
                }

                let address = |node: &NodeName| input.cluster.nodes.get(node)?.address.clone();
                match local_command::run_guard(backends, plan, address).await {
                    Ok(output) => prepared.guard_output = output,
                    Err(failure) => refuse(prepared, failure),
                }
            }
            (StepKind::Health, _) if !std::mem::replace(&mut is_health_checked, true) => {
                let (gates, stops) =
                    health::preview(backends, plan, &prepared.facts.cluster, accepted).boxed().await;
                prepared.stops.extend(stops);
                prepared.checks.extend(gates);
            }
            (StepKind::Versions, Some(RollAction::Upgrade(target))) => {
                let mut upgrade = check_upgrade(backends, plan, target.to).await?;
                upgrade.gates =
                    upgrade.gates.into_iter().map(|gate| accepted.apply(gate, step.kind)).collect();
                deferred.extend(preview::defer_checks(backends, None, &mut upgrade.gates).await);
                record_checks(prepared, upgrade.gates.clone(), unreached);
                prepared.warnings.extend(upgrade.warnings.clone());
                prepared.upgrade = Some(upgrade);
            }
            _ => {}
        }
    }

    if !deferred.is_empty() {
        let names = join(deferred, ", ");
        prepared.gaps.push(format!(
            "not checked until the run has started a host pod, before any other change: {names}"
        ));
    }
    Ok(())
}

pub(super) fn record_checks(prepared: &mut Prepared, gates: Vec<Gate>, unreached: Unreached) {
    let (mut limited, others): (Vec<Gate>, Vec<Gate>) =
        gates.iter().cloned().partition(|gate| unreached.explains(gate));
    if !limited.is_empty() {
        prepared.confirmation = None;
    }
    if let Some(failure) = checks_failure(&others) {
        refuse(prepared, failure);
    }

    let names = limited.iter().map(|gate| gate.name.clone());
    prepared.unchecked.extend(names.filter(|name| *name != GateId::Permissions));

    // An earlier refusal may already list the missing permissions.
    if prepared.refusals.iter().any(|refusal| refusal.kind == FailureKind::Forbidden) {
        limited.retain(|gate| gate.name != GateId::Permissions);
    }
    if let Some(failure) = checks_failure(&limited) {
        prepared.refuse_caller(failure);
    }
    prepared.checks.extend(gates);
}

fn refuse(prepared: &mut Prepared, failure: Failure) {
    prepared.confirmation = None;
    prepared.refusals.push(failure);
}

fn is_drained(plan: &Plan) -> bool {
    plan.kind.rules().drains && !plan.drain.skip && !plan.nodes.is_empty()
}

/// Records the hazards of the pods that the console watches, which the dialog's own forecast cannot see.
async fn inspect_watched(
    backends: &Backends,
    prepared: &mut Prepared,
    accepted: &Overrides,
) -> Result<(), Failure> {
    let plan = &prepared.plan;
    let pods = prepared.facts.cluster.pods();
    let leaving = plan.nodes.iter().flat_map(|node| pods.on_node(node));
    let sizes = backends.cluster.measure_volumes(leaving.map(|pod| &**pod));
    let mut inspection = inspect(&backends.cluster, pods, &plan.nodes, &plan.drain).await?;
    if let Some(next) = plan.nodes.first() {
        prepared.evictions = try_evictions(&backends.cluster, pods, next, &plan.drain).boxed().await?;
    }
    prepared.gaps.extend(prepared.evictions.note.clone());
    if backends.cluster.inspect_namespaces(&mut inspection, pods).await.is_ok() {
        prepared.surge =
            preview_surge(backends, plan, &prepared.facts.cluster, &inspection, None).boxed().await;
    }

    let state = &prepared.facts.cluster;
    let input = ForecastInput { inspection: inspection.clone(), ..ForecastInput::from_state(state, now()) };
    let nodes = pitstop_domain::forecast::drain::forecast(&input, &plan.nodes, &plan.drain);
    inspection.kept_answers =
        read_kept_answers(&backends.cluster, state, &nodes, &plan.drain).boxed().await?;
    prepared.warnings.extend(inspection.kept_answers.notes.iter().cloned());
    if let Some(cause) = CommonCause::find(&input, &nodes).filter(|cause| cause.holds_every_pod) {
        prepared.moves_no_pod = true;
        let failure = Failure::new(FailureKind::Denied, cause.headline());
        prepared.refusals.insert(0, failure.with_hint("the drain would keep every pod, so fix that first"));
    }

    inspection.volume_sizes = sizes.await;
    prepared.pod_findings = PodFindings::of(&inspection);
    let webhooks = backends.cluster.fetch_admission().await.unwrap_or_default();
    prepared.importance =
        super::summary::find_importance(backends, &prepared.facts.cluster, &plan.nodes, &webhooks).await;
    let mut unstartable = Vec::new();
    for (pod, hazard) in &inspection.hazards {
        match hazard {
            Hazard::DataLoss(why) => prepared.refusals.push(failure!(Denied, "cannot evict {pod}: {why}")),
            Hazard::CannotStart(why) | Hazard::LastBackend(why) | Hazard::Transient(why) => {
                unstartable.push(format!("{pod} ({why})"));
            }
            Hazard::Inconclusive(why) => prepared.warnings.push(format!("{pod} may not start again: {why}")),
            Hazard::BlocksOthers(why) => prepared.warnings.push(format!("{pod}: {why}")),
        }
    }

    if !unstartable.is_empty() {
        prepared.request.blocked = true;
        record_stop(prepared, &GateId::CannotStart, describe_unstartable(&unstartable), None, accepted);
    }
    prepared.gaps.extend(inspection.notes);
    Ok(())
}

/// Returns what the forecast has read for `--surge` or, without that option, whether it would help.
async fn preview_surge(
    backends: &Backends,
    plan: &Plan,
    state: &ClusterState,
    inspection: &Inspection,
    known: Option<BTreeMap<Text, Scaling>>,
) -> SurgePreview {
    if plan.drain.surge {
        return SurgePreview { scaling: inspection.scaling.clone(), ..SurgePreview::default() };
    }

    let nodes = hinted_nodes(plan);
    let workloads = match known {
        Some(workloads) => workloads,
        None => scaling::read_for_hint(&backends.cluster, state, nodes, &plan.drain).await,
    };
    let stay_cordoned = plan.roll_action().is_none_or(|action| *action == RollAction::DrainOnly);
    let waves: Vec<_> =
        nodes.chunks(if stay_cordoned { MAX_HINTED_NODES } else { 1 }).map(<[_]>::to_vec).collect();
    let input = ForecastInput { inspection: inspection.clone(), ..ForecastInput::from_state(state, now()) };
    scaling::preview(workloads, input, &waves, &plan.drain)
}

fn hinted_nodes(plan: &Plan) -> &[NodeName] {
    &plan.nodes[..plan.nodes.len().min(MAX_HINTED_NODES)]
}

async fn predict(backends: &Backends, plan: &Plan) -> Result<Predicted, Failure> {
    if !is_drained(plan) {
        return Ok(Predicted::default());
    }

    if let Some(roll) = forecast_roll(backends, plan).await? {
        return Ok(Predicted {
            forecast: Some(roll.forecast),
            estimate: Some(roll.estimate),
            owners: roll.owners,
        });
    }

    let asides = WantedAsides { owners: Some(&plan.nodes), surge_hint: Some(hinted_nodes(plan)) };
    let depth = Depth { asides, ..Depth::of_plan(&plan.nodes) };
    let waves = std::slice::from_ref(&plan.nodes);
    let forecast = forecast_inspecting(&backends.cluster, waves, depth, &plan.drain).boxed().await?;
    Ok(Predicted { forecast: Some(forecast), ..Predicted::default() })
}

/// Applies the rules of the forecast step: pods that need another flag refuse the run, and other findings
/// stop `--yes`.
fn record_findings(prepared: &mut Prepared, forecast: &mut DrainForecast, accepted: &Overrides) {
    let options = prepared.plan.drain.clone();
    forecast.grant(accepted, &options);
    let of_apps = app_findings(&forecast.nodes);
    for (name, evidence) in findings(&forecast.nodes) {
        if name.weight() == Severity::StopsUnlessAccepted {
            let of_app = of_apps.iter().find(|finding| finding.id == name);
            let hint = of_app.map(|finding| finding.hint(&prepared.surge.covered));
            record_stop(prepared, &name, evidence, hint, accepted);
        }
    }
    for AppFinding { id, harm } in predict::erasures(forecast, &options) {
        let gate = id.gate(Verdict::Failed, harm.to_string(), now());
        prepared.checks.push(accepted.apply(gate, StepKind::Predict));
    }

    prepared.request.blocked = forecast.has_findings();
    forecast.apply(accepted, &options);
    if let Err(failure) = predict::ensure_pods_movable(forecast.pods()) {
        prepared.request.blocked = true;
        prepared.pod_refusal = Some(prepared.refusals.len());
        prepared.note_summarized(&GateId::PodsRefused, &failure);
        prepared.refusals.push(failure);
    }
    if let Err(failure) = scaling::ensure_permitted(forecast) {
        prepared.refuse_caller(failure);
    }
}

pub(super) fn record_stop(
    prepared: &mut Prepared,
    name: &GateId,
    evidence: String,
    hint: Option<String>,
    accepted: &Overrides,
) {
    let gate = accepted.apply(name.gate(Verdict::Failed, &evidence, now()), StepKind::Predict);
    if !gate.verdict.allows_progress() {
        let hint = hint.unwrap_or_else(|| format!("to continue anyway, add --accept {name}=\"REASON\""));
        let failure = Failure::new(FailureKind::Denied, evidence).with_hint(hint);
        prepared.note_summarized(name, &failure);
        prepared.stops.push(failure);
    }
    prepared.checks.push(gate);
}
