//! How `check` and refused runs report a full etcd.

use super::runs::FULL;
use pitstop::domain::health::finding::collect_findings;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{GuardInput, Request, required_level};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::progress::{Outcome, RunChange};
use pitstop::engine::PlanInput;
use pitstop::engine::gate::{CheckPurpose, GateInput, evaluate_checks};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

const ALARM: &str = "etcd is full and rejects writes (alarm NOSPACE on cp-1, cp-2, cp-3)";

/// Returns a cluster whose leases have expired because etcd is full.
async fn full_cluster() -> TestEnv {
    let stage = TestEnv::new(FULL);
    tokio::time::sleep(Duration::from_mins(1)).await;
    stage
}

async fn check(stage: &TestEnv) -> Vec<String> {
    let input = GateInput::fetch(&stage.backends, None, CheckPurpose::Check).await;
    collect_findings(&evaluate_checks(&input), input.clock)
        .iter()
        .map(|finding| finding.line(input.clock))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn check_reports_one_finding_with_its_symptoms() {
    let lines = check(&full_cluster().await).await;
    let [line] = &lines[..] else { panic!("{lines:#?}") };
    for part in [
        ALARM,
        "stale leader leases (kube-controller-manager",
        "stale node heartbeats (cp-1",
        "pitstop defrag",
    ] {
        assert!(line.contains(part), "{line}");
    }
    assert!(!line.contains("restart kubelet"), "{line}");
}

#[tokio::test(start_paused = true)]
async fn check_keeps_problems_that_the_alarm_does_not_explain() {
    let stage = full_cluster().await;
    stage.sim.ensemble().update_faults("cp-3", |faults| faults.lag = 9000);
    let lines = check(&stage).await;
    assert!(lines[0].contains(ALARM), "{lines:#?}");
    assert!(
        lines[1..].iter().any(|line| line.starts_with("EtcdMember cp-3") && line.contains("behind")),
        "{lines:#?}"
    );
}

/// Returns a cluster that marked `node` as Unknown before etcd became full. The machine is still off.
async fn full_after_losing(node: &str) -> TestEnv {
    let stage = TestEnv::new("");
    stage.sim.machine(node).expect("a machine").power_off();
    tokio::time::sleep(Duration::from_mins(2)).await;
    stage.sim.ensemble().update_faults("cp-2", |faults| faults.nospace = true);
    tokio::time::sleep(Duration::from_secs(5)).await;
    stage
}

async fn power_on(stage: &TestEnv, node: &str) {
    stage.sim.machine(node).expect("a machine").power_on();
    tokio::time::sleep(Duration::from_mins(2)).await;
}

async fn finding_of(stage: &TestEnv, node: &str) -> String {
    let lines = check(stage).await;
    let finding = lines.iter().find(|line| line.starts_with(&format!("Node {node} is not reporting")));
    finding.unwrap_or_else(|| panic!("{lines:#?}")).clone()
}

#[tokio::test(start_paused = true)]
async fn check_does_not_advise_replacing_a_node_that_cannot_store_its_status() {
    for node in ["cp-1", "worker-1"] {
        let stage = full_after_losing(node).await;
        power_on(&stage, node).await;
        let line = finding_of(&stage, node).await;
        assert!(line.contains("pitstop defrag"), "{line}");
        assert!(!line.contains("pitstop replace") && !line.contains("restart kubelet"), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn check_advises_recovering_a_node_whose_member_is_down_during_the_alarm() {
    let line = finding_of(&full_after_losing("cp-1").await, "cp-1").await;
    assert!(line.contains("pitstop replace cp-1") && !line.contains("pitstop defrag"), "{line}");
}

#[tokio::test(start_paused = true)]
async fn a_refused_drain_does_not_advise_replacing_a_node_that_cannot_store_its_status() {
    let stage = full_after_losing("cp-1").await;
    power_on(&stage, "cp-1").await;
    let facts = PlanInput::fetch(&stage.backends).await.expect("facts");
    let request = Request::new(Kind::Drain, vec!["cp-3".into()]);
    let denied = required_level(&Policy::default(), &request, GuardInput::from_cluster(&facts.cluster))
        .expect_err("denied");
    let hint = denied.hint.expect("a hint");
    assert!(hint.contains("pitstop defrag") && !hint.contains("pitstop replace"), "{hint}");
}

#[tokio::test(start_paused = true)]
async fn a_refused_worker_reboot_names_the_alarm_first() {
    let stage = full_cluster().await;
    let facts = PlanInput::fetch(&stage.backends).await.expect("facts");
    let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    let denied = required_level(&Policy::default(), &request, GuardInput::from_cluster(&facts.cluster))
        .expect_err("denied");
    assert!(denied.message.contains("NOSPACE") && denied.message.contains("pitstop defrag"), "{denied}");

    // The preflight catches an alarm that is raised after the confirmation.
    let mut run = User::new(&stage.backends).begin_despite_refusals(&request).await.run;
    let report = loop {
        let change = run.events.recv().await.expect("a failed step").change;
        if let RunChange::StepEnded { outcome: Outcome::Failed(report), .. } = change {
            break report;
        }
    };
    assert_eq!(report.message, ALARM);
    assert!(report.hint.is_some_and(|hint| hint.ends_with("pitstop defrag")));
}
