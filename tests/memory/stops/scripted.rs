//! A command on a host fails, hangs or gives an unexpected answer.

use super::*;
use pitstop::backend::Clearance;
use pitstop::backend::host::ArchiveContents;
use pitstop::domain::{GateId, Verdict};
use pitstop::engine::CommandSpec;
use pitstop::sim::host::Misbehavior::{self, Exits, Hangs, Prints, RejectsInput};
use pitstop_testkit::permits::permit;
use std::path::PathBuf;
use tokio_util::sync::CancellationToken;

pub(super) fn script(env: &TestEnv, node: &str, part: &str, misbehavior: Misbehavior) {
    env.sim.host(node).expect("a host").script_command(part, misbehavior);
}

async fn archive(env: &TestEnv) -> Result<PathBuf, FailureKind> {
    let row = env.backends.cluster.fetch_node_object(&"cp-1".into()).await.expect("the node");
    let contents = ArchiveContents::from_paths(&["etc/kubernetes"]);
    let (cancel, permit) = (CancellationToken::new(), permit(Kind::Reboot, &["cp-1"]));
    let hosts = env.backends.hosts.as_ref().expect("hosts");
    let file =
        hosts.archive(&row, &contents, &env.backends.settings.snapshot_dir, |_| {}, &cancel, &permit).await;
    file.map(|file| file.path).map_err(|error| error.kind)
}

#[tokio::test(start_paused = true)]
async fn archive_that_fails_or_stalls_leaves_no_file() {
    for (misbehavior, kind) in [(Exits(2), FailureKind::Refused), (Hangs, FailureKind::Timeout)] {
        let env = TestEnv::new("minimal");
        script(&env, "cp-1", " -cf ", misbehavior);
        assert_eq!(archive(&env).await, Err(kind));
        assert_eq!(std::fs::read_dir(&env.backends.settings.snapshot_dir).expect("a directory").count(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn backup_that_a_host_does_not_take_is_not_reported_as_stored() {
    for misbehavior in [Exits(1), RejectsInput] {
        let env = TestEnv::new("minimal");
        let files = [archive(&env).await.expect("an archive")];
        let row = env.backends.cluster.fetch_node_object(&NODE.into()).await.expect("the node");
        script(&env, NODE, "pitstop-receive", misbehavior);
        let hosts = env.backends.hosts.as_ref().expect("hosts");
        let stored =
            hosts.store_backup(&row, "cp-1", &files, |_, _| {}, &permit(Kind::Reboot, &["cp-1"])).await;
        assert_eq!(stored.map_err(|error| error.kind), Err(FailureKind::Refused), "{misbehavior:?}");
        assert!(env.sim.host(NODE).expect("a host").stored_files().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn reboot_without_an_answer_is_not_reported_as_requested() {
    let env = TestEnv::new("minimal");
    let row = env.backends.cluster.fetch_node_object(&NODE.into()).await.expect("the node");
    let cleared = async {
        script(&env, NODE, "systemctl reboot", Hangs);
        Ok(Clearance::issue(NODE.into()))
    };
    let hosts = env.backends.hosts.as_ref().expect("hosts");
    let response = hosts.reboot(&row, &permit(Kind::Reboot, &[NODE]), cleared).await;
    assert_eq!(response.map(drop).map_err(|error| error.kind), Err(FailureKind::Timeout));
}

#[tokio::test(start_paused = true)]
async fn host_that_has_rebooted_before_the_request_of_its_pod_stops_the_run() {
    const OTHER_BOOT: u32 = 97;
    let env = TestEnv::new("minimal").via_pod();
    let run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Reboot).await;
    script(&env, NODE, "; systemctl reboot", Exits(OTHER_BOOT));
    assert_stop(&proceed(run).await, StepKind::Reboot, FailureKind::Identity);
    assert_eq!(env.reboots(NODE), 0);
}

#[tokio::test(start_paused = true)]
async fn node_whose_mounts_cannot_be_read_stays_cordoned() {
    let mut env = TestEnv::new(
        "size = { control_planes = 1, workers = 2 }\n\
         node = [{ name = 'worker-1', host = { disk = '/var/lib/volumes', fstab = '/dev/sdb /var/lib/volumes ext4 nofail 0 2' } }]\n\
         workload = [{ kind = 'StatefulSet', namespace = 'shop', name = 'db', claim = true, local = true, \
         node_selector = { 'kubernetes.io/hostname' = 'worker-1' } }]",
    );
    env.backends.settings.timing.verify_timeout = Duration::from_mins(1);
    let run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Verify).await;
    script(&env, NODE, "mount", Exits(1));

    let view = proceed(run).await;
    let gate = view.steps.iter().flat_map(|step| &step.gates).rfind(|gate| gate.name == GateId::VolumeMounts);
    assert_eq!(
        (gate.map(|gate| gate.verdict.clone()), is_cordoned(&env, NODE)),
        (Some(Verdict::Unknown), true)
    );
}

#[tokio::test(start_paused = true)]
async fn next_boot_that_cannot_be_read_prevents_the_reboot() {
    let env = TestEnv::new("minimal");
    script(&env, NODE, "pitstop-next-boot", Exits(1));
    let (view, _) =
        User::new(&env.backends).begin_despite_refusals(&request(Kind::Reboot, NODE)).await.finish().await;
    assert_stop(&view, StepKind::Preflight, FailureKind::Denied);
}

fn with_patch(line: &str) -> TestEnv {
    let mut env = TestEnv::new("minimal");
    let argv = ["sh", "-c", line].map(str::to_owned).to_vec();
    env.backends.settings.service.patch = Some(CommandSpec { argv, timeout: Duration::from_mins(5) });
    env
}

#[tokio::test(start_paused = true)]
async fn patch_that_is_not_known_to_have_started_prevents_the_reboot() {
    let cases = [
        ("pitstop-start", Exits(1), FailureKind::Refused),
        ("pitstop-start", Hangs, FailureKind::Timeout),
        // Another user of the host has created the patch's directory, with the status of a success.
        ("pitstop-status", Prints("pitstop-status 0 other 0"), FailureKind::Denied),
    ];
    for (part, misbehavior, kind) in cases {
        let env = with_patch("true");
        let run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Patch).await;
        script(&env, NODE, part, misbehavior);
        assert_stop(&proceed(run).await, StepKind::Patch, kind);
        assert_eq!(env.reboots(NODE), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn abort_warns_of_a_patch_that_failed_and_not_of_one_that_never_started() {
    for has_started in [true, false] {
        let env = with_patch("sleep 40; false");
        let mut run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Patch).await;
        if !has_started {
            script(&env, NODE, "pitstop-start", Hangs);
        }
        run.send(RunCommand::Automatic).await;
        run.follow_for(Duration::from_secs(10)).await;
        let record = interrupt(&env, run).await;

        let (view, _) = User::new(&env.backends).abort(&record).await.expect("an abort").finish().await;
        let undo =
            view.steps.iter().find(|step| step.is_undo && step.step.kind == StepKind::Patch).expect("a wait");
        let is_warned = matches!(undo.state, StepState::Ended(Outcome::Warned(_), _));
        assert_eq!((is_warned, view.state), (has_started, RunState::Aborted), "{}", describe_run(&view));
    }
}
