//! Tests that a roll overlaps its waits, and shortens none that protects something.

use super::*;
use pitstop::backend::clock::now;

#[tokio::test(start_paused = true)]
async fn stable_time_counts_only_toward_the_default_pause_after_a_reboot() {
    let pause = Duration::from_secs(15);
    for (action, interval, expected) in [
        (RollAction::Reboot, None, Duration::ZERO),
        (RollAction::Reboot, Some(pause), pause),
        (RollAction::DrainOnly, None, pause),
    ] {
        let env = TestEnv::new("default");
        let options = RollOptions { action, control_plane_interval: interval, ..no_canary_options() };
        let roll = WatchedRoll::start(&env, &["cp-2", "worker-1"], options, flag_confirmation()).await;
        let (view, _) = roll.finish().await;
        assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));

        let runs = &view.roll.as_ref().unwrap().node_runs;
        let gap = runs[1].began.unwrap().since(runs[0].ended.unwrap());
        assert!(gap.abs_diff(expected) < Duration::from_secs(2), "{gap:?} for {interval:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn host_that_breaks_before_or_after_its_early_reading_is_not_rebooted() {
    for seconds_left in [8, 1] {
        let env = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 3\n");
        let nodes = ["worker-1", "worker-2"];
        let mut roll = WatchedRoll::start(&env, &nodes, no_canary_options(), flag_confirmation()).await;
        let paced = roll.wait_until(|change| matches!(change, RunChange::Paced { until: Some(_), .. })).await;
        let RunChange::Paced { until: Some(until), .. } = paced.change else { panic!("{paced:?}") };

        tokio::time::sleep(until.since(now()).saturating_sub(Duration::from_secs(seconds_left))).await;
        let host = env.sim.host("worker-2").unwrap();
        host.update_faults(|faults| faults.half_configured = Some("grub-pc".to_owned()));

        let (view, _) = roll.finish().await;
        let run = view.roll.as_ref().unwrap().node_runs[1].child.as_ref().expect("an unfinished run");
        let failed = run.steps.iter().find(|it| matches!(it.state, StepState::Ended(Outcome::Failed(_), ..)));
        let is_check = |kind| matches!(kind, StepKind::Preflight | StepKind::Recheck);
        assert!(failed.is_some_and(|it| is_check(it.step.kind)), "{}", describe_run(run));
        assert!(!run.has_completed(StepKind::Reboot));
    }
}
