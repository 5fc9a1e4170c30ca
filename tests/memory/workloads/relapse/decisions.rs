//! What a user's decision about a failing application covers.

use super::{LATEST, after_return_of, audited_cluster, cordoned, crash, reboots, roll, until};
use pitstop::domain::{Confirmation, GateId, Request, RollOptions, RunCommand, RunState};
use pitstop::engine::journal;
use pitstop_testkit::bad_update::BadUpdate;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};

#[tokio::test(start_paused = true)]
async fn resume_stops_again_unless_the_failure_is_accepted() {
    let env = audited_cluster(2, "worker-2", &[LATEST]).await;
    tokio::spawn(BadUpdate::NoPulls.affect(env.sim.clone(), &["latest"]));
    User::new(&env.backends).begin(&roll(RollOptions::default())).await.finish().await;

    for (accept, state, second) in
        [(&[][..], RunState::Interrupted, 0), (&["applications"], RunState::Done, 1)]
    {
        let record = journal::find(&env.backends.settings.state_dir, None).unwrap();
        let driver = User::new(&env.backends).accepting(accept).resume(&record).await.unwrap();
        let (view, _) = driver.finish().await;
        assert_eq!((view.state, reboots(&env), cordoned(&env)), (state, [1, second], vec![]));
    }
}

/// Starts a roll of three workers that a user attends, in automatic mode.
async fn attend(env: &TestEnv) -> RunDriver {
    let nodes = ["worker-1", "worker-2", "worker-3"].map(Into::into).to_vec();
    let request = Request { nodes, ..roll(RollOptions { canary: false, ..RollOptions::default() }) };
    let user = User::new(&env.backends).confirming(Confirmation::Typed("3".into()));
    user.begin(&request).await
}

/// Follows the run until it waits for a decision, and returns the step that this concerns.
async fn next_stop(driver: &mut RunDriver) -> usize {
    driver.wait_for_state(RunState::Waiting).await;
    driver.view().current().unwrap()
}

#[tokio::test(start_paused = true)]
async fn acceptance_covers_one_application_and_a_confirmation_only_retries() {
    let daemons = ["name = 'logs'; kind = 'DaemonSet'", "name = 'metrics'; kind = 'DaemonSet'"];
    let env = audited_cluster(3, "worker-1", &daemons).await;
    let mut driver = attend(&env).await;
    let fault = async {
        until(|| env.reboots("worker-1") > 0 && cordoned(&env).is_empty()).await;
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        crash(&env, "logs", "worker-1").await;
    };
    let (step, ()) = tokio::join!(next_stop(&mut driver), fault);

    driver.send(RunCommand::Confirm(step)).await;
    driver.wait_for_state(RunState::Running).await;
    let step = next_stop(&mut driver).await;
    assert_eq!(reboots(&env), [1, 0]);

    driver.send(RunCommand::Accept { step, gate: GateId::Applications, reason: "known".into() }).await;
    driver.send(RunCommand::Confirm(step)).await;
    driver.wait_for_state(RunState::Running).await;
    let (step, ()) = tokio::join!(next_stop(&mut driver), after_return_of(&env, "worker-2"));
    assert_eq!((driver.view().held.as_ref(), reboots(&env)), (None, [1, 1]));

    crash(&env, "metrics", "worker-2").await;
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    driver.send(RunCommand::Confirm(step)).await;
    let (view, _) = driver.finish().await;
    assert_eq!((view.state, env.reboots("worker-3")), (RunState::Interrupted, 0));
}

#[tokio::test(start_paused = true)]
async fn application_that_a_user_has_passed_holds_no_later_node() {
    let env = audited_cluster(3, "worker-1", &["name = 'web'; replicas = 3; spread = true"]).await;
    tokio::spawn(BadUpdate::NoPulls.affect(env.sim.clone(), &["web"]));
    let mut driver = attend(&env).await;

    next_stop(&mut driver).await;
    assert_eq!(reboots(&env), [1, 0]);
    driver.send(RunCommand::Automatic).await;
    driver.wait_for_state(RunState::Running).await;

    // The last replica is another matter, which the drain of the third node reports.
    let (view, _) = driver.finish().await;
    let second = view.steps.iter().find(|step| step.step.node == Some("worker-2".into())).unwrap();
    assert_eq!((reboots(&env), second.state.is_done(), second.warning()), ([1, 1], true, None));
}

#[tokio::test(start_paused = true)]
async fn application_that_a_user_has_passed_excuses_no_other_that_is_slow() {
    let on = |node: &str| {
        format!(
            "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'on-{node}'\nstart = '3h'\n\
             affinity = {{ 'kubernetes.io/hostname' = ['{node}', 'worker-4'] }}\n"
        )
    };
    let env = TestEnv::new(&format!(
        "[size]\ncontrol_planes = 1\nworkers = 4\n[[node]]\nname = 'worker-4'\ncordoned = true\n\
         [[event]]\nat = '1ms'\naction = {{ do = 'uncordon', node = 'worker-4' }}\n{}{}",
        on("worker-1"),
        on("worker-2")
    ));
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let mut driver = attend(&env).await;

    next_stop(&mut driver).await;
    assert_eq!(reboots(&env), [1, 0]);
    driver.send(RunCommand::Automatic).await;
    driver.wait_for_state(RunState::Running).await;

    let (view, _) = driver.finish().await;
    assert_eq!((view.state, reboots(&env), env.reboots("worker-3")), (RunState::Interrupted, [1, 1], 0));
}
