//! Tests for choosing remedies, in particular for resolving every blocking PDB with one confirmation.

use super::tests::{confirm, enter, keys, seen, step};
use super::update;
use crate::console::dialog::Dialog;
use crate::console::dialog::blocks::safest;
use crate::console::model::Model;
use crate::console::msg::{Effect, Msg};
use crate::console::samples;
use crate::domain::feed::{Delta, Observation};
use crate::domain::guard::ConfirmLevel;
use crate::domain::ids::{BudgetKey, Generation, OpId, RunId};
use crate::domain::plan::{Kind, Plan, Step, StepKind};
use crate::domain::remedy::{Analysis, PodToMove, Remedy};
use crate::domain::run::{RunChange, RunEvent, RunState};
use crate::domain::time::Stamp;
use serde_json::json;

/// Returns a model in which two PDBs block the drain of worker-1.
fn model() -> Model {
    model_of(Kind::Drain, StepKind::Drain)
}

fn model_of(kind: Kind, of: StepKind) -> Model {
    let mut model = samples::model();
    let full = vec![samples::budget("team-b", "web", 3, 3), samples::budget("team-a", "api", 1, 1)];
    seen(&mut model, Observation::Budgets(Delta::Reset(full)));
    let step = Step { node: Some("worker-1".into()), ..step(of) };
    let plan = Plan::new(kind, vec!["worker-1".into()], vec![step]);
    for change in
        [RunChange::Planned { plan }, RunChange::State { state: RunState::Running, automatic: true }]
    {
        let event = RunEvent { op: OpId(1), run: RunId::from("drain-worker-1"), at: model.now, change };
        update(&mut model, Msg::Run(event));
    }
    model
}

/// Delivers a diagnosis of `budget` that offers only `remedy`.
fn found(model: &mut Model, budget: &BudgetKey, remedy: Remedy) {
    let pod = samples::pod(budget.namespace.as_str(), budget.name.as_str(), 1, "worker-1").key;
    let offer = json!({
        "remedy": remedy, "title": remedy.title(), "conditions": [], "effect": "one pod less for a moment",
        "commands": [], "traps": [], "restores": "the budget",
    });
    let analysis = Analysis {
        budget: budget.clone(),
        at: model.now,
        is_blocked: true,
        healthy: 3,
        summary: "D1".to_owned(),
        findings: Vec::new(),
        targets: vec![PodToMove { pod, node: "worker-1".into(), is_ready: true }],
        offers: vec![serde_json::from_value(offer).expect("an offer")],
        notes: Vec::new(),
    };
    update(model, Msg::Diagnosed(Generation(1), budget.clone(), Box::new(Ok(analysis))));
}

#[test]
fn one_answer_solves_every_block_of_a_node() {
    let mut model = model();
    let asked = keys(&mut model, "B");
    let budgets: Vec<BudgetKey> = asked
        .iter()
        .filter_map(|effect| match effect {
            Effect::Diagnose(budget) => Some(budget.clone()),
            _ => None,
        })
        .collect();
    assert_eq!(budgets.len(), 2, "all of them are looked into: {asked:?}");
    keys(&mut model, "a");
    assert!(model.flash.as_ref().is_some_and(|flash| flash.text.contains("still being checked")));
    found(&mut model, &budgets[0], Remedy::Surge);
    found(&mut model, &budgets[1], Remedy::Relax);
    keys(&mut model, "a");
    // The node's name was confirmed with the drain, so this dialog requires the number of remedies.
    assert_eq!(confirm(&model).level, ConfirmLevel::TypeName("2".into()));
    keys(&mut model, "2");
    assert_eq!(solved(&enter(&mut model)), [Remedy::Surge, Remedy::Relax]);
    assert!(model.dialogs.is_empty());
}

fn solved(effects: &[Effect]) -> Vec<Remedy> {
    let remedy = |effect: &Effect| match effect {
        Effect::Start { request, automatic: true, .. } => Some(request.resolve.as_ref()?.remedy),
        _ => None,
    };
    effects.iter().filter_map(remedy).collect()
}

#[test]
fn pods_without_a_safe_way_can_stay_by_the_same_answer() {
    let mut model = model();
    keys(&mut model, "B");
    for (namespace, name, remedy) in [("team-a", "api", Remedy::Relax), ("team-b", "web", Remedy::SkipPod)] {
        found(&mut model, &BudgetKey { namespace: namespace.into(), name: name.into() }, remedy);
    }
    keys(&mut model, "a");
    assert!(!confirm(&model).choices[0].on, "nothing is left behind unasked");
    assert_eq!(confirm(&model).name(), Some("1"));
    keys(&mut model, " ");
    assert_eq!(confirm(&model).name(), Some("2"));
    keys(&mut model, "2");
    assert_eq!(solved(&enter(&mut model)), [Remedy::Relax, Remedy::SkipPod]);
}

#[test]
fn a_roll_that_drains_the_node_leaves_it_for_later() {
    let mut model = model_of(Kind::Roll, StepKind::Turn);
    let budget = BudgetKey { namespace: "team-a".into(), name: "api".into() };
    found(&mut model, &budget, Remedy::SkipNode);
    super::resolve::choose(&mut model, &budget, Remedy::SkipNode);
    let Some(Dialog::Ask(ask)) = model.dialog() else { panic!("{:?}", model.dialog()) };
    assert_eq!(ask.title, "Do worker-1 last?");
}

#[test]
fn the_last_pod_that_serves_is_not_taken_by_an_answer_for_all() {
    let mut model = model();
    let budget = BudgetKey { namespace: "team-a".into(), name: "api".into() };
    found(&mut model, &budget, Remedy::Relax);
    assert_eq!(safest(&model, &budget), Some(Remedy::Relax));
    if let Some(Ok(analysis)) = model.analyses.get_mut(&budget) {
        analysis.healthy = 1;
    }
    assert_eq!(safest(&model, &budget), None);
}

#[test]
fn a_block_without_a_harmless_way_is_left_to_a_person() {
    let mut model = model();
    keys(&mut model, "B");
    for (budget, remedy) in [(("team-a", "api"), Remedy::Relax), (("team-b", "web"), Remedy::DeleteHealthy)] {
        let budget = BudgetKey { namespace: budget.0.into(), name: budget.1.into() };
        found(&mut model, &budget, remedy);
    }
    keys(&mut model, "a");
    let question = confirm(&model);
    assert_eq!(question.request.resolve.as_ref().map(|chosen| chosen.remedy), Some(Remedy::Relax));
    assert!(question.also.is_empty());
}

#[test]
fn the_drain_is_shown_again_when_its_last_way_out_is_over() {
    let mut model = model();
    let drain = model.open;
    let event = |op: u64, change| RunEvent { op: OpId(op), run: RunId::from("r"), at: Stamp(0), change };
    let finished = |state| RunChange::Finished { state, left: Vec::new(), open: Vec::new() };
    let plan = Plan::new(Kind::Resolve, vec!["worker-1".into()], vec![step(StepKind::Remedy)]);
    update(&mut model, Msg::Run(event(2, RunChange::Planned { plan })));
    model.open = Some(OpId(2));
    update(&mut model, Msg::Run(event(1, finished(RunState::Done))));
    assert_eq!(model.open, Some(OpId(2)));
    update(&mut model, Msg::Run(event(2, finished(RunState::Done))));
    assert_eq!(model.open, drain, "its end tells which pods have no place");
}

#[test]
fn a_way_out_stays_under_the_drain_that_needs_it() {
    let mut model = model();
    let drain = model.open;
    let event = |change| RunEvent { op: OpId(2), run: RunId::from("r"), at: Stamp(0), change };
    let plan = Plan::new(Kind::Resolve, vec!["worker-1".into()], vec![step(StepKind::Remedy)]);
    update(&mut model, Msg::Run(event(RunChange::Planned { plan })));
    assert_eq!(model.open, drain);
    update(&mut model, Msg::Run(event(RunChange::State { state: RunState::Failed, automatic: true })));
    assert_eq!(model.open, Some(OpId(2)), "it needs somebody");
    let aborted = RunChange::Finished { state: RunState::Aborted, left: Vec::new(), open: Vec::new() };
    update(&mut model, Msg::Run(event(aborted)));
    assert_eq!(model.open, drain);
}
