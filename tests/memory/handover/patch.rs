//! The patch command outlives the process that started it: a resume follows it, and an abort waits for it and
//! reports it.

use super::spec::approved;
use super::{RunDriver, assert_final_state, bobs_backends, find_record, start_run, take_over};
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunCommand, RunState, RunView, StepState};
use pitstop::domain::run::roll::RollOptions;
use pitstop::engine::Backends;
use pitstop::engine::journal::{self, Record};
use pitstop::engine::report::{RunReport, render_markdown};
use pitstop::engine::service::CommandSpec;
use pitstop::sim::host::{Host, Sudo};
use pitstop_testkit::env::TestEnv;
use std::time::Duration;
use tokio::time::sleep;

const NODE: &str = "worker-1";
/// Takes five minutes, during which the simulated host lists `apt-get` as running.
const SLOW: &str = "sleep 300; echo apt-get done";
const SLOW_FAILING: &str = "sleep 300; echo apt-get broke; false";
const SUCCEEDED: &str = "the patch command ran on worker-1 and succeeded";
const FAILED: &str = "the patch command ran on worker-1 and failed";

fn stage(script: &str) -> TestEnv {
    let mut stage = TestEnv::new("default");
    let argv = ["sh", "-c", script].map(str::to_owned).to_vec();
    stage.backends.settings.service.patch = Some(CommandSpec { argv, timeout: Duration::from_mins(30) });
    stage
}

fn host(stage: &TestEnv) -> Host {
    stage.sim.host(NODE).expect("a host")
}

fn exit_codes(stage: &TestEnv) -> Vec<Option<u32>> {
    host(stage).patch_runs().iter().map(|run| run.status).collect()
}

fn reboot() -> Request {
    Request::new(Kind::Reboot, vec![NODE.into()])
}

fn roll(nodes: &[&str]) -> Request {
    let options = RollOptions { canary: false, ..RollOptions::default() };
    let nodes = nodes.iter().map(|node| (*node).into()).collect();
    Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) }
}

/// Follows a run until the patch command has been running on `node` for ten seconds.
async fn until_patching(stage: &TestEnv, run: &mut RunDriver, node: &str) {
    while stage.sim.host(node).expect("a host").patch_runs().is_empty() {
        run.next_event().await.expect("the patch command starts");
    }
    sleep(Duration::from_secs(10)).await;
}

async fn interrupted(stage: &TestEnv, request: &Request) -> RunView {
    let mut run = start_run(&stage.backends, request).await;
    until_patching(stage, &mut run, NODE).await;
    run.run.cancel.cancel();
    run.finish().await.0
}

async fn record(backends: &Backends, view: &RunView) -> Record {
    sleep(Duration::from_secs(1)).await;
    find_record(backends, view.id.as_str()).await.expect("a journal")
}

async fn resumed(backends: &Backends, view: &RunView) -> RunView {
    let run = take_over(backends, &record(backends, view).await, false).await;
    run.expect("resumed").finish().await.0
}

async fn aborted(backends: &Backends, view: &RunView) -> RunView {
    let run = take_over(backends, &record(backends, view).await, true).await;
    run.expect("aborted").finish().await.0
}

fn failure(view: &RunView, kind: StepKind) -> String {
    match &view.steps.iter().rfind(|step| step.step.kind == kind).expect("the step").state {
        StepState::Ended(Outcome::Failed(report), _) => report.to_line(),
        other => panic!("{kind:?} is {other:?}"),
    }
}

async fn assert_needs_approval(backends: &Backends, record: &Record) {
    let refused = take_over(backends, record, false).await.expect_err("refused");
    assert!(matches!(&refused.causes[..], [item] if item.starts_with("patch command")), "{refused}");
}

#[track_caller]
fn assert_left(left: &[String], text: &str) {
    assert_eq!(left.iter().filter(|line| line.contains(text)).count(), 1, "{text}: {left:?}");
}

#[tokio::test(start_paused = true)]
async fn resume_elsewhere_follows_the_patch_without_a_configured_command() {
    for (request, pause) in [(reboot(), 0), (reboot(), 600), (roll(&[NODE]), 0)] {
        let stage = stage(SLOW);
        let view = interrupted(&stage, &request).await;
        assert_left(&view.left, "may still be running on worker-1");

        sleep(Duration::from_secs(pause)).await;
        let mut bob = bobs_backends(&stage);
        bob.settings.service.patch = None;

        let mut copy = record(&bob, &view).await;
        // A roll can start an unfinished node again, for example after postponing it, so it still needs the
        // command.
        if view.kind == Kind::Roll {
            assert_needs_approval(&bob, &copy).await;
            copy = approved(&bob, view.id.as_str(), false).await;
        }

        let view = take_over(&bob, &copy, false).await.expect("resumed").finish().await.0;
        assert_eq!((view.state, view.left.len()), (RunState::Done, 0), "{view:#?}");
        assert!(view.kind == Kind::Roll || view.has_completed(StepKind::Recheck), "{view:#?}");
        assert_eq!(exit_codes(&stage), [Some(0)]);
        assert!(host(&stage).patch_runs()[0].in_unit);
        assert_final_state(&stage, NODE, 1, "resumed").await;
    }
}

#[tokio::test(start_paused = true)]
async fn resume_reports_a_failure_it_missed_and_only_a_retry_runs_the_patch_again() {
    let stage = stage(SLOW_FAILING);
    let view = interrupted(&stage, &reboot()).await;
    sleep(Duration::from_mins(10)).await;
    let view = resumed(&stage.backends, &view).await;
    let error = failure(&view, StepKind::Patch);
    assert!(error.contains("exited with status 1") && error.contains("apt-get broke"), "{error}");
    assert_left(&view.left, FAILED);

    let mut bob = bobs_backends(&stage);
    bob.settings.service.patch = None;
    assert_needs_approval(&bob, &record(&bob, &view).await).await;
    assert_eq!(exit_codes(&stage), [Some(1)]);

    // The machine that started the run takes the command from its own journal.
    let mut unconfigured = stage.backends.clone();
    unconfigured.settings.service.patch = None;
    let view = resumed(&unconfigured, &view).await;
    assert_left(&view.left, FAILED);
    assert_eq!(exit_codes(&stage), [Some(1), Some(1)]);
}

#[tokio::test(start_paused = true)]
async fn retry_elsewhere_runs_a_followed_patch_again_only_after_approval() {
    let stage = stage(SLOW_FAILING);
    let view = interrupted(&stage, &reboot()).await;
    let mut bob = bobs_backends(&stage);
    bob.settings.service.patch = None;

    let mut run = take_over(&bob, &record(&bob, &view).await, false).await.expect("resumed");
    while !matches!(
        run.next_event().await.expect("a failure").change,
        RunChange::State { state: RunState::Failed, .. }
    ) {}
    run.run.commands.send(RunCommand::Retry).await.expect("the run listens");
    run.wait_for_step(StepKind::Patch).await;

    let view = run.finish().await.0;
    assert!(
        failure(&view, StepKind::Patch).contains("the patch command is no longer configured"),
        "{view:#?}"
    );
    assert_left(&view.left, FAILED);
    assert_needs_approval(&bob, &record(&bob, &view).await).await;
    assert_eq!(exit_codes(&stage), [Some(1)]);

    let copy = approved(&bob, view.id.as_str(), false).await;
    take_over(&bob, &copy, false).await.expect("approved").finish().await;
    assert_eq!(exit_codes(&stage), [Some(1), Some(1)]);
}

#[tokio::test(start_paused = true)]
async fn a_patch_cut_off_by_a_reboot_has_an_unknown_outcome_and_is_not_repeated() {
    let stage = stage(SLOW);
    let view = interrupted(&stage, &reboot()).await;
    host(&stage).machine().reboot();
    sleep(Duration::from_mins(10)).await;
    let view = resumed(&stage.backends, &view).await;
    assert!(failure(&view, StepKind::Patch).contains("result is unknown"));
    assert_left(&view.left, "ran on worker-1, outcome unknown");
    assert_eq!(exit_codes(&stage), [None]);
}

#[tokio::test(start_paused = true)]
async fn abort_waits_for_the_patch_before_the_uncordon_and_reports_it() {
    for request in [reboot(), roll(&[NODE])] {
        for (script, outcome) in [(SLOW, SUCCEEDED), (SLOW_FAILING, FAILED)] {
            let stage = stage(script);
            let view = interrupted(&stage, &request).await;
            let bob = bobs_backends(&stage);
            let mut run = take_over(&bob, &record(&bob, &view).await, true).await.expect("aborted");
            while run.next_event().await.is_some() {
                let node = bob.cluster.fetch_node(&NODE.into()).await.expect("the node");
                assert!(node.cordoned || exit_codes(&stage) != [None], "uncordoned during the patch");
            }

            assert_eq!(run.view().state, RunState::Aborted);
            assert_left(&run.view().left, outcome);
            assert_eq!(exit_codes(&stage).len(), 1);
            assert_final_state(&stage, NODE, 0, script).await;

            let record = journal::find(&bob.settings.state_dir, Some(view.id.as_str())).expect("a journal");
            assert_left(&record.describe_leftovers(), outcome);
            assert!(render_markdown(&RunReport::new(&record)).contains("the patch command ran on worker"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn abort_keeps_the_node_cordoned_if_it_cannot_check_the_patch() {
    let stage = stage(SLOW);
    let view = interrupted(&stage, &reboot()).await;
    let without_ssh = Backends { hosts: None, ..bobs_backends(&stage) };
    let view = aborted(&without_ssh, &view).await;
    assert!(stage.backends.cluster.fetch_node(&NODE.into()).await.expect("the node").cordoned);
    assert_left(&view.left, "worker-1 is cordoned");
    assert_left(&view.left, "may still be running on worker-1");
}

#[tokio::test(start_paused = true)]
async fn an_aborted_roll_reports_the_nodes_that_it_has_patched() {
    let stage = stage(SLOW);
    let mut run = start_run(&stage.backends, &roll(&[NODE, "worker-2"])).await;
    until_patching(&stage, &mut run, "worker-2").await;
    run.run.cancel.cancel();
    let view = run.finish().await.0;
    assert_left(&view.left, SUCCEEDED);
    let view = aborted(&bobs_backends(&stage), &view).await;
    assert_left(&view.left, "the patch command ran on worker-1, worker-2 and succeeded");
}

#[tokio::test(start_paused = true)]
async fn a_roll_does_not_repeat_a_failed_patch_automatically() {
    let stage = stage("false");
    let mut run = start_run(&stage.backends, &roll(&[NODE, "worker-2"])).await;
    while let Some(event) = run.next_event().await {
        if matches!(event.change, RunChange::Held { .. }) {
            break;
        }
    }
    let view = run.finish().await.0;
    assert_eq!(exit_codes(&stage), [Some(1)]);
    assert_left(&view.left, FAILED);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_leaves_the_patch_running_and_a_retry_keeps_waiting() {
    let mut stage = stage(SLOW);
    stage.backends.settings.service.patch.as_mut().expect("a patch").timeout = Duration::from_mins(3);

    let mut run = start_run(&stage.backends, &reboot()).await;
    while !matches!(
        run.next_event().await.expect("a failure").change,
        RunChange::State { state: RunState::Failed, .. }
    ) {}
    assert!(failure(run.view(), StepKind::Patch).contains("is still running on worker-1"));
    assert_eq!(exit_codes(&stage), [None]);

    for command in [RunCommand::Retry, RunCommand::Automatic] {
        run.run.commands.send(command).await.expect("the run listens");
    }
    assert_eq!(run.finish().await.0.state, RunState::Done);
    assert_eq!(exit_codes(&stage), [Some(0)]);
}

#[tokio::test(start_paused = true)]
async fn a_user_with_a_narrow_sudo_rule_can_patch_and_resume() {
    let stage = stage(SLOW);
    host(&stage).update_faults(|faults| faults.sudo = Sudo::RebootOnly);
    let view = interrupted(&stage, &reboot()).await;
    assert_eq!(resumed(&stage.backends, &view).await.state, RunState::Done);
    assert_eq!(exit_codes(&stage), [Some(0)]);
    assert!(!host(&stage).patch_runs()[0].in_unit);
}

#[tokio::test(start_paused = true)]
async fn half_configured_packages_block_the_reboot_before_and_after_the_patch() {
    let stage = stage(SLOW);
    let mut run = start_run(&stage.backends, &reboot()).await;
    until_patching(&stage, &mut run, NODE).await;
    host(&stage).update_faults(|faults| faults.half_configured = Some("grub-pc".to_owned()));
    let view = run.finish().await.0;
    let expected = "half-configured packages: grub-pc; run sudo dpkg --configure -a";
    assert!(failure(&view, StepKind::Recheck).contains(expected), "{view:#?}");
    assert_left(&aborted(&stage.backends, &view).await.left, SUCCEEDED);

    let view = start_run(&stage.backends, &reboot()).await.finish().await.0;
    assert!(failure(&view, StepKind::Preflight).contains(expected), "{view:#?}");
    assert_final_state(&stage, NODE, 0, "refused").await;
}

/// Removes events from the journal, and the record of the finished patch command from the host.
async fn without_host_record(stage: &TestEnv, view: &RunView, dropped: &[&str]) {
    let path = record(&stage.backends, view).await.path;
    let journal = std::fs::read_to_string(&path).expect("the journal");
    let is_kept = |line: &&str| !dropped.iter().any(|event| line.contains(&format!("\"event\":\"{event}\"")));
    std::fs::write(&path, journal.split_inclusive('\n').filter(is_kept).collect::<String>())
        .expect("written");
    host(stage).forget_patch_runs();
}

#[tokio::test(start_paused = true)]
async fn a_patch_that_an_earlier_version_started_is_not_repeated() {
    let stage = stage("sleep 20");
    let view = interrupted(&stage, &reboot()).await;
    sleep(Duration::from_mins(1)).await;
    without_host_record(&stage, &view, &["asked", "recorded"]).await;
    host(&stage).update_faults(|faults| faults.upgrading = true);

    let finish_upgrade = async {
        sleep(Duration::from_mins(5)).await;
        host(&stage).update_faults(|faults| faults.upgrading = false);
    };

    let resume = async { (resumed(&stage.backends, &view).await, host(&stage).faults().upgrading) };
    let ((view, was_upgrading), ()) = tokio::join!(resume, finish_upgrade);
    assert!(!was_upgrading, "the resume did not wait for the package manager");
    assert!(failure(&view, StepKind::Patch).contains("result is unknown"));
    assert!(exit_codes(&stage).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_patch_whose_request_never_reached_the_host_is_started_by_the_resume() {
    let stage = stage("sleep 20");
    let view = interrupted(&stage, &reboot()).await;
    sleep(Duration::from_mins(1)).await;
    without_host_record(&stage, &view, &["recorded"]).await;
    assert_eq!(resumed(&stage.backends, &view).await.state, RunState::Done);
    assert_eq!(exit_codes(&stage), [Some(0)]);
}
