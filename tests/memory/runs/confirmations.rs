//! Tests for which steps of an interactive run wait for confirmation.

use StepKind::{Backup, Cordon, Defragment, DeleteNode, Drain, Provision, Reboot, RemoveMember, Uncordon};
use pitstop::domain::run::config::ConfirmMode;
use pitstop::domain::run::guard::{Confirmation, Request};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{RunChange, RunCommand, RunState};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};

async fn start_interactive(env: &TestEnv, kind: Kind, node: Option<&str>) -> RunDriver {
    let request = Request::new(kind, node.into_iter().map(Into::into).collect());
    let typed = Confirmation::Typed(node.map_or_else(|| kind.to_string(), str::to_owned));
    User::new(&env.backends).confirming(typed).automatic(false).begin(&request).await.confirming_undo()
}

/// Confirms every prompt until the run is done, and returns the steps that prompted.
async fn prompts(mut driver: RunDriver) -> Vec<StepKind> {
    let mut prompts = Vec::new();
    while let Some(event) = driver.next_event().await {
        assert_ne!(driver.view().state, RunState::Failed, "{:#?}", driver.view());
        if matches!(event.change, RunChange::StepStarted { .. }) && driver.current_step() == StepKind::Join {
            // No new machine joins in these scenarios.
            return prompts;
        }
        if matches!(event.change, RunChange::State { state: RunState::Waiting, .. }) {
            prompts.push(driver.current_step());
            driver.send(RunCommand::Confirm(driver.view().current().expect("a step"))).await;
        }
    }

    assert_eq!(driver.view().state, RunState::Done);
    prompts
}

#[tokio::test(start_paused = true)]
async fn only_actions_prompt() {
    let cases: [(&str, Kind, Option<&str>, &[StepKind]); 4] = [
        ("default", Kind::Reboot, Some("cp-2"), &[Backup, Cordon, Drain, Reboot, Uncordon]),
        ("default", Kind::Reboot, Some("worker-1"), &[Cordon, Drain, Reboot, Uncordon]),
        ("default", Kind::Defrag, None, &[Backup, Defragment, Defragment, Defragment]),
        ("lost-master", Kind::Replace, Some("cp-2"), &[Backup, RemoveMember, DeleteNode, Provision]),
    ];
    for (scenario, kind, node, expected) in cases {
        let env = TestEnv::new(scenario);
        assert_eq!(prompts(start_interactive(&env, kind, node).await).await, expected, "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_step_prompts_if_configured() {
    let mut env = TestEnv::new("default");
    env.backends.settings.confirm = ConfirmMode::Steps;
    let prompts = prompts(start_interactive(&env, Kind::Reboot, Some("cp-2")).await).await;
    assert_eq!((prompts.len(), prompts[0], prompts[14]), (15, StepKind::Preflight, StepKind::Unlock));
}

#[tokio::test(start_paused = true)]
async fn warning_stops_the_run_before_it_releases_the_lock() {
    let mut env = TestEnv::new("default");
    env.backends.settings.timing.settle = std::time::Duration::from_secs(15);
    let mut driver = start_interactive(&env, Kind::Reboot, Some("worker-1")).await;
    for _ in 0..4 {
        driver.wait_for_state(RunState::Waiting).await;
        driver.send(RunCommand::Confirm(driver.view().current().expect("a step"))).await;
    }
    driver.wait_for_step(StepKind::Settle).await;
    driver.send(RunCommand::Settle(std::time::Duration::from_mins(3))).await;
    env.sim.machine("worker-2").expect("a machine").power_off();
    driver.wait_for_state(RunState::Waiting).await;
    assert_eq!(driver.current_step(), StepKind::Unlock);
    assert!(env.backends.cluster.fetch_lease("kube-system").await.expect("readable").is_some());
}

#[tokio::test(start_paused = true)]
async fn handover_ends_a_blocked_drain_at_once() {
    let scenario = "[size]\nworkers = 1\n[[workload]]\nkind = \"Deployment\"\nnamespace = \"shop\"\nname = \"web\"\n\
        replicas = 1\nbudget = { min_available = 1 }\n";
    let env = TestEnv::new(scenario);
    let mut driver = start_interactive(&env, Kind::Reboot, Some("worker-1")).await;
    for _ in 0..2 {
        driver.wait_for_state(RunState::Waiting).await;
        driver.send(RunCommand::Confirm(driver.view().current().expect("a step"))).await;
    }
    driver.wait_for_step(Drain).await;

    let requested = tokio::time::Instant::now();
    driver.send(RunCommand::HandOver).await;
    driver.wait_until(|change| matches!(change, RunChange::Decided { .. })).await;
    assert!(driver.view().is_handing_over() && requested.elapsed().is_zero());

    driver.wait_for_end().await;
    assert!(
        driver.view().is_handed_over() && requested.elapsed().as_secs() < 60,
        "{:?}",
        requested.elapsed()
    );
}
