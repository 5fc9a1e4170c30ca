//! A single confirmation dialog that applies the recommended remedy to every PDB that blocks a node.

use super::content::{build, capture_targets, foreign_lock, guard_input};
use super::{Choice, ConfirmDialog, Toggle};
use crate::dialogs::prompt::Prompt;
use crate::dialogs::remedies::{build_request, unresolved_budgets};
use crate::model::Model;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::remedy::Harm;
use pitstop_domain::run::guard::required_batch_level;
use pitstop_domain::{BudgetKey, Failure, FailureKind, LockChoice, NodeName, Remedy, Request};

/// The remedies chosen for the PDBs that block a node.
pub struct RemedyPlan {
    pub remedies: Vec<Request>,
    /// Requests for the PDBs whose only remedy is to leave their pods on the node.
    pub skip_requests: Vec<Request>,
    /// Whether `skip_requests` are applied too.
    pub skip_pods: bool,
    /// The PDBs that the user must resolve individually.
    pub unresolved: Vec<BudgetKey>,
}

/// Builds the dialog for `plan`. Fails if the policy denies any of its remedies.
pub fn build_all(model: &Model, node: &NodeName, plan: RemedyPlan) -> Result<ConfirmDialog, Failure> {
    let RemedyPlan { mut remedies, skip_requests, skip_pods, mut unresolved } = plan;
    let budget = |way: &Request| way.resolve.as_ref().map(|resolution| resolution.budget.clone());
    let mut choices = super::resolve::choices(model, &remedies);
    choices.extend(skip_pods_choice(node, &skip_requests, skip_pods));

    if skip_pods {
        remedies.extend(skip_requests);
    } else {
        unresolved.extend(skip_requests.iter().filter_map(budget));
    }

    let lock = foreign_lock(model, LockChoice::Take);
    let level =
        required_batch_level(&model.setup.policy, node, &remedies, guard_input(model, lock.as_deref()))?;

    let mut facts: Vec<Fact> = remedies.iter().flat_map(|way| remedy_facts(model, way)).collect();
    let resolutions = remedies.iter().filter_map(|request| request.resolve.as_ref());
    if resolutions.filter(|resolution| resolution.remedy.weakens_protection()).count() > 1 {
        facts.push(Fact::plain("order", "one PDB is relaxed at a time, with recovery in between"));
    }
    facts.extend(unresolved.iter().enumerate().map(|(index, budget)| {
        let label = if index == 0 { "unresolved" } else { "" };
        let text = match model.analysis(budget).and_then(pitstop_domain::Analysis::recommendation) {
            Some(recommended) => format!("{budget}: review {} separately", recommended.remedy),
            None => format!("{budget}: select a remedy manually"),
        };
        Fact::with_tone(FactTone::Attention, label, text)
    }));

    let title = format!("Resolve {} on {node}?", pluralize(remedies.len(), "blocking PDB"));
    let mut remedies = remedies.into_iter();
    let request = remedies
        .next()
        .unwrap_or_else(|| Request::new(pitstop_domain::run::kinds::Kind::Resolve, Vec::new()));
    Ok(ConfirmDialog {
        short_name: super::short_name::find(model, &level),
        level,
        title,
        headlines: Vec::new(),
        facts,
        choices,
        at: None,
        targets: capture_targets(model, std::slice::from_ref(node)),
        notice: None,
        prompt: Prompt::new(model.now),
        scroll: 0,
        earlier: None,
        request,
        also: remedies.collect(),
    })
}

fn skip_pods_choice(node: &NodeName, skip_requests: &[Request], on: bool) -> Option<Choice> {
    let pods = skip_requests
        .iter()
        .filter_map(|request| request.resolve.as_ref())
        .flat_map(|resolution| &resolution.targets);
    let names: Vec<String> = pods.map(|target| target.pod.to_string()).collect();
    (!names.is_empty()).then(|| Choice {
        toggle: Toggle::SkipPods,
        flag: Remedy::SkipPod.to_string(),
        description: format!("leave on {node}: {}", names.join(", ")),
        on,
        is_needed: false,
        helps: false,
        consents: Vec::new(),
    })
}

fn remedy_facts(model: &Model, request: &Request) -> Vec<Fact> {
    let Some(resolution) = &request.resolve else { return Vec::new() };
    let pods = match resolution.targets.len() {
        0 | 1 => String::new(),
        many => format!(", {many} pods, one at a time"),
    };
    let heading = format!("{}: {}{pods}", resolution.budget, resolution.remedy);
    let tone = if resolution.remedy.weakens_protection() { FactTone::Attention } else { FactTone::Plain };
    let mut facts = vec![Fact::with_tone(tone, "PDB", heading)];
    if let Some(offer) =
        model.analysis(&resolution.budget).and_then(|analysis| analysis.offer(resolution.remedy))
    {
        let tone = if offer.downtime { FactTone::Bad } else { FactTone::Plain };
        facts.push(Fact::with_tone(tone, "", format!("  {}", offer.effect)));
        for warning in &offer.traps {
            facts.push(Fact::with_tone(FactTone::Attention, "", format!("  {warning}")));
        }
    }
    facts
}

/// Returns the recommended remedy, unless it is manual, or does harm and so needs a decision of its own.
pub fn bulk_remedy(model: &Model, budget: &BudgetKey) -> Option<Remedy> {
    let analysis = model.analysis(budget)?;
    let remedy = analysis.recommendation()?.remedy;
    let offer = analysis.offer(remedy)?;
    // One member fewer is the normal price of a drain if the set has a node per member.
    let preempts = offer.forecast.as_ref().is_some_and(|forecast| !forecast.preempts.is_empty());
    let is_mild = offer.harm()? <= Harm::Shortfall && !preempts;
    (is_mild && !remedy.bypasses_budget() && offer.reverted_by.is_none()).then_some(remedy)
}

/// Builds one dialog that applies the recommended remedy to every blocking PDB.
///
/// If `skips` is set, pods whose PDB has no safe remedy stay on the node. Fails if a diagnosis is still
/// pending or there is nothing to apply.
pub(crate) fn confirm_all(model: &Model, skips: bool) -> Result<ConfirmDialog, Failure> {
    let denied = |message: String| Failure::new(FailureKind::Denied, message);
    let budgets = unresolved_budgets(model);
    let pending = budgets.iter().filter(|budget| !model.analyses.contains_key(*budget)).count();
    if pending > 0 {
        return Err(denied(format!("{} still being checked", budget_count_phrase(pending)))
            .with_hint("press a again in a moment"));
    }

    let mut batch = SingleNodeBatch::default();
    let mut plan = RemedyPlan {
        remedies: Vec::new(),
        skip_requests: Vec::new(),
        skip_pods: skips,
        unresolved: Vec::new(),
    };

    // The safe remedies come first, so that they select the node.
    let mut without_remedy = Vec::new();
    for budget in budgets {
        if let Some(remedy) = bulk_remedy(model, &budget)
            && let Some(request) = batch.request(model, &budget, remedy)
        {
            plan.remedies.push(request);
        } else {
            without_remedy.push(budget);
        }
    }

    for budget in without_remedy {
        match batch.request(model, &budget, Remedy::SkipPod) {
            Some(request) => plan.skip_requests.push(request),
            None => plan.unresolved.push(budget),
        }
    }

    if plan.remedies.len() == 1 && plan.skip_requests.is_empty() {
        return build(model, plan.remedies.remove(0));
    }
    match batch.node {
        Some(node) if !plan.remedies.is_empty() || skips => build_all(model, &node, plan),
        _ => {
            Err(denied("no blocking PDB has a safe remedy".to_owned())
                .with_hint("press Tab to review each PDB"))
        }
    }
}

/// Keeps the remedies of one confirmation on one node, which is that of the first request.
#[derive(Default)]
struct SingleNodeBatch {
    node: Option<NodeName>,
}

impl SingleNodeBatch {
    /// Returns `None` if the remedy is unavailable or concerns another node.
    fn request(&mut self, model: &Model, budget: &BudgetKey, remedy: Remedy) -> Option<Request> {
        let request = build_request(model, budget, remedy).ok()?;
        let [target] = request.nodes.as_slice() else { return None };
        let node = self.node.get_or_insert_with(|| target.clone());
        if node == target { Some(request) } else { None }
    }
}

fn budget_count_phrase(budgets: usize) -> String {
    if budgets == 1 { "1 PDB is".to_owned() } else { format!("{budgets} PDBs are") }
}
