//! Tests that the temporary changes left by a killed process can be reverted from its journal.

use super::fixture::{Fixture, assert_done, outcome, run_to_end};
use pitstop::commands::resolve::{self, ResolveArgs};
use pitstop::domain::cluster::temporary_change::TemporaryChange;
use pitstop::domain::remedy::Remedy;
use pitstop::domain::run::leftover::LeftoverState;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunState, RunView};
use pitstop::domain::run::state_diff::StateDiff;
use pitstop::domain::run::undo::plan_undo;
use pitstop::domain::{Exit, FailureKind, Policy};
use pitstop::engine::{change_status, journal, leftovers};
use pitstop::sim::api::faults::Connection;
use pitstop::sim::scenario::Span;
use pitstop_testkit::User;
use serde_json::json;
use std::time::Duration;

/// Simulates a process killed during `remedy` and returns its journal. The API is down when the run is
/// cancelled, so nothing can be reverted.
async fn interrupt_remedy(fixture: &Fixture, budget: &str, remedy: Remedy) -> journal::Record {
    interrupt_remedy_with_stall(fixture, budget, remedy, None).await
}

/// Like `interrupt_remedy`, but stalls the disruption controller for `length`, or indefinitely if it is
/// `None`.
async fn interrupt_remedy_with_stall(
    fixture: &Fixture,
    budget: &str,
    remedy: Remedy,
    length: Option<Span>,
) -> journal::Record {
    fixture.env.sim.act(pitstop::sim::scenario::Action::StallDisruptionController { length }).await;
    let run = fixture.start_remedy(budget, remedy).await;
    let cancel = run.cancel.clone();
    let faults = fixture.env.sim.faults().clone();
    let view = run_to_end(run, |change| {
        if matches!(change, RunChange::TemporaryChanges { changes: borrowed } if !borrowed.is_empty()) {
            let faults = faults.clone();
            let cancel = cancel.clone();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_secs(3)).await;
                faults.set_connection(Connection::Down);
                cancel.cancel();
            });
        }
    })
    .await;

    assert_eq!(view.state, RunState::Interrupted);
    assert_eq!(view.left.len(), 1, "{:?}", view.left);
    fixture.env.sim.faults().set_connection(Connection::Open);
    let records = journal::list(&fixture.env.backends.settings.state_dir);
    records.into_iter().next().expect("a journal").expect("readable")
}

/// Reverts the temporary changes recorded in a journal, as an abort does.
async fn revert_from_journal(fixture: &Fixture, record: &journal::Record) -> RunView {
    let view = record.view.clone().expect("a view");
    let steps = plan_undo(&view).steps;
    assert_eq!(steps.iter().map(|step| step.kind).collect::<Vec<_>>(), [StepKind::Restore]);
    take_over(fixture, record, true).await
}

#[tokio::test(start_paused = true)]
async fn restores_leftover_relaxed_pdb_from_journal() {
    let fixture = Fixture::new();
    fixture.cordon_node_of("billing", "ledger");
    let spec = fixture.budget_spec("billing/ledger");
    let record = interrupt_remedy(&fixture, "billing/ledger", Remedy::Relax).await;
    assert_eq!(fixture.budget_spec("billing/ledger")["maxUnavailable"], 1, "it is still relaxed");
    assert!(
        record.describe_leftovers()[0].starts_with("PDB billing/ledger has maxUnavailable 1"),
        "{:?}",
        record.describe_leftovers()
    );
    let view = revert_from_journal(&fixture, &record).await;
    assert_eq!(view.state, RunState::Aborted, "{view:#?}");
    assert_eq!(fixture.budget_spec("billing/ledger"), spec);
}

#[tokio::test(start_paused = true)]
async fn reverts_leftover_surge_from_journal() {
    let fixture = Fixture::new();
    fixture.cordon_node_of("billing", "invoice-api");
    let record = interrupt_remedy(&fixture, "billing/invoice-api", Remedy::Surge).await;
    assert!(matches!(
        &record.checkpoint.edits.pending_reverts[..],
        [TemporaryChange::OwnerScaled { before: 1, ours: 2, .. }]
    ));
    assert_eq!(fixture.replicas("billing/invoice-api"), 2);
    revert_from_journal(&fixture, &record).await;
    assert_eq!(fixture.replicas("billing/invoice-api"), 1);
}

#[tokio::test(start_paused = true)]
async fn resumed_surge_keeps_original_replica_count() {
    let fixture = Fixture::new();
    fixture.cordon_node_of("billing", "invoice-api");
    let record = interrupt_remedy(&fixture, "billing/invoice-api", Remedy::Surge).await;
    assert_eq!(fixture.replicas("billing/invoice-api"), 2);

    let soon = Some(pitstop::sim::scenario::Span(Duration::from_secs(1)));
    fixture.env.sim.act(pitstop::sim::scenario::Action::StallDisruptionController { length: soon }).await;

    let run = User::new(&fixture.env.backends).resume(&record).await.expect("it is gone on with").run;
    let mut max_changes = 0;
    let view = run_to_end(run, |change| {
        if let RunChange::TemporaryChanges { changes: borrowed } = change {
            max_changes = max_changes.max(borrowed.len());
            let is_expected = |change: &TemporaryChange| {
                matches!(change, TemporaryChange::OwnerScaled { before: 1, ours: 2, .. })
            };
            assert!(borrowed.iter().all(is_expected), "{borrowed:?}");
        }
    })
    .await;
    assert_done(&view);
    assert_eq!((max_changes, fixture.replicas("billing/invoice-api")), (1, json!(1)));
}

#[tokio::test(start_paused = true)]
async fn revert_preserves_external_change() {
    let fixture = Fixture::new();
    // The test itself edits the PDB.
    fixture.env.excuse("report/setting");
    fixture.cordon_node_of("billing", "ledger");
    let record = interrupt_remedy(&fixture, "billing/ledger", Remedy::Relax).await;
    fixture.modify_budget("billing/ledger", |budget| budget["spec"]["maxUnavailable"] = json!(2));
    let view = revert_from_journal(&fixture, &record).await;
    assert_eq!(fixture.budget_spec("billing/ledger")["maxUnavailable"], 2);
    let Outcome::Done(message) = outcome(&view, StepKind::Restore) else { panic!("{view:#?}") };
    assert!(message.contains("not reverted"), "{message}");
}

async fn take_over(fixture: &Fixture, record: &journal::Record, aborts: bool) -> RunView {
    let driver = User::new(&fixture.env.backends).take_over(record, aborts).await.expect("a takeover");
    run_to_end(driver.run, |_| {}).await
}

async fn leftover_states(fixture: &Fixture, record: &journal::Record) -> Vec<LeftoverState> {
    let backends = &fixture.env.backends;
    let leftovers =
        change_status::verify(&backends.cluster, &backends.settings.lease_namespace, record).await;
    leftovers.into_iter().filter_map(|leftover| leftover.now).collect()
}

fn find_difference<'a>(view: &'a RunView, subject: &str) -> &'a StateDiff {
    let found = view.compared.iter().find(|entry| entry.what == subject);
    found.unwrap_or_else(|| panic!("{subject} is not in {:?}", view.compared))
}

#[tokio::test(start_paused = true)]
async fn abort_compares_pdbs_and_owners_with_original_state() {
    for (budget, remedy, subject, original) in [
        ("billing/ledger", Remedy::Relax, "PDB billing/ledger", "maxUnavailable 0"),
        ("billing/invoice-api", Remedy::Surge, "Deployment billing/invoice-api replicas", "1"),
    ] {
        let fixture = Fixture::new();
        fixture.cordon_node_of("billing", budget.split_once('/').expect("two parts").1);
        let record = interrupt_remedy(&fixture, budget, remedy).await;
        assert_eq!(leftover_states(&fixture, &record).await, [LeftoverState::Still], "{budget}");
        let view = take_over(&fixture, &record, true).await;
        assert_eq!(view.state, RunState::Aborted, "{view:#?}");
        let entry = find_difference(&view, subject);
        assert!(entry.is_unchanged() && entry.found == original, "{entry:?}");
        let records = journal::list(&fixture.env.backends.settings.state_dir);
        let record = records.into_iter().flatten().next().expect("a journal");
        assert!(!record.is_unsettled() && record.describe_leftovers().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_remedy_finishes_its_stopped_run_and_another_is_refused() {
    let mut fixture = Fixture::new();
    fixture.cordon_node_of("billing", "ledger");
    let stall = Some(Span(Duration::from_secs(20)));
    let record = interrupt_remedy_with_stall(&fixture, "billing/ledger", Remedy::Relax, stall).await;
    // The history would lack the confirmations of the commands that follow.
    fixture.env.auditor = None;
    tokio::time::sleep(Duration::from_secs(30)).await;

    let backends = &fixture.env.backends;
    let apply = async |remedy| {
        let args = ResolveArgs {
            budgets: vec!["billing/ledger".into()],
            remedy: Some(remedy),
            ..ResolveArgs::default()
        };
        let result = Box::pin(resolve::run(
            backends.clone(),
            &Policy::default(),
            &args,
            &crate::interrupted::repeated::yes(),
        ))
        .await;
        result.map_err(|failure| failure.kind)
    };
    assert_eq!(leftovers::list(backends, drop).await[0].edits.len(), 1);
    assert_eq!(apply(Remedy::Surge).await, Err(FailureKind::Denied));

    assert_eq!(apply(Remedy::Relax).await, Ok(Exit::Done));
    assert_eq!(leftover_states(&fixture, &record).await, [LeftoverState::PutBack]);
    assert!(leftovers::list(backends, drop).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn reports_leftover_as_changed_reverted_or_unknown() {
    let fixture = Fixture::new();
    // The test itself edits the PDB.
    fixture.env.excuse("report/setting");
    fixture.cordon_node_of("billing", "ledger");

    let record = interrupt_remedy(&fixture, "billing/ledger", Remedy::Relax).await;
    fixture.modify_budget("billing/ledger", |budget| budget["spec"]["maxUnavailable"] = json!(2));
    assert!(
        matches!(&leftover_states(&fixture, &record).await[..], [LeftoverState::Changed(message)] if message.contains('2'))
    );

    let view = take_over(&fixture, &record, true).await;
    assert_eq!(find_difference(&view, "PDB billing/ledger").left, "maxUnavailable 2");
    fixture.modify_budget("billing/ledger", |budget| budget["spec"]["maxUnavailable"] = json!(0));
    assert_eq!(leftover_states(&fixture, &record).await, [LeftoverState::PutBack]);

    fixture.env.sim.faults().set_connection(Connection::Down);
    assert!(matches!(&leftover_states(&fixture, &record).await[..], [LeftoverState::Unknown(_)]));
}

#[tokio::test(start_paused = true)]
async fn resumed_remedy_completes_and_reverts_temporary_changes() {
    for (budget, remedy) in [("billing/ledger", Remedy::Relax), ("billing/invoice-api", Remedy::Surge)] {
        let fixture = Fixture::new();
        let app = budget.split_once('/').expect("two parts").1;
        let node = fixture.cordon_node_of("billing", app);
        let spec = fixture.budget_spec(budget);
        let replicas = fixture.replicas(budget);
        let stalled = Some(Span(Duration::from_secs(20)));
        let record = interrupt_remedy_with_stall(&fixture, budget, remedy, stalled).await;
        let view = take_over(&fixture, &record, false).await;
        assert_eq!(view.state, RunState::Done, "{budget}: {view:#?}");
        assert!(view.left.is_empty() && view.temporary_changes.is_empty(), "{budget}: {:?}", view.left);
        assert_eq!((fixture.budget_spec(budget), fixture.replicas(budget)), (spec, replicas), "{budget}");

        let evictions =
            fixture.write_requests().into_iter().filter(|change| change == "create eviction").count();
        assert_eq!(evictions, 1, "{budget}: {:?}", fixture.write_requests());
        assert!(
            fixture.pods("billing", app).iter().all(|pod| pod["spec"]["nodeName"] != node.as_str()),
            "{budget}"
        );
        assert!(view.compared.iter().all(|entry| !entry.what.contains("billing") || entry.is_unchanged()));
    }
}

#[tokio::test(start_paused = true)]
async fn resumed_surge_continues_while_its_extra_pod_is_not_ready() {
    let scenario = "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'one'\nreplicas = 1\n\
                    port = 8080\nready = '50s'\nbudget = { min_available = 1 }\n";
    let fixture = Fixture { env: pitstop_testkit::env::TestEnv::new(scenario) };
    let node = fixture.cordon_node_of("shop", "one");
    let stall = Some(Span(Duration::from_millis(1)));
    let record = interrupt_remedy_with_stall(&fixture, "shop/one", Remedy::Surge, stall).await;
    assert_done(&take_over(&fixture, &record, false).await);
    assert_eq!(fixture.replicas("shop/one"), 1);
    assert!(fixture.pods("shop", "one").iter().all(|pod| pod["spec"]["nodeName"] != node.as_str()));
    let writes = fixture.write_requests();
    assert_eq!(writes.iter().filter(|write| write.contains(" scale")).count(), 2, "{writes:?}");
}
