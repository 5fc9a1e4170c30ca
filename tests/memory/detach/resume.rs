//! `runs resume --detach` continues a stopped run in a new Job.

use super::fixture::Chart;
use pitstop::cli::DetachFlags;
use pitstop::commands::run::detach::{DetachedResume, Launched};
use pitstop::domain::{Confirmation, Failure, Kind, Request, RunCommand, RunId, RunState};
use pitstop::engine::{Caller, CommandSpec, prepare, remote_runs};
use pitstop::sim::store::resources::JOBS;
use pitstop_testkit::User;
use std::time::Duration;
use tokio::time::sleep;

const YES: Confirmation = Confirmation::Flag { context: None };
const NODES: [&str; 2] = ["worker-1", "worker-2"];

fn reboots(chart: &Chart) -> [u32; 2] {
    NODES.map(|node| chart.env.sim.machine(node).expect("a machine").reboots())
}

/// Starts a roll on the user's machine, and interrupts it once its first node has rebooted, or once it has
/// paused there.
async fn stop_a_roll(chart: &Chart, pauses: bool) -> RunId {
    let mut request = Request::new(Kind::Roll, NODES.map(Into::into).to_vec());
    request.roll = Some(Box::default());
    request.drain.delete_emptydir_data = true;

    let backends = &chart.env.backends;
    let prepared =
        Box::pin(prepare(backends, &chart.policy, &request, &Caller::Unattended)).await.expect("a plan");
    let mut run = User::new(backends).begin_prepared(&prepared).await.expect("a run").run;
    let stop = async {
        while chart.reboots() == 0 {
            sleep(Duration::from_secs(1)).await;
        }
        if pauses {
            run.commands.send(RunCommand::Pause).await.expect("a run");
            sleep(Duration::from_mins(10)).await;
        }
        run.cancel.cancel();
    };

    tokio::join!(stop, async { while run.events.recv().await.is_some() {} });
    assert_eq!(reboots(chart), [1, 0]);
    run.id
}

async fn confirm(chart: &Chart, id: &RunId) -> (DetachedResume, pitstop::domain::Permit) {
    let flags = DetachFlags { detach: true, job_args: vec!["resume".to_owned()], ..DetachFlags::default() };
    let prepared = DetachedResume::prepare(chart.env.backends.clone(), id.as_str(), Vec::new(), &flags);
    let (resume, proposal) = Box::pin(prepared).await.expect("a stopped run");
    (resume, proposal.grant(&chart.policy, YES).expect("a permit").into_permit())
}

async fn resume(chart: &Chart, id: &RunId) -> Result<Launched, Failure> {
    let (resume, permit) = confirm(chart, id).await;
    resume.launch(&permit, &chart.interrupt).await
}

async fn state(chart: &Chart, id: &RunId) -> RunState {
    remote_runs::find(&chart.env.backends, id.as_str()).await.expect("the copies").expect("a copy").state()
}

#[tokio::test(start_paused = true)]
async fn a_job_finishes_an_interrupted_or_paused_roll_and_repeats_no_reboot() {
    for pauses in [false, true] {
        let chart = Chart::install(|_| {});
        let id = Box::pin(stop_a_roll(&chart, pauses)).await;
        chart.run_pods(|_| {});
        assert!(matches!(resume(&chart, &id).await, Ok(Launched::Started(_))));
        sleep(Duration::from_mins(20)).await;
        assert_eq!((state(&chart, &id).await, reboots(&chart)), (RunState::Done, [1, 1]), "{pauses}");
        assert!(chart.env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_never_omits_a_hook_that_the_run_lacks() {
    let chart = Chart::install(|_| {});
    let id = Box::pin(stop_a_roll(&chart, false)).await;
    let hook = CommandSpec { argv: vec!["true".to_owned()], timeout: Duration::from_mins(1) };
    chart.run_pods(|backends| backends.settings.service.health.before_node = Some(hook));
    let failure = resume(&chart, &id).await.expect_err("a refusal");
    assert!(failure.to_line().contains("has a hook, check or wait"), "{}", failure.to_line());
    assert_eq!((state(&chart, &id).await, reboots(&chart)), (RunState::Interrupted, [1, 0]));
    assert!(chart.env.sim.store().list(&JOBS, Some("pitstop")).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_job_leaves_a_run_alone_that_was_aborted_after_the_confirmation() {
    let chart = Chart::install(|_| {});
    let id = Box::pin(stop_a_roll(&chart, false)).await;
    let (resume, permit) = confirm(&chart, &id).await;
    let backends = &chart.env.backends;
    let record =
        pitstop::engine::journal::find(&backends.settings.state_dir, Some(id.as_str())).expect("a journal");
    let mut run = User::new(backends).abort(&record).await.expect("an abort").run;
    while run.events.recv().await.is_some() {}
    chart.run_pods(|_| {});
    resume.launch(&permit, &chart.interrupt).await.expect_err("a refusal");
    assert_eq!((state(&chart, &id).await, reboots(&chart)), (RunState::Aborted, [1, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_job_leaves_a_run_alone_whose_patch_command_it_lacks() {
    let mut chart = Chart::install(|_| {});
    let patch = CommandSpec { argv: vec!["uname".to_owned()], timeout: Duration::from_mins(1) };
    chart.env.backends.settings.service.patch = Some(patch);
    let id = Box::pin(stop_a_roll(&chart, false)).await;
    chart.run_pods(|backends| backends.settings.service.patch = None);
    resume(&chart, &id).await.expect_err("a refusal");
    assert_eq!((state(&chart, &id).await, reboots(&chart)), (RunState::Interrupted, [1, 0]));
}
