//! Remedies against the simulated cluster: data, foreign cordons, missing replacements, and the verdict on
//! waiting.

use super::fixture::{Fixture, assert_done, outcome, parse_key, run_to_end};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::forecast::drain::Expectation;
use pitstop::domain::forecast::options::DrainOptions;
use pitstop::domain::remedy::{Remedy, Targets, Waiting};
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunState};
use pitstop::engine::forecast::forecast;
use pitstop::engine::resolve::diagnose_budget;
use pitstop::sim::store::resources::{NODES, PODS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;

fn is_cordoned(bench: &Fixture, node: &str) -> bool {
    bench.env.sim.store().get(&NODES, "", node).expect("the node")["spec"]["unschedulable"] == true
}

fn bench(workloads: &str) -> Fixture {
    Fixture { env: TestEnv::new(&format!("[size]\ncontrol_planes = 1\nworkers = 3\n{workloads}")) }
}

#[tokio::test(start_paused = true)]
async fn only_primary_is_not_evicted_even_with_yes() {
    let bench = Fixture::new();
    let pod = bench.object(&PODS, "data/orders-1");
    let store = bench.env.sim.store();
    let node = pod["spec"]["nodeName"].as_str().expect("a node");
    store.modify(&NODES, "", node, |node| node["spec"]["unschedulable"] = json!(true)).expect("the node");
    let analysis = bench.diagnose("data/orders-primary").await;
    for remedy in [Remedy::Relax, Remedy::DeleteHealthy, Remedy::DisableEviction] {
        let offer = analysis.offer(remedy).expect("an offer");
        assert!(offer.downtime && !offer.needs.risks.is_empty(), "{offer:?}");
        let view = run_to_end(bench.start_resolution(analysis.choose(remedy)).await, |_| {}).await;
        assert_eq!(view.state, RunState::Failed, "{remedy}");
    }
    assert_eq!(bench.write_requests(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn remedies_do_not_destroy_a_claim_that_is_being_deleted() {
    let bench = bench(
        "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'data'\nname = 'books'\nclaim = true\n\
             budget = { max_unavailable = 0 }",
    );
    // The test itself edits the PDB.
    bench.env.excuse("report/setting");
    bench.cordon_node_of("data", "books");

    let claims = &pitstop::sim::store::resources::PERSISTENT_VOLUME_CLAIMS;
    let marked = bench.env.sim.store().modify(claims, "data", "data-books-0", |claim| {
        claim["metadata"]["finalizers"] = json!(["kubernetes.io/pvc-protection"]);
    });
    marked.expect("the claim");

    let options = pitstop::sim::store::DeleteOptions::default();
    bench.env.sim.store().delete(claims, "data", "data-books-0", &options).expect("the claim");

    let analysis = bench.diagnose("data/books").await;
    for remedy in [Remedy::Relax, Remedy::DeleteHealthy, Remedy::DisableEviction, Remedy::DeleteBudget] {
        assert!(analysis.offer(remedy).expect("an offer").first_unmet().is_some(), "{remedy}");
    }

    let resolution = analysis.choose(Remedy::DeleteHealthy);
    // Once the PDB no longer blocks, the remedy evicts the pod normally.
    bench.modify_budget("data/books", |budget| budget["spec"]["maxUnavailable"] = json!(1));
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;

    let view = run_to_end(bench.start_resolution(resolution).await, |_| {}).await;
    assert!(format!("{view:?}").contains("would destroy the data"), "{view:#?}");
    assert!(bench.object(&PODS, "data/books-0")["metadata"]["deletionTimestamp"].is_null());
}

#[tokio::test(start_paused = true)]
async fn skip_node_lifts_only_our_own_cordon() {
    let bench = Fixture::new();
    let node = bench.cordon_node_of("billing", "ledger");
    let view = bench.run_remedy("billing/ledger", Remedy::SkipNode).await;
    let Outcome::Failed(report) = outcome(&view, StepKind::Uncordon) else { panic!("{view:#?}") };
    assert!(report.message.contains("cannot skip the node") && is_cordoned(&bench, &node), "{report}");

    let store = bench.env.sim.store();
    store.modify(&NODES, "", &node, |node| node["spec"]["unschedulable"] = json!(false)).expect("the node");
    let request = Request::new(Kind::Cordon, vec![node.as_str().into()]);
    run_to_end(User::new(&bench.env.backends).op(2).begin(&request).await.run, |_| {}).await;
    assert!(is_cordoned(&bench, &node));
    assert_done(&bench.run_remedy("billing/ledger", Remedy::SkipNode).await);
    assert!(!is_cordoned(&bench, &node));
}

#[tokio::test(start_paused = true)]
async fn remedy_fails_if_no_replacement_appears() {
    let pod =
        "[[workload]]\nkind = \"Pod\"\nnamespace = \"a\"\nname = \"x\"\nbudget = { min_available = 1 }\n";
    // No operator runs, so nothing recreates the pod.
    let pod = format!("{pod}owned_by = 'example.net/v1 Cache x'\n");
    for (extra, remedy) in [("", Remedy::Relax), ("crash = true\n", Remedy::AllowUnhealthy)] {
        let bench = bench(&format!("{pod}{extra}"));
        bench.cordon_node_of("a", "x");
        let began = tokio::time::Instant::now();
        let view = bench.run_remedy("a/x", remedy).await;
        let Outcome::Failed(report) = outcome(&view, StepKind::WorkloadRecovery) else { panic!("{view:#?}") };
        assert_eq!((view.state, report.kind), (RunState::Failed, FailureKind::Denied), "{report}");
        assert!(view.temporary_changes.is_empty() && began.elapsed() < Duration::from_mins(6), "{remedy}");
    }
}

#[tokio::test(start_paused = true)]
async fn forecast_and_diagnosis_agree_on_whether_waiting_helps() {
    let bench = Fixture::new();
    let cluster = &bench.env.backends.cluster;
    let options = DrainOptions { force: true, delete_emptydir_data: true, ..DrainOptions::default() };
    let mut compared = Vec::new();
    for node in ["worker-1", "worker-2", "worker-3"] {
        let forecast = forecast(cluster, &[node.into()], &options).await.expect("a forecast");
        for pod in forecast.nodes.iter().flat_map(|node| &node.pods) {
            let Expectation::Blocked { budget: Some(budget), helps, .. } = &pod.expectation else { continue };
            let analysis =
                diagnose_budget(cluster, budget, &Targets::OnNode(node.into())).await.expect("an analysis");
            let expected = if helps.is_some() { Waiting::MayHelp } else { Waiting::Never };
            for finding in &analysis.findings {
                assert_eq!(finding.waiting, expected, "{budget}: {}", analysis.summary);
                compared.push(budget.clone());
            }
        }
    }

    assert!(
        compared.contains(&parse_key("data/orders-primary"))
            && compared.contains(&parse_key("search/shards"))
    );
}
