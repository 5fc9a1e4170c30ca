//! Tests for choosing remedies, in particular for resolving every blocking PDB with one confirmation.

use super::{confirm_dialog, enter, observe, step, type_keys};
use crate::dialogs::Dialog;
use crate::dialogs::confirm::bulk::bulk_remedy;
use crate::model::Model;
use crate::samples;
use crate::update::msg::{Effect, Msg};
use crate::update::update;
use pitstop_domain::remedy::PodToMove;
use pitstop_domain::{
    Analysis, BudgetKey, ConfirmLevel, Delta, Generation, Kind, Observation, OpId, Plan, Remedy, RunChange,
    RunEvent, RunId, RunState, Stamp, Step, StepKind,
};
use serde_json::json;

/// Returns a model in which two PDBs block the drain of worker-1.
fn blocked_drain() -> Model {
    blocked_run(Kind::Drain, StepKind::Drain)
}

fn blocked_run(kind: Kind, step_kind: StepKind) -> Model {
    let mut model = samples::model();
    let exhausted = vec![samples::budget("team-b", "web", 3, 3), samples::budget("team-a", "api", 1, 1)];
    observe(&mut model, Observation::Budgets(Delta::Reset(exhausted)));
    let step = Step { node: Some("worker-1".into()), ..step(step_kind) };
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
fn send_diagnosis(model: &mut Model, budget: &BudgetKey, remedy: Remedy) {
    let pod = samples::pod(budget.namespace.as_str(), budget.name.as_str(), 1, "worker-1").key;
    let offer = json!({
        "remedy": remedy, "title": remedy.title(), "conditions": [], "effect": "one pod less for a moment",
        "commands": [], "traps": [], "restores": "the budget",
    });
    let analysis = Analysis {
        is_confined: false,
        pending: pitstop_domain::remedy::PendingNodes::default(),
        budget: budget.clone(),
        at: model.now,
        is_blocked: true,
        healthy: 3,
        summary: "D1".to_owned(),
        owner: None,
        findings: Vec::new(),
        node_choice: pitstop_domain::remedy::NodeChoice::Certain,
        stranded: Vec::new(),
        is_node_schedulable: false,
        targets: vec![PodToMove { pod, node: "worker-1".into(), is_ready: true }],
        offers: vec![serde_json::from_value(offer).expect("an offer")],
        notes: Vec::new(),
    };
    update(model, Msg::Diagnosed(Generation(1), budget.clone(), Box::new(Ok(analysis))));
}

#[test]
fn one_confirmation_resolves_all_budgets() {
    let mut model = blocked_drain();
    let effects = type_keys(&mut model, "B");
    let budgets: Vec<BudgetKey> = effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Diagnose(budget) => Some(budget.clone()),
            _ => None,
        })
        .collect();

    assert_eq!(budgets.len(), 2, "all of them are diagnosed: {effects:?}");
    type_keys(&mut model, "a");
    assert!(model.flash.as_ref().is_some_and(|flash| flash.text.contains("still being checked")));

    send_diagnosis(&mut model, &budgets[0], Remedy::Surge);
    send_diagnosis(&mut model, &budgets[1], Remedy::Relax);
    type_keys(&mut model, "a");
    // The node's name was confirmed with the drain, so this dialog requires the number of remedies.
    assert_eq!(confirm_dialog(&model).level, ConfirmLevel::TypeName("2".into()));

    type_keys(&mut model, "2");
    assert_eq!(started_remedies(&enter(&mut model)), [Remedy::Surge, Remedy::Relax]);
    assert!(model.dialogs.is_empty());
}

fn started_remedies(effects: &[Effect]) -> Vec<Remedy> {
    let remedy = |effect: &Effect| match effect {
        Effect::Start { request, automatic: true, .. } => Some(request.resolve.as_ref()?.remedy),
        _ => None,
    };
    effects.iter().filter_map(remedy).collect()
}

#[test]
fn resolve_all_can_skip_pods_without_safe_remedy() {
    let mut model = blocked_drain();
    type_keys(&mut model, "B");
    for (namespace, name, remedy) in [("team-a", "api", Remedy::Relax), ("team-b", "web", Remedy::SkipPod)] {
        send_diagnosis(&mut model, &BudgetKey { namespace: namespace.into(), name: name.into() }, remedy);
    }
    type_keys(&mut model, "a");
    assert!(!confirm_dialog(&model).choices[0].on, "no pod is skipped by default");
    assert_eq!(confirm_dialog(&model).confirmation_name(), Some("1"));
    type_keys(&mut model, " ");
    assert_eq!(confirm_dialog(&model).confirmation_name(), Some("2"));
    type_keys(&mut model, "2");
    assert_eq!(started_remedies(&enter(&mut model)), [Remedy::Relax, Remedy::SkipPod]);
}

#[test]
fn skip_node_postpones_node_in_roll() {
    let mut model = blocked_run(Kind::Roll, StepKind::NodeRun);
    let budget = BudgetKey { namespace: "team-a".into(), name: "api".into() };
    send_diagnosis(&mut model, &budget, Remedy::SkipNode);
    crate::dialogs::remedies::choose(&mut model, &budget, Remedy::SkipNode);
    let Some(Dialog::Step(question)) = model.dialog() else { panic!("{:?}", model.dialog()) };
    assert_eq!(question.title, "Move worker-1 to the end of the roll?");
}

#[test]
fn no_safe_remedy_for_last_healthy_pod() {
    let mut model = blocked_drain();
    let budget = BudgetKey { namespace: "team-a".into(), name: "api".into() };
    send_diagnosis(&mut model, &budget, Remedy::Relax);
    assert_eq!(bulk_remedy(&model, &budget), Some(Remedy::Relax));
    if let Some(Ok(analysis)) = model.analyses.get_mut(&budget) {
        analysis.offers[0].downtime = true;
    }
    assert_eq!(bulk_remedy(&model, &budget), None);
}

#[test]
fn resolve_all_omits_budget_without_safe_remedy() {
    let mut model = blocked_drain();
    type_keys(&mut model, "B");
    for (budget, remedy) in [(("team-a", "api"), Remedy::Relax), (("team-b", "web"), Remedy::DeleteHealthy)] {
        let budget = BudgetKey { namespace: budget.0.into(), name: budget.1.into() };
        send_diagnosis(&mut model, &budget, remedy);
    }
    type_keys(&mut model, "a");
    let question = confirm_dialog(&model);
    assert_eq!(question.request.resolve.as_ref().map(|chosen| chosen.remedy), Some(Remedy::Relax));
    assert!(question.also.is_empty());
}

#[test]
fn reopens_drain_after_last_remedy_finishes() {
    let mut model = blocked_drain();
    let drain = model.open;
    let event = |op: u64, change| RunEvent { op: OpId(op), run: RunId::from("r"), at: Stamp(0), change };
    let finished =
        |state| RunChange::Finished { state, left: Vec::new(), open: Vec::new(), goal: None, outages: None };
    let plan = Plan::new(Kind::Resolve, vec!["worker-1".into()], vec![step(StepKind::Remedy)]);
    update(&mut model, Msg::Run(event(2, RunChange::Planned { plan })));
    model.open = Some(OpId(2));
    update(&mut model, Msg::Run(event(1, finished(RunState::Done))));
    assert_eq!(model.open, Some(OpId(2)));
    update(&mut model, Msg::Run(event(2, finished(RunState::Done))));
    assert_eq!(model.open, drain, "its result lists the unschedulable pods");
}

#[test]
fn remedy_run_opens_only_when_it_needs_attention() {
    let mut model = blocked_drain();
    let drain = model.open;
    let event = |change| RunEvent { op: OpId(2), run: RunId::from("r"), at: Stamp(0), change };
    let plan = Plan::new(Kind::Resolve, vec!["worker-1".into()], vec![step(StepKind::Remedy)]);
    update(&mut model, Msg::Run(event(RunChange::Planned { plan })));
    assert_eq!(model.open, drain);
    update(&mut model, Msg::Run(event(RunChange::State { state: RunState::Failed, automatic: true })));
    assert_eq!(model.open, Some(OpId(2)), "it needs attention");
    let aborted = RunChange::Finished {
        state: RunState::Aborted,
        left: Vec::new(),
        open: Vec::new(),
        goal: None,
        outages: None,
    };
    update(&mut model, Msg::Run(event(aborted)));
    assert_eq!(model.open, drain);
}

#[test]
fn menu_rates_each_remedy_and_opens_it_by_its_key() {
    use crate::widgets::fact::FactTone::{Attention, Bad, Good};

    let cases = [
        ("2", Remedy::Surge, Good),
        ("6", Remedy::Relax, Attention),
        ("0", Remedy::DisableEviction, Bad),
        ("o", Remedy::OutOfService, Bad),
    ];

    for (key, remedy, risk) in cases {
        let mut model = blocked_drain();
        type_keys(&mut model, "B");
        let budget = BudgetKey { namespace: "team-a".into(), name: "api".into() };
        send_diagnosis(&mut model, &budget, remedy);
        let offer = model.analysis(&budget).and_then(|analysis| analysis.offer(remedy));
        assert_eq!(offer.map(crate::dialogs::confirm::resolve::risk), Some(risk));
        type_keys(&mut model, key);
        assert_eq!(confirm_dialog(&model).request.resolve.as_ref().map(|chosen| chosen.remedy), Some(remedy));
    }
}

#[test]
fn remedy_starts_only_with_the_drain_option_that_it_needs() {
    let mut model = blocked_drain();
    type_keys(&mut model, "B");
    let budget = BudgetKey { namespace: "team-a".into(), name: "api".into() };
    send_diagnosis(&mut model, &budget, Remedy::Relax);
    if let Some(Ok(analysis)) = model.analyses.get_mut(&budget) {
        analysis.offers[0].needs.force = true;
    }
    type_keys(&mut model, "6");
    type_keys(&mut model, "api");
    assert_eq!(started_remedies(&enter(&mut model)), []);

    type_keys(&mut model, " ");
    type_keys(&mut model, "api");
    let effects = enter(&mut model);
    assert!(
        effects.iter().any(|effect| matches!(effect, Effect::Start { request, .. } if request.drain.force))
    );
}
