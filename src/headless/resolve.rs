//! `pitstop plan resolve` and `pitstop run resolve`.
//!
//! `plan` explains why a PDB blocks evictions and lists the remedies without changing anything. `run` applies one of
//! them.

use super::run::RunOptions;
use super::{Exit, Format, json, line};
use crate::domain::config::{DrainOptions, Policy};
use crate::domain::guard::{ConfirmLevel, GuardInput, Request, demand};
use crate::domain::ids::BudgetKey;
use crate::domain::remedy::{Analysis, Met, Offer, PodToMove, Remedy};
use crate::domain::report::{FailureKind, Report};
use crate::engine::resolve::{look, look_ahead, restrict_skips};
use crate::engine::{Backends, PlanInput};
use serde::Serialize;

/// The arguments of `plan resolve` and `run resolve`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResolveArgs {
    /// The PDB as `NAMESPACE/NAME`. Exactly one is required.
    pub budgets: Vec<String>,
    /// The value of `--remedy`.
    pub remedy: Option<Remedy>,
    /// The values of `--pod`, each as `NAMESPACE/NAME`.
    pub pods: Vec<String>,
    pub drain: DrainOptions,
}

impl ResolveArgs {
    fn budget(&self) -> Result<BudgetKey, Report> {
        let [one] = self.budgets.as_slice() else {
            return Err(wrong("resolve takes one budget, as NAMESPACE/NAME".to_owned()));
        };
        let (namespace, name) = place(one).ok_or_else(|| {
            wrong(format!(
                "{one:?} is not a budget. Write NAMESPACE/NAME ({} lists them)",
                crate::cmd!("kubectl get pdb -A")
            ))
        })?;
        Ok(BudgetKey { namespace: namespace.into(), name: name.into() })
    }

    /// Returns the names of the `--pod` arguments, which must be in the namespace of `budget`.
    fn named(&self, budget: &BudgetKey) -> Result<Vec<String>, Report> {
        let name = |text: &String| match place(text) {
            Some((namespace, name)) if namespace == budget.namespace => Ok(name),
            Some(_) => Err(wrong(format!("{text} is in another namespace than budget {budget}"))),
            None => Err(wrong(format!("{text:?} is not a pod. Write NAMESPACE/NAME"))),
        };
        self.pods.iter().map(name).collect()
    }
}

fn place(text: &str) -> Option<(String, String)> {
    let (namespace, name) = text.split_once('/')?;
    let is_fine = !namespace.is_empty() && !name.is_empty() && !name.contains('/');
    is_fine.then(|| (namespace.to_owned(), name.to_owned()))
}

fn wrong(words: String) -> Report {
    Report::new(FailureKind::Local, words)
}

/// The JSON form of an offered remedy.
#[derive(Debug, Serialize)]
struct OfferPage<'a> {
    /// The safety rank, where 1 is the safest. Remedies may share a rank.
    rank: u8,
    #[serde(flatten)]
    offer: &'a Offer,
    /// Whether `run resolve` would apply the remedy now.
    may_run: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    confirm: Option<ConfirmLevel>,
    #[serde(skip_serializing_if = "Option::is_none")]
    denied: Option<String>,
}

/// The JSON output of `pitstop plan resolve`.
#[derive(Debug, Serialize)]
struct ResolveJson<'a> {
    context: &'a str,
    budget: &'a BudgetKey,
    at: crate::domain::time::Stamp,
    blocked: bool,
    summary: &'a str,
    findings: Vec<FindingPage<'a>>,
    targets: &'a [PodToMove],
    remedies: Vec<OfferPage<'a>>,
    notes: &'a [String],
}

#[derive(Debug, Serialize)]
struct FindingPage<'a> {
    /// The finding's code, such as `D2`.
    code: &'static str,
    name: &'static str,
    #[serde(flatten)]
    finding: &'a crate::domain::remedy::BlockFinding,
}

/// Explains why a PDB blocks evictions and lists the remedies. Returns `Exit::Findings` if it blocks any.
pub async fn plan(
    backends: &Backends,
    policy: &Policy,
    args: &ResolveArgs,
    format: Format,
) -> Result<Exit, Report> {
    let budget = args.budget()?;
    let mut analysis = look_ahead(&backends.cluster, &budget, &args.named(&budget)?).await?;
    let facts = PlanInput::read(backends).await?;
    restrict_skips(&mut analysis, &facts.cluster, &backends.settings);
    let lock = crate::engine::prepare::lock_holder(
        backends,
        &Request::resolving(analysis.choose(Remedy::Wait)),
        None,
    )
    .await;
    let world = GuardInput { cluster: Some(&facts.cluster), lock: lock.as_deref() };
    let offers: Vec<OfferPage<'_>> =
        analysis.offers.iter().map(|offer| page(policy, world, &analysis, offer)).collect();
    match format {
        Format::Json => json(&ResolveJson {
            context: &policy.context,
            budget: &analysis.budget,
            at: analysis.at,
            blocked: analysis.is_blocked,
            summary: &analysis.summary,
            findings: analysis
                .findings
                .iter()
                .map(|finding| FindingPage {
                    code: finding.class.code(),
                    name: finding.class.name(),
                    finding,
                })
                .collect(),
            targets: &analysis.targets,
            remedies: offers,
            notes: &analysis.notes,
        })?,
        Format::Text => write(policy, &analysis, &offers)?,
    }
    Ok(if analysis.is_blocked { Exit::Findings } else { Exit::Done })
}

fn page<'a>(policy: &Policy, world: GuardInput<'_>, analysis: &Analysis, offer: &'a Offer) -> OfferPage<'a> {
    let answer =
        offer.may_run().then(|| demand(policy, &Request::resolving(analysis.choose(offer.remedy)), world));
    let (confirm, denied) = match answer {
        Some(Ok(level)) => (Some(level), None),
        Some(Err(report)) => (None, Some(report.line())),
        None => (None, offer.missing().map(|one| one.lack().to_owned())),
    };
    OfferPage { rank: offer.remedy.rank(), offer, may_run: confirm.is_some(), confirm, denied }
}

fn write(policy: &Policy, analysis: &Analysis, offers: &[OfferPage<'_>]) -> Result<(), Report> {
    line(&format!("{} in context {}: {}", analysis.budget, policy.context, analysis.summary))?;
    for finding in &analysis.findings {
        line(&format!("{} ({})", finding.class.name(), finding.class.code()))?;
        for words in &finding.evidence {
            line(&format!("    {words}"))?;
        }
    }
    for target in &analysis.targets {
        let ready = if target.is_ready { "Ready" } else { "not Ready" };
        line(&format!("to move: {} on {}, {ready}", target.pod, target.node))?;
    }
    if !offers.is_empty() {
        line("ways out, the safest first:")?;
    }
    for page in offers {
        write_offer(page)?;
    }
    for note in &analysis.notes {
        line(&format!("note: {note}"))?;
    }
    Ok(())
}

fn write_offer(page: &OfferPage<'_>) -> Result<(), Report> {
    let offer = page.offer;
    let state = match (&page.confirm, &page.denied) {
        (Some(ConfirmLevel::Key), _) => "may run, y confirms".to_owned(),
        (Some(ConfirmLevel::TypeName(name)), _) => format!("may run, confirmed by typing {name}"),
        (Some(ConfirmLevel::TypeContext(name)), _) => {
            format!("may run, confirmed by typing the context {name}")
        }
        (None, Some(why)) => format!("not now: {why}"),
        (None, None) => "by hand".to_owned(),
    };
    let size = offer.surge.map(|delta| format!(" (+{delta})")).unwrap_or_default();
    let relaxed = offer.relaxed.map(|demand| format!(" (to {demand})")).unwrap_or_default();
    line(&format!("  {}: {}{size}{relaxed}", offer.remedy, offer.title))?;
    line(&format!("      {state}"))?;
    line(&format!("      effect    {}", offer.effect))?;
    for condition in &offer.conditions {
        let mark = match condition.met {
            Met::Yes => "+",
            Met::No => "-",
            Met::Unknown => "?",
        };
        let why = if condition.why.is_empty() { String::new() } else { format!(": {}", condition.why) };
        line(&format!("      needs   {mark} {} ({}){why}", condition.what, condition.met))?;
    }
    for command in &offer.commands {
        line(&format!("      by hand   {command}"))?;
    }
    for trap in &offer.traps {
        line(&format!("      beware    {trap}"))?;
    }
    line(&format!("      after     {}", offer.restores))
}

/// Applies the remedy selected with `--remedy`, or prints the plan on a dry run.
pub async fn run(
    backends: Backends,
    policy: &Policy,
    args: &ResolveArgs,
    options: &RunOptions,
) -> Result<Exit, Report> {
    let budget = args.budget()?;
    if options.is_dry {
        return plan(&backends, policy, args, options.format).await;
    }
    let Some(remedy) = args.remedy else {
        let names: Vec<&str> =
            Remedy::ALL.into_iter().filter(|one| one.is_carried_out()).map(Remedy::name).collect();
        return Err(wrong(format!("run resolve needs --remedy, one of {}", names.join(", "))).hint(format!(
            "{} shows which of them apply",
            crate::cmd!("pitstop plan resolve NAMESPACE/NAME")
        )));
    };
    let mut analysis = look(&backends.cluster, &budget, &args.named(&budget)?).await?;
    if matches!(remedy, Remedy::SkipPod | Remedy::SkipNode) {
        restrict_skips(&mut analysis, &PlanInput::read(&backends).await?.cluster, &backends.settings);
    }
    check(&analysis, remedy)?;
    if let Some(offer) = analysis.offer(remedy).filter(|offer| offer.downtime) {
        super::notice(&format!("{remedy}: {}", offer.effect));
    }
    let request = Request::resolving(analysis.choose(remedy));
    let request = if remedy == Remedy::DisableEviction { request.with_drain(&args.drain) } else { request };
    super::run::run(backends, policy, request, options).await
}

/// Fails unless `remedy` applies to the PDB and can be run from the command line now.
fn check(analysis: &Analysis, remedy: Remedy) -> Result<(), Report> {
    let denied =
        |words: String| Err(Report::new(FailureKind::Denied, words).because(analysis.summary.clone()));
    match analysis.offer(remedy) {
        None if !analysis.is_blocked => {
            denied(format!("{} does not block anything now: {remedy} is not needed", analysis.budget))
        }
        None => denied(format!("{remedy} does not apply to {}", analysis.budget)),
        Some(offer) => match offer.missing() {
            Some(one) => denied(format!("{remedy} is not possible now: {}", one.lack())).map_err(|report| {
                report.hint(match remedy {
                    Remedy::SkipPod => {
                        "press B in the console that drains the node, or drain with --pod-selector".to_owned()
                    }
                    _ => format!(
                        "{} lists the available remedies",
                        crate::cmd!("pitstop plan resolve {}", analysis.budget)
                    ),
                })
            }),
            None => Ok(()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_and_its_pods_are_named_by_namespace() {
        let args = |budgets: &[&str], pods: &[&str]| ResolveArgs {
            budgets: budgets.iter().map(|text| (*text).to_owned()).collect(),
            pods: pods.iter().map(|text| (*text).to_owned()).collect(),
            remedy: None,
            drain: DrainOptions::default(),
        };
        let budget = args(&["shop/web"], &[]).budget().unwrap();
        assert_eq!(budget.to_string(), "shop/web");
        for bad in [&["web"][..], &["a/b/c"], &["/web"], &["shop/"], &[], &["a/b", "c/d"]] {
            assert!(args(bad, &[]).budget().is_err(), "{bad:?}");
        }
        assert_eq!(args(&["shop/web"], &["shop/web-1"]).named(&budget).unwrap(), ["web-1"]);
        assert!(args(&["shop/web"], &["other/web-1"]).named(&budget).is_err());
        assert!(args(&["shop/web"], &["web-1"]).named(&budget).is_err());
    }
}
