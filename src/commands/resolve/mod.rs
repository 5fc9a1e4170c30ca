//! `pitstop plan resolve` and `pitstop resolve`.
//!
//! `plan` explains why a PDB blocks evictions and lists the remedies without changing anything. `run` applies
//! one of them.

mod list;
mod text;

use super::plan::{PreviewOptions, result_label, result_lines};
use super::run::RunOptions;
use super::run::stopped_remedy;
use crate::cli::flag_groups::{ACCEPT, EVICTION, Group};
use crate::domain::remedy::{Consent, NodeChoice, Offer, PodToMove, Recommendation, Targets};
use crate::domain::run::guard::required_level;
use crate::domain::{
    Analysis, BudgetKey, ClusterState, ConfirmLevel, DrainOptions, Exit, Failure, FailureKind, GuardInput,
    NodeName, Policy, Remedy, Request, Resolution, RunId,
};
use crate::engine::prepare::Readiness;
use crate::engine::resolve::{
    WaitingDrains, diagnose_ahead, diagnose_budget, note_recent_failures, remote, restrict_skips,
};
use crate::engine::{Backends, Caller, PlanInput, prepare};
use crate::output::{Format, print_json, print_line, print_notice};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The flags that the command takes.
pub(crate) const FLAGS: &[Group] = &[ACCEPT, EVICTION, &["remedy", "node", "pod", "ahead"]];

const CONFINED_NOTE: &str = "nodes and capacity are unknown to your role, so remedies are printed as commands; \
    run them only while a drain waits for the pod; with the role pitstop-viewer too, pitstop applies them";

/// The arguments of `plan resolve` and `run resolve`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResolveArgs {
    /// The PDB as `NAMESPACE/NAME`. Without one, the command lists what blocks.
    pub budgets: Vec<String>,
    /// The value of `-n`, which limits that list.
    pub namespace: Option<String>,
    /// The value of `--remedy`.
    pub remedy: Option<Remedy>,
    /// The value of `--node`.
    pub node: Option<NodeName>,
    /// The values of `--pod`, each as `NAMESPACE/NAME`.
    pub pods: Vec<String>,
    /// The value of `--ahead`.
    pub is_ahead: bool,
    pub drain: DrainOptions,
    /// The reason for each finding in `--accept`.
    pub accept: BTreeMap<String, String>,
}

/// The request for a remedy, with the consent of the flags and of the drains that wait for it.
struct ConsentedRequest {
    request: Request,
    /// The drains whose consent it uses.
    lenders: BTreeSet<RunId>,
    missing: Consent,
}

impl ResolveArgs {
    fn request(&self, analysis: &Analysis, remedy: Remedy, drains: &WaitingDrains) -> ConsentedRequest {
        let needs = analysis.offer(remedy).map(|offer| offer.needs.clone()).unwrap_or_default();
        let missing_from = |request: &Request| {
            needs.without(&request.drain, |finding| request.accept.contains_key(finding.as_str()))
        };

        let mut request = Request::from_resolution(choose(analysis, remedy)).with_drain(&self.drain);
        request.accept = self.accept.clone();
        let missing_from_flags = missing_from(&request);
        let lenders = drains.lend_consent(&mut request, &missing_from_flags);
        ConsentedRequest { missing: missing_from(&request), lenders, request }
    }

    fn budget(&self) -> Result<BudgetKey, Failure> {
        let [arg] = self.budgets.as_slice() else {
            return Err(usage_error("resolve requires exactly one PDB (NAMESPACE/NAME)".to_owned()));
        };
        let (namespace, name) = parse_namespaced_name(arg).ok_or_else(|| {
            usage_error(format!(
                "invalid PDB {arg:?}: expected NAMESPACE/NAME (list PDBs with {})",
                crate::cmd!("kubectl get pdb -A")
            ))
        })?;
        Ok(BudgetKey { namespace: namespace.into(), name: name.into() })
    }

    /// Diagnoses the PDB for the given pods or node, or else for the node that is being drained.
    async fn diagnose(&self, backends: &Backends) -> Result<Analysis, Failure> {
        let budget = self.budget()?;
        if self.is_ahead {
            return analyze_ahead(backends, &budget).await;
        }
        let targets = if let Some(node) = &self.node {
            Targets::OnNode(node.clone())
        } else if self.pods.is_empty() {
            remote::node_awaiting_drain(backends, &budget).await.map_or(Targets::Inferred, Targets::OnNode)
        } else {
            Targets::Named(self.pod_names(&budget)?)
        };
        Box::pin(diagnose_budget(&backends.cluster, &budget, &targets)).await
    }

    /// Like [`Self::diagnose`], but includes every blocked node that `--remedy` can take in turn.
    async fn diagnose_for_remedy(&self, backends: &Backends) -> Result<Analysis, Failure> {
        let first = self.diagnose(backends).await?;
        let NodeChoice::FirstOf(nodes) = &first.node_choice else { return Ok(first) };
        if self.is_ahead || first.is_confined || self.remedy.is_none_or(Remedy::acts_on_node) {
            return Ok(first);
        }

        let targets = Targets::OnNodes(nodes.clone());
        let all = Box::pin(diagnose_budget(&backends.cluster, &first.budget, &targets)).await?;
        Ok(Analysis { node_choice: first.node_choice, ..all })
    }

    /// Returns the names of the `--pod` arguments, which must be in the namespace of `budget`.
    fn pod_names(&self, budget: &BudgetKey) -> Result<Vec<String>, Failure> {
        let name = |text: &String| match parse_namespaced_name(text) {
            Some((namespace, name)) if namespace == budget.namespace => Ok(name),
            Some(_) => Err(usage_error(format!("{text} is not in the same namespace as PDB {budget}"))),
            None => Err(usage_error(format!("invalid pod {text:?}: expected NAMESPACE/NAME"))),
        };
        self.pods.iter().map(name).collect()
    }
}

/// Diagnoses `budget` for the nodes that the rolling update in progress has not reached.
async fn analyze_ahead(backends: &Backends, budget: &BudgetKey) -> Result<Analysis, Failure> {
    let update = Box::pin(crate::engine::watched_updates::observe_once(backends)).await?;
    let pending = update.nodes_ahead_of(budget);
    if pending.is_empty() {
        let message = format!("PDB {budget} is not expected to block a rolling update");
        let hint =
            format!("keep {} running to follow an update, or omit --ahead", crate::cmd!("pitstop watch"));
        return Err(Failure::new(FailureKind::Denied, message).with_hint(hint));
    }
    Box::pin(diagnose_ahead(&backends.cluster, budget, &Targets::Inferred, pending)).await
}

fn parse_namespaced_name(text: &str) -> Option<(String, String)> {
    let (namespace, name) = text.split_once('/')?;
    let is_valid = !namespace.is_empty() && !name.is_empty() && !name.contains('/');
    is_valid.then(|| (namespace.to_owned(), name.to_owned()))
}

fn usage_error(message: String) -> Failure {
    Failure::new(FailureKind::Local, message)
}

/// The JSON form of an offered remedy.
#[derive(Debug, Serialize)]
struct OfferJson<'a> {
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
    node: Option<&'a NodeName>,
    at: crate::domain::base::time::Stamp,
    blocked: bool,
    summary: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<&'a crate::domain::cluster::owner_status::OwnerStatus>,
    findings: Vec<FindingJson<'a>>,
    targets: &'a [PodToMove],
    recommended: Option<Recommendation>,
    remedies: Vec<OfferJson<'a>>,
    notes: &'a [String],
    /// Whether the run would start. Present only in a dry run with `--remedy`.
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<Readiness>,
    /// Why the run would be refused. Present only with `result`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reasons: Option<&'a [Failure]>,
    /// Why this caller could not start the run now. Present only with `result`.
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<&'a [Failure]>,
}

/// Why the run of one remedy would not start.
struct Objections {
    refusals: Vec<Failure>,
    limits: Vec<Failure>,
}

#[derive(Debug, Serialize)]
struct FindingJson<'a> {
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
    options: PreviewOptions,
) -> Result<Exit, Failure> {
    Box::pin(stopped_remedy::report(backends, args)).await;
    if args.budgets.is_empty() && args.pods.is_empty() && !args.is_ahead {
        return Box::pin(list::print(backends, policy, args, options)).await;
    }
    explain(backends, policy, args, options, None).await
}

/// Adds what the user must know before choosing a remedy.
fn add_notes(analysis: &mut Analysis, args: &ResolveArgs) {
    analysis.notes.extend(missing_node(analysis).map(|failure| failure.to_line()));
    if let NodeChoice::FirstOf(nodes) = &analysis.node_choice
        && !args.is_ahead
    {
        let verb = if analysis.is_confined { "would block" } else { "blocks" };
        let nodes = NodeName::list(nodes);
        analysis
            .notes
            .push(format!("{} {verb} several nodes ({nodes}); to select one, add --node", analysis.budget));
    }
}

/// Prints the diagnosis. In a dry run of one remedy, `objections` are printed first and determine the exit
/// status.
async fn explain(
    backends: &Backends,
    policy: &Policy,
    args: &ResolveArgs,
    options: PreviewOptions,
    objections: Option<&Objections>,
) -> Result<Exit, Failure> {
    let mut analysis = args.diagnose_for_remedy(backends).await?;
    analysis.notes.extend(analysis.is_confined.then(|| CONFINED_NOTE.to_owned()));
    Box::pin(print_analysis(backends, policy, args, options, objections, analysis)).await
}

async fn print_analysis(
    backends: &Backends,
    policy: &Policy,
    args: &ResolveArgs,
    options: PreviewOptions,
    objections: Option<&Objections>,
    mut analysis: Analysis,
) -> Result<Exit, Failure> {
    let refusals = objections.map(|objections| &objections.refusals[..]);
    let limits = objections.map(|objections| &objections.limits[..]);
    let result = refusals.map(|list| if list.is_empty() { Readiness::Ready } else { Readiness::Refused });
    add_notes(&mut analysis, args);
    note_recent_failures(&mut analysis, &backends.settings);

    let cluster = if analysis.is_confined {
        ClusterState::default()
    } else {
        PlanInput::fetch(backends).await?.cluster
    };
    restrict_skips(&mut analysis, &cluster, &backends.settings);

    let lock = crate::engine::prepare::lock_holder(
        backends,
        &Request::from_resolution(analysis.choose(Remedy::Wait)),
        &[],
    )
    .await;

    let drains = Box::pin(WaitingDrains::find(backends, &analysis)).await;
    let guard_input = GuardInput { cluster: Some(&cluster), lock: lock.as_deref() };
    let offers: Vec<OfferJson<'_>> = analysis
        .offers
        .iter()
        .map(|offer| {
            let missing = args.request(&analysis, offer.remedy, &drains).missing;
            evaluate_offer(&missing, policy, guard_input, &analysis, offer)
        })
        .collect();

    match options.format {
        Format::Json => print_json(&ResolveJson {
            context: &policy.context,
            budget: &analysis.budget,
            node: analysis.node(),
            at: analysis.at,
            blocked: analysis.is_blocked,
            summary: &analysis.summary,
            owner: analysis.owner.as_ref(),
            findings: analysis
                .findings
                .iter()
                .map(|finding| FindingJson {
                    code: finding.class.code(),
                    name: finding.class.description(),
                    finding,
                })
                .collect(),
            targets: &analysis.targets,
            recommended: analysis.recommendation(),
            remedies: offers,
            notes: &analysis.notes,
            result,
            reasons: refusals,
            limits,
        })?,
        Format::Text => {
            let reasons = Vec::from_iter(refusals.unwrap_or_default());
            let limits = limits.unwrap_or_default();
            let head = result.map(|result| result_lines(result_label(result, limits), &reasons, limits));
            let body = text::format_analysis(policy, &analysis, &offers, args.remedy, options.is_verbose);
            head.into_iter().flatten().chain(body).try_for_each(|line| print_line(&line))?;
        }
    }

    Ok(if result.map_or(analysis.is_blocked, |result| result != Readiness::Ready) {
        Exit::Findings
    } else {
        Exit::Done
    })
}

fn evaluate_offer<'a>(
    missing: &Consent,
    policy: &Policy,
    guard_input: GuardInput<'_>,
    analysis: &Analysis,
    offer: &'a Offer,
) -> OfferJson<'a> {
    let confirm_level = (offer.is_runnable() && !analysis.is_confined).then(|| {
        required_level(policy, &Request::from_resolution(analysis.choose(offer.remedy)), guard_input)
    });
    let (confirm, denied) = match confirm_level {
        Some(Ok(level)) => {
            (Some(level), (!missing.is_empty()).then(|| format!("requires{}", missing.flags())))
        }
        Some(Err(failure)) => (None, Some(failure.to_line())),
        None if offer.is_runnable() && analysis.open_choice(offer).is_some() => {
            (None, Some("select the node that is being drained with --node".to_owned()))
        }
        None => (None, offer.first_unmet().map(|condition| condition.unmet_reason().to_owned())),
    };

    OfferJson {
        rank: offer.remedy.rank(),
        offer,
        may_run: confirm.is_some() && denied.is_none(),
        confirm,
        denied,
    }
}

/// Applies the remedy selected with `--remedy`, or reports on a dry run whether it would start.
pub async fn run(
    backends: Backends,
    policy: &Policy,
    args: &ResolveArgs,
    options: &RunOptions,
) -> Result<Exit, Failure> {
    let Some(remedy) = args.remedy else {
        return plan(&backends, policy, args, options.preview()).await;
    };

    if let Some(stopped) = Box::pin(stopped_remedy::report(&backends, args)).await
        && remedy.makes_temporary_change()
        && !options.is_dry_run
    {
        return Box::pin(stopped_remedy::resume_or_refuse(backends, policy, args, &stopped, options)).await;
    }

    let mut analysis = args.diagnose_for_remedy(&backends).await?;
    // What the user wanted to wait for has already happened.
    if remedy == Remedy::Wait && !analysis.is_blocked && !options.is_dry_run {
        return plan(&backends, policy, args, options.preview()).await;
    }

    if analysis.is_confined {
        let refusal =
            Failure::new(FailureKind::Denied, format!("pitstop cannot apply {remedy} with your role"));
        let objections = Objections { refusals: vec![refusal], limits: Vec::new() };
        return explain(&backends, policy, args, options.preview(), Some(&objections)).await;
    }

    if matches!(remedy, Remedy::SkipPod | Remedy::SkipNode) {
        restrict_skips(&mut analysis, &PlanInput::fetch(&backends).await?.cluster, &backends.settings);
    }

    let drains = Box::pin(WaitingDrains::find(&backends, &analysis)).await;
    let ConsentedRequest { request, lenders, missing } = args.request(&analysis, remedy, &drains);
    let request =
        ensure_applicable(&analysis, remedy).and_then(|()| missing.ensure_none(remedy)).map(|()| request);

    let denial = permission_failure(&analysis, remedy);
    if options.is_dry_run {
        let objections = match request {
            Ok(request) => {
                let mut prepared = prepare(&backends, policy, &request, &Caller::Plan).await?;
                if let Some(denial) = denial {
                    prepared.refuse_caller(denial);
                }
                if !options.is_strict {
                    prepared.set_limits_aside();
                }
                Objections { refusals: prepared.refusals, limits: prepared.limits }
            }
            Err(refusal) => Objections { refusals: vec![refusal], limits: Vec::new() },
        };
        return explain(&backends, policy, args, options.preview(), Some(&objections)).await;
    }

    let request = denial.map_or(request, Err)?;
    report_remaining_nodes(&analysis, &request);
    let offer = analysis.offer(remedy).into_iter();
    let rows = offer.flat_map(|offer| {
        let warnings = offer.traps.iter().map(|warning| ("Warning", warning.clone()));
        [("Effect", offer.effect.clone()), ("After", offer.restores.clone())].into_iter().chain(warnings)
    });
    let rows = rows.chain(lenders.iter().map(|run| ("Consent", format!("uses the flags of run {run}"))));
    Box::pin(super::run::run_with_rows(backends, policy, request, options, rows.collect())).await
}

fn choose(analysis: &Analysis, remedy: Remedy) -> Resolution {
    match analysis.node_choice {
        NodeChoice::FirstOf(_) => analysis.choose_in_turn(remedy),
        NodeChoice::Certain | NodeChoice::Preview => analysis.choose(remedy),
    }
}

/// A remedy that deletes or skips takes only one of several blocked nodes.
fn report_remaining_nodes(analysis: &Analysis, request: &Request) {
    let NodeChoice::FirstOf(mut remaining) = analysis.node_choice.clone() else { return };
    remaining.retain(|node| !request.nodes.contains(node));
    if !remaining.is_empty() && analysis.pending.is_empty() {
        let nodes = NodeName::list(&remaining);
        print_notice(&format!("{} also blocks {nodes}; repeat this command afterward", analysis.budget));
    }
}

/// Returns the failure for a remedy that only a missing RBAC permission makes unavailable.
fn permission_failure(analysis: &Analysis, remedy: Remedy) -> Option<Failure> {
    let condition = analysis.offer(remedy).filter(|offer| offer.is_forbidden)?.first_unmet()?;
    let message = format!("missing RBAC permissions for {remedy}: {}", condition.unmet_reason());
    let command = crate::cmd!("pitstop plan resolve {}", analysis.budget);
    let hint = format!("run {command} to list the remedies that you can apply");
    Some(Failure::new(FailureKind::Forbidden, message).with_hint(hint))
}

/// Returns why no remedy may be applied until the user specifies the node.
fn missing_node(analysis: &Analysis) -> Option<Failure> {
    if analysis.node_choice != NodeChoice::Preview || !analysis.pending.is_empty() || analysis.is_confined {
        return None;
    }

    let node = analysis.node()?;
    let message = format!("{} blocks no cordoned node, so this is a preview", analysis.budget);
    Some(
        Failure::new(FailureKind::Denied, message)
            .with_hint(format!("specify the node, as in --node {node}")),
    )
}

/// Fails unless `remedy` applies to the PDB and can be run from the command line now, given the permissions.
fn ensure_applicable(analysis: &Analysis, remedy: Remedy) -> Result<(), Failure> {
    let denied = |message: String| {
        Err(Failure::new(FailureKind::Denied, message).with_cause(analysis.summary.clone()))
    };
    if let Some(failure) = missing_node(analysis).filter(|_| remedy.is_mutating()) {
        return Err(failure);
    }

    match analysis.offer(remedy) {
        None if !analysis.is_blocked => {
            denied(format!("{} is not blocking any evictions; {remedy} is not needed", analysis.budget))
        }
        None => denied(format!("{remedy} does not apply to {}", analysis.budget)),
        Some(offer) => match offer.first_unmet().filter(|_| !offer.is_forbidden) {
            Some(condition) => denied(format!("cannot apply {remedy} now: {}", condition.unmet_reason()))
                .map_err(|failure| {
                    failure.with_hint(match remedy {
                        Remedy::SkipPod => {
                            "press B in the console running the drain, or drain with --pod-selector"
                                .to_owned()
                        }
                        _ => format!(
                            "run {} to list available remedies",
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
    fn parses_namespaced_budget_and_pod_names() {
        let args = |budgets: &[&str], pods: &[&str]| ResolveArgs {
            budgets: budgets.iter().map(|text| (*text).to_owned()).collect(),
            pods: pods.iter().map(|text| (*text).to_owned()).collect(),
            ..ResolveArgs::default()
        };
        let budget = args(&["shop/web"], &[]).budget().unwrap();
        assert_eq!(budget.to_string(), "shop/web");
        for bad in [&["web"][..], &["a/b/c"], &["/web"], &["shop/"], &[], &["a/b", "c/d"]] {
            assert!(args(bad, &[]).budget().is_err(), "{bad:?}");
        }
        assert_eq!(args(&["shop/web"], &["shop/web-1"]).pod_names(&budget).unwrap(), ["web-1"]);
        assert!(args(&["shop/web"], &["other/web-1"]).pod_names(&budget).is_err());
        assert!(args(&["shop/web"], &["web-1"]).pod_names(&budget).is_err());
    }
}
