//! `pitstop plan` and `--dry-run`: prints whether the run can start, the drain forecast and the steps. Changes nothing.

use super::forecast::{self, ForecastJson};
use super::text::wrap_labeled;
use super::{Exit, Format, no_drain, print_json, print_line, text};
use crate::domain::checklist::summary;
use crate::domain::text::pluralize;
use crate::domain::upgrade::AvailableUpgrades;
use crate::domain::{
    ConfirmLevel, ExpectedComponent, Failure, Gate, GateId, Kind, NodeName, Plan, Policy, Request, Verdict,
};
use crate::engine::checklist;
use crate::engine::prepare;
use crate::engine::prepare::Readiness;
use crate::engine::roll::RollEstimate;
use crate::engine::simulations::annotate_plan;
use crate::engine::{Backends, Caller, DrainForecast, Prepared, UpgradePlan};
use serde::Serialize;

const WIDTH: usize = 80;

/// The JSON output of `pitstop plan`. Durations are in seconds.
#[derive(Debug, Serialize)]
struct PlanJson<'a> {
    context: &'a str,
    result: Readiness,
    /// Why the run would be refused or stopped, in the order in which it would find out.
    reasons: Vec<&'a Failure>,
    /// Every check that was evaluated.
    gates: &'a [Gate],
    /// The run kind, such as `cordon`, `drain` or `reboot`.
    kind: Kind,
    nodes: &'a [NodeName],
    /// The drain forecast, or null if the run drains nothing.
    forecast: Option<ForecastJson>,
    /// The estimated duration of a roll, or null for other kinds.
    estimate: Option<&'a RollEstimate>,
    /// The version changes and checks of an upgrade. Omitted for other kinds.
    #[serde(skip_serializing_if = "Option::is_none")]
    upgrade: Option<&'a UpgradePlan>,
    /// The current component counts, or null if the run does not check components.
    components: Option<&'a [ExpectedComponent]>,
    confirm: Option<&'a ConfirmLevel>,
    denied: Option<&'a Failure>,
    plan: &'a Plan,
}

/// Prints the plan. Exits 2 if the run would be refused or `--yes` would stop, and 1 if the drain forecast is inconclusive.
pub async fn plan(
    backends: &Backends,
    policy: &Policy,
    request: &Request,
    format: Format,
) -> Result<Exit, Failure> {
    if request.kind.rules().drains && !request.drain.skip {
        backends.cluster.prefetch_pods();
    }
    let mut prepared = prepare(backends, policy, request, &Caller::Plan).await?;
    annotate_plan(&backends.settings.state_dir, &backends.settings.context, &mut prepared.plan);
    let result = prepared.readiness();
    let components = match count_components(backends, request, prepared.forecast.as_ref()).await {
        Err(_) if result == Readiness::Refused => None,
        components => components?,
    };
    match format {
        Format::Json => print_json(&PlanJson {
            context: &policy.context,
            result,
            reasons: prepared.refusals.iter().chain(&prepared.stops).collect(),
            gates: &prepared.checks,
            upgrade: prepared.upgrade.as_ref(),
            kind: request.kind,
            nodes: &request.nodes,
            forecast: prepared.forecast.as_ref().map(ForecastJson::new),
            estimate: prepared.estimate.as_ref(),
            components: components.as_deref(),
            confirm: prepared.confirmation.as_ref(),
            denied: prepared.refusals.first(),
            plan: &prepared.plan,
        })?,
        Format::Text => {
            let mut details = details(backends, &prepared);
            details.extend(no_drain::describe_impact(backends, request).await?);
            details.extend(components.map(|list| format!("checklist: {}", summary(&list))));
            print_plan_text(policy, &prepared, &details)?;
        }
    }
    // The process is about to exit. Freeing 150,000 pods one by one would take a tenth of its run time.
    std::mem::forget(prepared.forecast);
    Ok(match result {
        Readiness::Ready => Exit::Done,
        Readiness::Refused | Readiness::Stops => Exit::Findings,
        Readiness::Unknown => Exit::Error,
    })
}

/// Prints the versions that the cluster can be upgraded to.
pub fn print_upgrade_targets(offers: &AvailableUpgrades, format: Format) -> Result<Exit, Failure> {
    match format {
        Format::Json => print_json(offers)?,
        Format::Text => offers.lines().iter().try_for_each(|text| print_line(text))?,
    }
    Ok(Exit::Done)
}

/// Returns the line that states whether the run can start.
pub(super) fn result_label(result: Readiness) -> &'static str {
    match result {
        Readiness::Ready => "result: ready to start",
        Readiness::Unknown => "result: unknown; the run can start, but its drain may not finish",
        Readiness::Refused => "result: the run would be refused",
        Readiness::Stops => "result: --yes would stop at a drain",
    }
}

/// Formats a reason against a run. Its message and causes are wrapped to `width`.
pub(super) fn reason_lines(reason: &Failure, width: usize) -> Vec<String> {
    let mut lines = wrap_labeled("  ", &reason.message, width);
    lines.extend(reason.causes.iter().flat_map(|cause| wrap_labeled("    cause: ", cause, width)));
    lines.extend(reason.hint.iter().map(|hint| format!("    hint: {hint}")));
    lines
}

/// Formats the result, each reason with its hint, and the checks that did not pass.
///
/// Only text from the drain forecast is wrapped. Other reasons may contain a command, which must stay on one line.
fn result_lines(prepared: &Prepared) -> Vec<String> {
    let mut lines = vec![result_label(prepared.readiness()).to_owned()];
    for (index, reason) in prepared.refusals.iter().enumerate() {
        lines.extend(reason_lines(
            reason,
            if prepared.pod_refusal == Some(index) { WIDTH } else { usize::MAX },
        ));
    }
    lines.extend(prepared.stops.iter().flat_map(|reason| reason_lines(reason, WIDTH)));
    let total =
        |wanted: fn(&Verdict) -> bool| prepared.checks.iter().filter(|gate| wanted(&gate.verdict)).count();
    let (passed, failed) =
        (total(|verdict| *verdict == Verdict::Passed), total(|verdict| !verdict.allows_progress()));
    if passed > 0 {
        let failed = if failed > 0 { format!(", {failed} failed") } else { String::new() };
        lines.push(format!("preflight: {} passed{failed}", pluralize(passed, "check")));
    }
    lines.extend(prepared.warnings.iter().map(|warning| format!("  warning: {warning}")));
    for gate in &prepared.checks {
        match &gate.verdict {
            Verdict::Accepted(_) => {
                lines.push(format!("  accepted: {}: {}", gate.name, gate.evidence));
            }
            Verdict::Passed if gate.name == GateId::HostAccess => {
                lines.extend(wrap_labeled("  later nodes: ", &gate.evidence, WIDTH));
            }
            _ => {}
        }
    }
    lines
}

/// Formats the forecast, the order of a roll and the versions of an upgrade.
fn details(backends: &Backends, prepared: &Prepared) -> Vec<String> {
    let Prepared { plan, request, facts: input, .. } = prepared;
    let mut lines = Vec::new();
    match (&prepared.forecast, &prepared.estimate) {
        (Some(drains), Some(estimate)) => lines.extend(super::roll::format_roll(plan, drains, estimate)),
        (Some(drains), None) => {
            lines.extend(
                drains.single_node_hint().filter(|_| request.kind == Kind::Reboot && request.blocked),
            );
            // "verdict: will finish" must not be read as the result of the whole run
            let is_verdict = request.kind == Kind::Drain && (prepared.refusals.is_empty() || request.blocked);
            let label = if is_verdict { "verdict: " } else { "drain forecast: " };
            lines.extend(forecast::format_forecast(label, drains));
        }
        (None, _) => {}
    }
    lines.extend(
        prepared.upgrade.iter().flat_map(|upgrade| super::roll::format_upgrade(upgrade, input.distribution)),
    );
    lines.extend(super::roll::format_preconditions(backends, plan, prepared.guard_output.clone()));
    lines
}

/// Counts the checklist components, or returns `None` if the run does not check them.
async fn count_components(
    backends: &Backends,
    request: &Request,
    drain_forecast: Option<&DrainForecast>,
) -> Result<Option<Vec<ExpectedComponent>>, Failure> {
    if !request.kind.rules().confirms_each_step || request.nodes.is_empty() {
        return Ok(None);
    }
    Ok(Some(match drain_forecast {
        Some(drain_forecast) => checklist::count_from_state(backends, &drain_forecast.cluster).await?,
        None => checklist::count(backends).await?,
    }))
}

fn print_plan_text(policy: &Policy, prepared: &Prepared, details: &[String]) -> Result<(), Failure> {
    let plan = &prepared.plan;
    print_line(&format!("{} in context {}", crate::domain::run::text::title(plan), policy.context))?;
    result_lines(prepared).iter().chain(details).try_for_each(|text| print_line(text))?;
    print_line("")?;
    for (index, step) in plan.steps.iter().enumerate() {
        print_line(text::format_step(index + 1, step).trim_end())?;
    }
    match (prepared.refusals.first(), &prepared.confirmation) {
        (Some(_), _) | (None, None) => print_line("this run cannot start now; see the result above"),
        (None, Some(ConfirmLevel::Key)) => print_line("to start, confirm with y or use --yes"),
        (None, Some(ConfirmLevel::TypeName(name))) => {
            print_line(&format!("to start, type {name} or use --yes"))
        }
        (None, Some(ConfirmLevel::TypeContext(name))) => {
            print_line(&format!("to start, type {name} or use --yes with --context {name}"))
        }
    }
}
