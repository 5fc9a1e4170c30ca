//! A single confirmation dialog that applies the safest remedy to every PDB that blocks a node.

use super::confirm::{foreign_lock, targets, world};
use super::{Choice, Confirm, Fact, FactTone, Prompt, Toggle};
use crate::console::model::Model;
use crate::domain::guard::{Request, demand_listed};
use crate::domain::ids::{BudgetKey, NodeName};
use crate::domain::lock::LockChoice;
use crate::domain::remedy::{BlockClass, Remedy};
use crate::domain::report::Report;
use crate::domain::text::count;

/// The remedies chosen for the PDBs that block a node.
pub struct BlockWays {
    pub ways: Vec<Request>,
    /// Requests for the PDBs whose only remedy is to leave their pods on the node.
    pub skipped: Vec<Request>,
    /// Whether `skip_requests` are applied too.
    pub skips: bool,
    /// The PDBs that the user must resolve individually.
    pub left: Vec<BudgetKey>,
}

/// Builds the dialog for `plan`. Fails if the policy denies any of its remedies.
pub fn build(model: &Model, node: &NodeName, found: BlockWays) -> Result<Confirm, Report> {
    let BlockWays { mut ways, skipped, skips, mut left } = found;
    let budget = |way: &Request| way.resolve.as_ref().map(|chosen| chosen.budget.clone());
    let choices = choice(node, &skipped, skips).into_iter().collect();
    if skips {
        ways.extend(skipped);
    } else {
        left.extend(skipped.iter().filter_map(budget));
    }
    let lock = foreign_lock(model, LockChoice::Take);
    let level = demand_listed(&model.setup.policy, node, &ways, world(model, lock.as_deref()))?;
    let mut facts: Vec<Fact> = ways.iter().flat_map(|way| of(model, way)).collect();
    facts.extend(left.iter().enumerate().map(|(at, budget)| {
        let label = if at == 0 { "left" } else { "" };
        Fact::toned(FactTone::Attention, label, format!("{budget}: choose yourself"))
    }));
    let title = format!("Solve {} of {node}?", count(ways.len(), "block"));
    let mut ways = ways.into_iter();
    let request = ways.next().unwrap_or_else(|| Request::new(crate::domain::plan::Kind::Resolve, Vec::new()));
    Ok(Confirm {
        level,
        title,
        facts,
        choices,
        at: None,
        targets: targets(model, std::slice::from_ref(node)),
        notice: None,
        prompt: Prompt::new(model.now),
        scroll: 0,
        earlier: None,
        request,
        also: ways.collect(),
    })
}

fn choice(node: &NodeName, skipped: &[Request], on: bool) -> Option<Choice> {
    let pods = skipped.iter().filter_map(|way| way.resolve.as_ref()).flat_map(|chosen| &chosen.targets);
    let names: Vec<String> = pods.map(|target| target.pod.to_string()).collect();
    (!names.is_empty()).then(|| Choice {
        toggle: Toggle::SkipPods,
        flag: Remedy::SkipPod.to_string(),
        words: format!("leave on {node}: {}", names.join(", ")),
        on,
        is_needed: false,
    })
}

fn of(model: &Model, way: &Request) -> Vec<Fact> {
    let Some(chosen) = &way.resolve else { return Vec::new() };
    let pods = match chosen.targets.len() {
        0 | 1 => String::new(),
        many => format!(", {many} pods one after the other"),
    };
    let head = format!("{}: {}{pods}", chosen.budget, chosen.remedy);
    let tone = if chosen.remedy.weakens() { FactTone::Attention } else { FactTone::Plain };
    let mut facts = vec![Fact::toned(tone, "budget", head)];
    if let Some(offer) = model.analysis(&chosen.budget).and_then(|analysis| analysis.offer(chosen.remedy)) {
        let tone = if offer.downtime { FactTone::Bad } else { FactTone::Plain };
        facts.push(Fact::toned(tone, "", format!("  {}", offer.effect)));
    }
    facts
}

/// Returns the safest remedy that respects the PDB and can run now.
///
/// Relaxing is not selected if it would leave no pod serving or if an operator manages the PDB; those cases need an
/// individual decision.
pub fn safest(model: &Model, budget: &BudgetKey) -> Option<Remedy> {
    let analysis = model.analysis(budget)?;
    let is_kept = analysis.findings.iter().any(|finding| finding.class == BlockClass::OperatorOwned);
    let may_relax = analysis.healthy > 1 && !is_kept;
    let keeps = |remedy: Remedy| {
        matches!(
            remedy,
            Remedy::Surge | Remedy::Restart | Remedy::AllowUnhealthy | Remedy::DeleteUnready | Remedy::Relax
        )
    };
    let may_take = |remedy: Remedy| keeps(remedy) && (remedy != Remedy::Relax || may_relax);
    let mut offers = analysis.offers.iter();
    offers
        .find(|offer| may_take(offer.remedy) && offer.may_run() && !offer.downtime)
        .map(|offer| offer.remedy)
}
