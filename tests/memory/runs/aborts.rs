//! Tests that aborting a drain accounts for evictions in flight and for pods that are already evicted.

use super::start;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{RunChange, RunCommand, RunState};
use pitstop::engine::journal;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

/// A cluster whose pods all start on the first worker and terminate slowly. The second worker is uncordoned
/// after they are scheduled.
const SLOW_TERMINATION: &str = "[size]\ncontrol_planes = 1\nworkers = 2\n[[node]]\nname = \"worker-2\"\ncordoned = true\n\
    [[event]]\nat = \"1ms\"\naction = { do = \"uncordon\", node = \"worker-2\" }\n\
    [[workload]]\nkind = \"Deployment\"\nnamespace = \"shop\"\nname = \"web\"\nreplicas = 12\nstop = \"20s\"\n\
    [[workload]]\nkind = \"Deployment\"\nnamespace = \"shop\"\nname = \"api\"\nstop = \"20s\"\n";

fn eviction_count(env: &TestEnv) -> usize {
    let history = env.sim.store().audit_log();
    history.iter().filter(|entry| entry.path.ends_with("/eviction") && entry.code < 300).count()
}

#[tokio::test(start_paused = true)]
async fn aborted_drain_counts_terminating_pods() {
    let env = TestEnv::new(SLOW_TERMINATION);
    tokio::time::sleep(Duration::from_secs(1)).await;

    let mut driver = start(&env.backends, Kind::Drain, "worker-1", true).await;
    driver.wait_for_step(StepKind::Drain).await;
    driver.wait_until(|change| matches!(change, RunChange::Noted { .. })).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    driver.send(RunCommand::Abort).await;
    assert_eq!(driver.wait_for_end().await, RunState::Aborted);

    let expected = format!("{} pods evicted from worker-1", eviction_count(&env));
    assert!(eviction_count(&env) >= 2, "{expected}");
    assert!(
        driver.view().left.iter().any(|leftover| leftover.contains(&expected)),
        "{expected}: {:?}",
        driver.view().left
    );
}

#[tokio::test(start_paused = true)]
async fn aborted_drain_reports_unanswered_evictions() {
    for (delay, is_answered) in [(500, true), (5_000, false)] {
        let env = TestEnv::new(SLOW_TERMINATION);
        tokio::time::sleep(Duration::from_secs(1)).await;
        let matching = RequestFilter { resource: Some("pods/eviction".into()), ..RequestFilter::default() };
        env.sim.faults().add(Rule::always(matching, Effect::DelayMs(delay)));

        let mut driver = start(&env.backends, Kind::Drain, "worker-1", true).await;
        driver.wait_for_step(StepKind::Drain).await;
        driver.wait_until(|change| matches!(change, RunChange::Noted { .. })).await;
        driver.send(RunCommand::Abort).await;
        assert_eq!(driver.wait_for_end().await, RunState::Aborted);

        drop(driver.run.commands);
        tokio::time::sleep(Duration::from_secs(10)).await;

        let records = journal::list(&env.backends.settings.state_dir);
        let record = records.first().expect("a journal").as_ref().expect("readable");
        let unanswered = record
            .describe_leftovers()
            .iter()
            .filter(|leftover| leftover.contains("no response received: evict"))
            .count();
        assert_eq!(unanswered == 0, is_answered, "{:?}", record.describe_leftovers());
        assert_eq!(record.unanswered.is_empty(), is_answered);
    }
}
