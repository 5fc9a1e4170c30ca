//! Which snapshot a restore uses, and what a run leaves on the user's machine.

use pitstop::commands::plan::restore::{RestoreRequest, plan_restore};
use pitstop::domain::{Kind, Request, RollOptions, RunState, RunView, StepKind};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;
use tokio::time::sleep;

async fn play(env: &TestEnv, request: &Request) -> RunView {
    let mut driver = User::new(&env.backends).begin(request).await;
    driver.abandon();
    driver.finish().await.0
}

#[tokio::test(start_paused = true)]
async fn restore_prefers_the_higher_revision_to_the_later_snapshot() {
    for (lag, is_survivor_chosen) in [(500_000, false), (0, true)] {
        let env = TestEnv::new(&format!("node = [{{ name = 'cp-3', etcd = {{ lag = {lag} }} }}]\n"));
        let snapshot = Request::new(Kind::Snapshot, Vec::new());
        play(&env, &snapshot).await;
        env.set_member_stopped("cp-1", true);
        env.set_member_stopped("cp-2", true);
        sleep(Duration::from_secs(30)).await;
        play(&env, &snapshot).await;

        let plan = Box::pin(plan_restore(&env.backends, &RestoreRequest::default())).await.expect("a plan");
        let notes = &plan.recipe.notes;
        assert!(notes.iter().any(|note| note.contains("certificate authorities")), "{notes:?}");
        assert_eq!(plan.file.meta.has_quorum, !is_survivor_chosen, "{notes:?}");
        assert_eq!(notes.iter().any(|note| note.contains("the later snapshot")), !is_survivor_chosen);
    }
}

const SMALL: &str = "size = { control_planes = 3, workers = 1 }\n";

fn reboot(node: &str) -> Request {
    Request::new(Kind::Reboot, vec![node.into()])
}

/// Counts the stored files whose names end with `ending`.
fn count(env: &TestEnv, ending: &str) -> usize {
    let entries = std::fs::read_dir(&env.backends.settings.snapshot_dir).expect("a directory");
    entries.flatten().filter(|entry| entry.file_name().to_string_lossy().ends_with(ending)).count()
}

fn names_the_keys(env: &TestEnv, view: &RunView) -> bool {
    let directory = env.backends.settings.snapshot_dir.display().to_string();
    let mut notes = view.goal.iter().flat_map(|goal| &goal.notes);
    notes.any(|note| note.contains("private keys") && note.contains(&directory))
}

#[tokio::test(start_paused = true)]
async fn successful_run_deletes_its_archives_and_keeps_its_snapshots() {
    let roll = Request {
        roll: Some(Box::new(RollOptions::default())),
        ..Request::new(Kind::Roll, vec!["cp-2".into(), "cp-3".into()])
    };
    for (request, snapshots) in [(reboot("cp-2"), 1), (roll, 3)] {
        let env = TestEnv::new(SMALL);
        let view = play(&env, &request).await;

        assert_eq!(view.state, RunState::Done);
        assert_eq!([".tar", ".tar.json", ".db"].map(|ending| count(&env, ending)), [0, 0, snapshots]);
        assert!(!names_the_keys(&env, &view));

        let directory = env.backends.settings.snapshot_dir.display().to_string();
        let notes = view.goal.unwrap().notes;
        assert!(notes.iter().any(|note| note.contains("Secrets") && note.contains(&directory)), "{notes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn result_names_the_archive_of_a_superseded_run() {
    let mut env = TestEnv::new(SMALL);
    let mut driver = User::new(&env.backends).begin(&reboot("cp-2")).await;
    while env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true) {
        driver.follow_for(Duration::from_millis(100)).await;
    }
    driver.run.cancel.cancel();
    assert_eq!(driver.finish().await.0.state, RunState::Interrupted);
    // The history would lack the takeover.
    env.auditor = None;
    sleep(Duration::from_mins(1)).await;

    let mut request = reboot("cp-2");
    request.drain.timeout /= 2;
    crate::interrupted::repeated::with_yes(&env.backends, request).await;
    let latest = pitstop::engine::journal::find(&env.backends.settings.state_dir, None).unwrap();
    let view = latest.view.unwrap();
    assert_eq!((view.state, count(&env, ".tar")), (RunState::Done, 1));
    assert!(names_the_keys(&env, &view), "{:?}", view.goal);
}

#[tokio::test(start_paused = true)]
async fn archive_in_a_chosen_directory_stays_also_after_a_later_run() {
    let mut env = TestEnv::new(SMALL);
    env.backends.settings.backup.has_chosen_dir = true;
    let view = play(&env, &reboot("cp-2")).await;
    assert!(names_the_keys(&env, &view), "{:?}", view.goal);

    env.backends.settings.backup.has_chosen_dir = false;
    assert_eq!(play(&env, &reboot("cp-2")).await.state, RunState::Done);
    assert_eq!(count(&env, ".tar"), 1);
}

#[tokio::test(start_paused = true)]
async fn archive_of_the_only_control_plane_stays() {
    let env = TestEnv::new("size = { control_planes = 1, workers = 1 }\n");
    let view = play(&env, &Request { outage: true, ..reboot("cp-1") }).await;

    assert_eq!((view.state, count(&env, ".tar")), (RunState::Done, 1));
    assert!(names_the_keys(&env, &view));
}

#[tokio::test(start_paused = true)]
async fn archive_of_a_failed_run_stays() {
    let env = TestEnv::new(SMALL);
    let mut driver = User::new(&env.backends).begin(&reboot("cp-2")).await;
    driver.abandon();
    driver.wait_for_step(StepKind::Back).await;
    env.sim.host("cp-2").expect("a host").update_faults(|faults| faults.firewalled = true);

    let (view, _) = driver.finish().await;
    assert_eq!((view.state, count(&env, ".tar")), (RunState::Failed, 1));
    assert!(names_the_keys(&env, &view));
}
