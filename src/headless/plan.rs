//! `pitstop plan`: the steps, what the ladder will ask, and what a drain would meet. Changes nothing.

use super::forecast::{self, ForecastJson as ForecastPage};
use super::{Exit, Format, json, line, notice, stopping, text};
use crate::backend::clock::now;
use crate::domain::checklist::{ExpectedComponent, summary};
use crate::domain::config::Policy;
use crate::domain::forecast::{DrainBlock, DrainVerdict};
use crate::domain::guard::{ConfirmLevel, GuardInput, Request, demand};
use crate::domain::ids::{NodeName, RunId};
use crate::domain::plan::{Kind, Plan};
use crate::domain::report::Report;
use crate::domain::roll::RollAction;
use crate::domain::typo::unknown_node;
use crate::domain::upgrade::Offers;
use crate::engine::checklist;
use crate::engine::forecast::{DrainForecast, forecast};
use crate::engine::rehearsals::recall;
use crate::engine::roll::{RollEstimate, roll_forecast};
use crate::engine::{Backends, PlanInput, UpgradePlan, ask_before, upgrade_plan};
use serde::Serialize;

/// What `-o json` writes. Durations are in seconds.
#[derive(Debug, Serialize)]
struct PlanJson<'a> {
    context: &'a str,
    /// `cordon`, `drain`, `reboot`, …
    kind: Kind,
    nodes: &'a [NodeName],
    /// What draining them would meet; null where nothing is drained.
    forecast: Option<ForecastPage>,
    /// How long a roll takes; null for everything else.
    estimate: Option<&'a RollEstimate>,
    /// What an upgrade changes, and the rules; left out for everything else.
    #[serde(skip_serializing_if = "Option::is_none")]
    upgrade: Option<&'a UpgradePlan>,
    /// The components as they are counted now; null where they are not looked at.
    components: Option<&'a [ExpectedComponent]>,
    confirm: Option<&'a ConfirmLevel>,
    denied: Option<&'a Report>,
    plan: &'a Plan,
}

pub async fn plan(
    backends: &Backends,
    policy: &Policy,
    request: &Request,
    format: Format,
) -> Result<Exit, Report> {
    if request.kind.rules().drains && !request.drain.skip {
        backends.cluster.ask_for_pods_early();
    }
    let facts = PlanInput::read(backends).await?;
    show(backends, &facts, policy, request, format).await
}

/// Which versions there are to upgrade to.
pub fn offers(offers: &Offers, format: Format) -> Result<Exit, Report> {
    match format {
        Format::Json => json(offers)?,
        Format::Text => offers.lines().iter().try_for_each(|text| line(text))?,
    }
    Ok(Exit::Done)
}

/// Shows the plan. 2 = it would be denied now, a pod blocks the drain, or one would have nowhere to run; 1 = whether the
/// drain would finish cannot be told.
pub(super) async fn show(
    backends: &Backends,
    facts: &PlanInput,
    policy: &Policy,
    request: &Request,
    format: Format,
) -> Result<Exit, Report> {
    if let Some(node) = request.nodes.iter().find(|node| !facts.cluster.nodes.contains_key(*node)) {
        return Err(unknown_node(node, &facts.cluster.nodes));
    }
    let lock = lock(backends, request).await;
    let world = GuardInput { cluster: Some(&facts.cluster), lock: lock.as_deref() };
    let mut plan = crate::engine::plan(request, facts);
    recall(&backends.settings.state_dir, &backends.settings.context, &mut plan);
    let roll_forecast = roll_forecast(backends, &plan).await?;
    let told = match &roll_forecast {
        Some(roll_forecast) => Some(roll_forecast.forecast.clone()),
        None => forecast_for(backends, request).await?,
    };
    let mut request = request.clone();
    request.blocked = told.as_ref().is_some_and(DrainForecast::has_findings);
    let components = counted(backends, &request, told.as_ref()).await?;
    let upgrade = upgrade_of(backends, &plan).await?;
    let address = |node: &NodeName| facts.address(node).map(str::to_owned);
    let allowed = ask_before(backends, &plan, address).await;
    let refusal = upgrade.as_ref().and_then(UpgradePlan::refusal).or_else(|| allowed.as_ref().err().cloned());
    let answer = refusal.map_or_else(|| demand(policy, &request, world), Err);
    match format {
        Format::Json => json(&PlanJson {
            upgrade: upgrade.as_ref(),
            context: &policy.context,
            kind: request.kind,
            nodes: &request.nodes,
            forecast: told.as_ref().map(ForecastPage::new),
            estimate: roll_forecast.as_ref().map(|roll_forecast| &roll_forecast.estimate),
            components: components.as_deref(),
            confirm: answer.as_ref().ok(),
            denied: answer.as_ref().err(),
            plan: &plan,
        })?,
        Format::Text => {
            let mut lines = match (&roll_forecast, &told) {
                (Some(roll_forecast), _) => super::roll::lines(&plan, roll_forecast),
                (None, Some(told)) => drain_lines(told, &request),
                (None, None) => Vec::new(),
            };
            lines.extend(
                upgrade.iter().flat_map(|upgrade| super::roll::of_upgrade(upgrade, facts.distribution)),
            );
            lines.extend(super::roll::before(backends, &plan, allowed.ok().flatten()));
            lines.extend(stopping::lines(backends, &request).await?);
            lines.extend(components.map(|list| format!("checklist: {}", summary(&list))));
            write(policy, &plan, &answer, &lines)?;
        }
    }
    let exit = exit(told.as_ref(), answer.is_err() || request.blocked);
    // the process ends now: to free 150,000 pods one by one would take a tenth of its time
    std::mem::forget(told);
    Ok(exit)
}

fn drain_lines(told: &DrainForecast, request: &Request) -> Vec<String> {
    let way = told.alone().filter(|_| request.kind == Kind::Reboot && request.blocked);
    way.into_iter().chain(forecast::lines(told)).collect()
}

fn exit(told: Option<&DrainForecast>, is_denied: bool) -> Exit {
    match told.map(DrainForecast::verdict) {
        _ if is_denied => Exit::Findings,
        Some(DrainVerdict::Unclear { .. }) => Exit::Error,
        _ => Exit::Done,
    }
}

/// The components as they are now; `None` = the run does not look at them.
async fn counted(
    backends: &Backends,
    request: &Request,
    told: Option<&DrainForecast>,
) -> Result<Option<Vec<ExpectedComponent>>, Report> {
    if !request.kind.rules().goes_in_steps || request.nodes.is_empty() {
        return Ok(None);
    }
    Ok(Some(match told {
        Some(told) => checklist::count_in(backends, &told.cluster).await?,
        None => checklist::count(backends).await?,
    }))
}

/// What an upgrade changes; `None` = the plan is for something else.
async fn upgrade_of(backends: &Backends, plan: &Plan) -> Result<Option<UpgradePlan>, Report> {
    match plan.roll.as_ref().map(|roll| &roll.options.action) {
        Some(RollAction::Upgrade(upgrade)) => {
            Ok(Some(upgrade_plan(backends, &plan.nodes, upgrade.to).await?))
        }
        _ => Ok(None),
    }
}

fn write(
    policy: &Policy,
    plan: &Plan,
    answer: &Result<ConfirmLevel, Report>,
    forecast: &[String],
) -> Result<(), Report> {
    line(&format!("{} in context {}", crate::domain::run::text::title(plan), policy.context))?;
    if let Err(report) = answer {
        line(&format!("not now: {}", report.message))?;
        report.hint.iter().try_for_each(|hint| line(&format!("hint: {hint}")))?;
    }
    forecast.iter().try_for_each(|text| line(text))?;
    if !forecast.is_empty() {
        line("")?;
    }
    for (index, step) in plan.steps.iter().enumerate() {
        line(text::step(index + 1, step).trim_end())?;
    }
    match answer {
        Ok(ConfirmLevel::Key) => line("to start it: confirm with y, or --yes"),
        Ok(ConfirmLevel::TypeName(name)) => line(&format!("to start it: type {name}, or --yes")),
        Ok(ConfirmLevel::TypeContext(name)) => {
            line(&format!("to start it: type {name}, or --yes with --context {name}"))
        }
        Err(report) => line(text::error(report).trim_end()),
    }
}

/// What the request's drains would meet; nothing where nothing is drained.
async fn forecast_for(backends: &Backends, request: &Request) -> Result<Option<DrainForecast>, Report> {
    // a roll forecasts its own
    let drains = request.kind.rules().drains && request.kind != Kind::Roll && !request.drain.skip;
    if !drains || request.nodes.is_empty() {
        return Ok(None);
    }
    Ok(Some(forecast(&backends.cluster, &request.nodes, &request.drain).await?))
}

/// Whether something is known against a drain: it is said before anybody is asked to confirm.
pub(super) async fn is_blocked(backends: &Backends, request: &Request) -> Result<bool, Report> {
    let told = forecast_for(backends, request).await?;
    let Some(told) = told.filter(DrainForecast::has_findings) else { return Ok(false) };
    let verdict = told.verdict();
    notice(&verdict.words());
    if let DrainVerdict::Blocked { by } = &verdict {
        for line in DrainBlock::lines(by) {
            notice(&format!("  {line}"));
        }
    }
    Ok(true)
}

/// Who holds the maintenance lock so that we cannot, in words. When it cannot be read, the run itself will tell.
pub(super) async fn lock(backends: &Backends, request: &Request) -> Option<String> {
    lock_of_others(backends, request, None).await
}

/// The same, not counting the lock of one run.
pub(super) async fn lock_of_others(
    backends: &Backends,
    request: &Request,
    own: Option<&RunId>,
) -> Option<String> {
    let settings = &backends.settings;
    let row = backends.cluster.lease_read(&settings.lease_namespace).await.ok()??;
    if own.is_some() && row.run.as_ref() == own {
        return None;
    }
    // it helps that run on
    if request.kind.rules().cuts_power && row.is_of(&settings.holder, request.nodes.first()) {
        return None;
    }
    row.in_the_way(&settings.holder, request.lock, now())
}
