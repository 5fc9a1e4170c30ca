//! All pods of a Job use the configuration that its first pod found.

use super::CLUSTER;
use super::job::TestJob;
use pitstop::commands::runner::load_job_config;
use pitstop::sim::api::faults::RequestFilter;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

/// Starts the Job's next pod with `text` as its mounted file, and returns the `runner.wait` that it uses.
async fn wait_of_next_pod(env: &TestEnv, job: &mut TestJob<'_>, text: &str) -> Duration {
    let path = env.dir.path().join("config.toml");
    std::fs::write(&path, text).expect("a file");
    let runner = job.pod_on("cp-1").await.runner;
    let config = load_job_config(&runner.backends.cluster, &runner.job.identity, &path).await;
    config.expect("a configuration").runner.wait.0
}

const OLD: &str = "[runner]\nwait = '1m'";
const NEW: &str = "[runner]\nwait = '2m'";

#[tokio::test(start_paused = true)]
async fn a_change_applies_to_the_next_job_and_not_to_a_successor() {
    let env = TestEnv::new(CLUSTER);
    let mut job = TestJob::scheduled(&env, "monday", "roll --all");
    for mounted in [OLD, NEW, "key_of_a_later_version = true"] {
        assert_eq!(wait_of_next_pod(&env, &mut job, mounted).await, Duration::from_mins(1), "{mounted}");
    }
    let mut next = TestJob::scheduled(&env, "tuesday", "roll --all");
    assert_eq!(wait_of_next_pod(&env, &mut next, NEW).await, Duration::from_mins(2));
}

#[tokio::test(start_paused = true)]
async fn with_earlier_roles_each_pod_reads_its_file() {
    let env = TestEnv::new(CLUSTER);
    env.sim
        .faults()
        .forbid(RequestFilter { resource: Some("configmaps".into()), ..RequestFilter::default() });
    let mut job = TestJob::scheduled(&env, "monday", "roll --all");
    assert_eq!(wait_of_next_pod(&env, &mut job, OLD).await, Duration::from_mins(1));
    assert_eq!(wait_of_next_pod(&env, &mut job, NEW).await, Duration::from_mins(2));
}

#[tokio::test(start_paused = true)]
async fn a_file_with_a_webhook_url_is_not_copied() {
    let env = TestEnv::new(CLUSTER);
    let mut job = TestJob::scheduled(&env, "monday", "roll --all");
    let with_url = format!("{OLD}\n[notify]\nwebhook = 'https://hooks.example/secret'");
    assert_eq!(wait_of_next_pod(&env, &mut job, &with_url).await, Duration::from_mins(1));
    assert_eq!(wait_of_next_pod(&env, &mut job, NEW).await, Duration::from_mins(2));
}
