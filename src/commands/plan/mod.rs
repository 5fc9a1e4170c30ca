//! `pitstop plan` and `--dry-run`: prints whether the run can start, the drain forecast and the steps.
//! Changes nothing.

mod page;
pub mod restore;

use super::r#move::move_request;
use super::run::request::{RunFlags, no_resources_found, parse_node_names};
use super::{connect, resolve, upgrade};
use crate::cli::{Action, GlobalFlags, PlanArgs};
use crate::domain::cluster::owner_status::OwnerStatus;
use crate::domain::health::checklist::summary;
use crate::domain::health::gate::explain_hint;
use crate::domain::run::summary::Topic;
use crate::domain::{
    ConfirmLevel, Exit, ExpectedComponent, Failure, Gate, GateId, Kind, LockChoice, NodeName, NodeScope,
    Plan, Policy, Request, Verdict,
};
use crate::engine::plan::estimate::RollEstimate;
use crate::engine::plan::select::prepare_selected;
use crate::engine::prepare::Occasion;
use crate::engine::prepare::{Readiness, WayToStart, find_way};
use crate::engine::simulations::annotate_plan;
use crate::engine::{
    Backends, Caller, DrainForecast, Prepared, UpgradePlan, checklist, fetch_available_upgrades,
};
use crate::output::forecast::{self, ForecastJson};
use crate::output::summary::Summary;
use crate::output::text::{format_step, width, wrap_labeled};
use crate::output::{Format, closing, preview, print_json, print_line};
use crate::setup::Environment;
use page::Page;
use serde::Serialize;

/// How a preview is printed and judged.
#[derive(Debug, Clone)]
pub struct PreviewOptions {
    pub format: Format,
    pub is_verbose: bool,
    /// Whether the caller's own limits decide the result too.
    pub is_strict: bool,
    /// The command and arguments of the run, for the command that a plan ends with.
    pub arguments: Vec<String>,
}

/// The JSON output of `pitstop plan`. Durations are in seconds.
#[derive(Debug, Serialize)]
struct PlanJson<'a> {
    context: &'a str,
    result: Readiness,
    /// Why the run would be refused or stopped, in the order in which it would find out.
    reasons: Vec<&'a Failure>,
    /// Why this caller could not start the run now. With `--strict`, these are among the reasons.
    limits: &'a [Failure],
    /// The checks that could not be evaluated because of those limits.
    not_checked: &'a [GateId],
    /// Every check that was evaluated.
    gates: &'a [Gate],
    /// Risks that stop nothing.
    warnings: &'a [String],
    /// What was not checked, apart from the forecast's notes.
    notes: &'a [String],
    /// The custom resources that the pods on the nodes belong to.
    owners: Vec<OwnerJson<'a>>,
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
    /// With `--if-needed`, describes which nodes need a reboot, or when that is determined.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    selection: &'a [String],
    /// The current component counts, or null if the run does not check components.
    components: Option<&'a [ExpectedComponent]>,
    confirm: Option<&'a ConfirmLevel>,
    denied: Option<&'a Failure>,
    plan: &'a Plan,
}

#[derive(Debug, Serialize)]
struct OwnerJson<'a> {
    #[serde(flatten)]
    status: &'a OwnerStatus,
    /// Whether the run waits for it after moving a member.
    is_awaited: bool,
}

fn owners_json(prepared: &Prepared) -> Vec<OwnerJson<'_>> {
    let is_roll = prepared.plan.roll.is_some();
    let systems = prepared.owners.systems.iter();
    systems.map(|it| OwnerJson { status: it.status(), is_awaited: is_roll && it.is_awaited() }).collect()
}

/// Implements `pitstop plan`.
pub(super) async fn execute(global: &GlobalFlags, args: PlanArgs) -> Result<Exit, Failure> {
    let PlanArgs { target, pods, restore: restore_flags, own: kind_flags, how, output, strict, run_args } =
        args;
    if target.kind == Action::Upgrade && how.upgrade.to.is_none() {
        let offers = fetch_available_upgrades(&connect(&Environment::new(global)?).await?).await?;
        return upgrade::print_upgrade_targets(&offers, output.into());
    }

    let (flags, environment) = RunFlags::new(target, how, Environment::new(global)?)?;
    let target = &flags.target;
    let backends = connect(&environment).await?;
    let options = PreviewOptions {
        format: output.into(),
        is_verbose: global.verbose,
        is_strict: strict,
        arguments: run_args,
    };
    let policy = environment.policy(&backends.cluster);

    if target.kind == Action::Restore {
        if restore_flags.require_quorum_lost {
            return restore::require_quorum_lost(&backends).await;
        }
        let nodes = parse_node_names(&target.nodes)?;
        let config = global.config.clone();
        let wanted = restore::RestoreRequest {
            nodes,
            from: restore_flags.from,
            despite_quorum: restore_flags.despite_quorum,
            config,
        };
        return restore::restore(&backends, &wanted, output.into()).await;
    }

    if target.kind == Action::Run(Kind::Resolve) {
        let args = flags.to_resolve_args(None, pods, global, &backends).await?;
        return resolve::plan(&backends, &policy, &args, options).await;
    }
    if target.kind == Action::Run(Kind::Move) {
        return plan(&backends, &policy, &move_request(target, &kind_flags, false)?, options).await;
    }

    let request = flags.to_request(&backends, LockChoice::Take).await?;
    let request = Request { next_boot: kind_flags.next_boot, ..request };
    if request.nodes.is_empty() && request.kind.rules().nodes != NodeScope::None {
        return Ok(no_resources_found());
    }
    crate::engine::prepare::send_first_reads(&backends, &request, &Caller::Plan);
    plan(&backends, &policy, &request, options).await
}

/// Prints the plan. Exits 2 if the run would be refused or `--yes` would stop, and 1 if the drain forecast is
/// inconclusive.
///
/// The caller's own limits are printed, but count only in a strict preview.
pub async fn plan(
    backends: &Backends,
    policy: &Policy,
    request: &Request,
    options: PreviewOptions,
) -> Result<Exit, Failure> {
    if request.kind.rules().drains && !request.drain.skip {
        backends.cluster.prefetch_pods();
    }
    let preparing = Box::pin(prepare_selected(backends, policy, request, &Caller::Plan));
    let prepared = preview::while_waiting(&backends.cluster, request, options.format, preparing).await?;
    if options.format == Format::Text {
        Box::pin(super::run::repeated::preview(backends, request)).await;
    }
    Box::pin(print_prepared(backends, policy, prepared, &Caller::Plan, Vec::new(), options)).await
}

/// Like [`plan`], for a run that is already prepared, with additional `rows` in the summary.
pub(crate) async fn print_prepared(
    backends: &Backends,
    policy: &Policy,
    mut prepared: Prepared,
    caller: &Caller,
    rows: Vec<(&'static str, String)>,
    options: PreviewOptions,
) -> Result<Exit, Failure> {
    let PreviewOptions { format, is_verbose, is_strict, ref arguments } = options;
    let request = &prepared.request.clone();
    let denied = prepared.refusals.first().cloned();
    if !is_strict {
        prepared.set_limits_aside();
    }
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
            limits: &prepared.limits,
            not_checked: &prepared.unchecked,
            gates: &prepared.checks,
            warnings: &prepared.warnings,
            notes: &prepared.gaps,
            owners: owners_json(&prepared),
            upgrade: prepared.upgrade.as_ref(),
            selection: &prepared.selection,
            kind: request.kind,
            nodes: &request.nodes,
            forecast: prepared.forecast.as_ref().map(ForecastJson::new),
            estimate: prepared.estimate.as_ref(),
            components: components.as_deref(),
            confirm: prepared.confirmation.as_ref(),
            denied: denied.as_ref(),
            plan: &prepared.plan,
        })?,
        Format::Text if prepared.has_nothing_to_do() => {
            print_line(&format!("result: nothing to do\n  {}", prepared.selection.join("\n  ")))?;
        }
        Format::Text => {
            let way = Box::pin(find_way(backends, policy, &prepared, caller)).await;
            // The checks that fail only for the lack of an option would hide those that matter.
            let checked = way.amended.as_deref().filter(|_| !is_verbose).unwrap_or(&prepared);
            let details = details(backends, &prepared, is_verbose);

            let mut overview = Summary::of_run(backends, checked, &way.summary, Occasion::Plan, is_verbose);
            overview.add(
                Topic::Components.label(),
                components
                    .filter(|list| is_verbose || !list.iter().all(ExpectedComponent::is_complete))
                    .map(|list| summary(&list)),
            );

            for (label, text) in rows {
                overview.add(label, [text]);
            }
            let next = if is_verbose {
                describe_start(&prepared)
            } else {
                "for more detail, add --verbose".to_owned()
            };
            let mut page = Page {
                result: format_result(&prepared, checked, &way, is_verbose),
                pointers: format_pointers(checked),
                summary: overview,
                details,
                steps: format_steps(&prepared, is_verbose),
                next: wrap_labeled("", &next, width()),
                keeping: closing::kept_answer_lines(&way, &backends.settings),
                closing: closing::lines(&way, request, arguments, !checked.limits.is_empty()),
            };
            if !is_verbose {
                page.fit(&prepared.plan, prepared.forecast.as_ref().is_some_and(|it| !it.notes().is_empty()));
            }
            print_line(&page.text())?;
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

/// Returns the line that states whether the run can start.
pub(super) fn result_label(result: Readiness, limits: &[Failure]) -> &'static str {
    match result {
        Readiness::Ready if !limits.is_empty() => "result: no obstacle found in the cluster",
        Readiness::Ready => "result: ready to start",
        Readiness::Unknown => "result: unknown; the run can start, but its drain may not finish",
        Readiness::Refused => "result: the run would be refused",
        Readiness::Stops => "result: --yes would stop before a drain",
    }
}

/// Formats the result of a preview with its `reasons`, followed by the caller's `limits` that are not among
/// them.
pub(super) fn result_lines(label: &str, reasons: &[&Failure], limits: &[Failure]) -> Vec<String> {
    let mut lines = vec![label.to_owned()];
    lines.extend(reasons.iter().copied().flat_map(reason_lines));
    let limits: Vec<&Failure> = limits.iter().filter(|limit| !reasons.contains(limit)).collect();
    if !limits.is_empty() {
        lines.push("you cannot start it now (--strict exits 2 for this):".to_owned());
        lines.extend(limits.into_iter().flat_map(reason_lines));
    }
    lines
}

/// Formats a reason against a run, with its causes and hint.
pub(super) fn reason_lines(reason: &Failure) -> Vec<String> {
    let mut lines = wrap_labeled("  ", &reason.message, width());
    lines.extend(reason.causes.iter().flat_map(|cause| wrap_labeled("    cause: ", cause, width())));
    lines.extend(reason.hint.iter().flat_map(|hint| wrap_labeled("    hint: ", hint, width())));
    lines
}

/// Formats the forecast, the order of a roll and the versions of an upgrade.
fn details(backends: &Backends, prepared: &Prepared, is_verbose: bool) -> Vec<String> {
    let Prepared { plan, request, facts: input, .. } = prepared;
    let mut lines = Vec::new();
    match &prepared.forecast {
        Some(drains) if prepared.estimate.is_some() => {
            lines.extend(crate::output::roll::format_roll(plan, drains, is_verbose));
        }
        Some(drains) => {
            // "verdict: will finish" must not be read as the result of the whole run
            let is_verdict = request.kind == Kind::Drain && (prepared.refusals.is_empty() || request.blocked);
            let label = if is_verdict { "verdict: " } else { "drain forecast: " };
            if is_verbose {
                lines.extend(forecast::format_verdict(label, drains));
            }
            lines.extend(forecast::format_details(drains, is_verbose));
        }
        None => {}
    }

    lines.extend(
        prepared
            .upgrade
            .iter()
            .flat_map(|upgrade| crate::output::roll::format_upgrade(upgrade, input.distribution)),
    );
    lines.extend(crate::output::roll::format_preconditions(backends, plan, prepared.guard_output.clone()));

    let hosts = prepared
        .checks
        .iter()
        .filter(|gate| gate.name == GateId::HostAccess && gate.verdict == Verdict::Passed);
    lines.extend(hosts.flat_map(|gate| wrap_labeled("  later nodes    ", &gate.evidence, width())));
    if is_verbose {
        lines.extend(prepared.next_boots.details());
    }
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

/// Formats the result, with the reasons that the summary does not state or, with `is_verbose`, all of them.
fn format_result(prepared: &Prepared, checked: &Prepared, way: &WayToStart, is_verbose: bool) -> Vec<String> {
    let is_unhealthy = |gate: &Gate| {
        matches!(gate.name, GateId::Health(_) | GateId::Alerts) && !gate.verdict.allows_progress()
    };
    let label = match prepared.readiness() {
        Readiness::Stops if prepared.checks.iter().any(is_unhealthy) => {
            "result: the run would wait for a health check, and stop if it does not pass"
        }
        readiness => result_label(readiness, &prepared.limits),
    };

    let all = prepared.refusals.iter().chain(&prepared.stops);
    let is_limit = |reason: &&Failure| checked.limits.contains(reason);
    let reasons: Vec<&Failure> =
        if is_verbose { all.collect() } else { all.filter(is_limit).chain(&way.reasons).collect() };
    result_lines(label, &reasons, &checked.limits)
}

fn format_pointers(checked: &Prepared) -> Vec<String> {
    let mut result = Vec::new();
    if !checked.unchecked.is_empty() {
        result.extend(wrap_labeled("  not checked: ", &GateId::join(&checked.unchecked), width()));
    }
    result.extend(explain_hint(&checked.checks).iter().flat_map(|hint| wrap_labeled("  ", hint, width())));
    result
}

fn format_steps(prepared: &Prepared, is_verbose: bool) -> Vec<String> {
    // The steps around a drain are always the same, and would push its impact off the screen.
    let is_routine = (prepared.forecast.is_some() || prepared.plan.roll.is_some())
        && !prepared.plan.kind.rules().cuts_power;
    let lists_steps = is_verbose || !is_routine;
    let steps = prepared
        .plan
        .steps
        .iter()
        .filter(|_| lists_steps)
        .zip(1..)
        .flat_map(|(step, number)| format_step(number, step, is_verbose));
    steps.collect()
}

/// States how the run would be confirmed.
fn describe_start(prepared: &Prepared) -> String {
    let can_start = prepared.refusals.is_empty() && prepared.limits.is_empty();
    match &prepared.confirmation {
        Some(ConfirmLevel::Key) if can_start => "to start, confirm with y or use --yes".to_owned(),
        Some(ConfirmLevel::TypeName(name)) if can_start => format!("to start, type {name} or use --yes"),
        Some(ConfirmLevel::TypeContext(name)) if can_start => {
            format!("to start, type {name} or use --yes with --context {name}")
        }
        _ => "this run cannot start now; see the result above".to_owned(),
    }
}
