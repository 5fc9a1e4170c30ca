//! A roll compares with its own start, so that the harm of one node is not the normal state for the next.

use super::*;
use pitstop::sim::scenario::Action;

/// Rolls two of five workers. `before` and `between` are powered off before the roll and between its nodes.
async fn roll_while_workers_fail(before: &[&str], between: &[&str]) -> (RunState, u32) {
    let env = TestEnv::new("size = { control_planes = 1, workers = 5 }\n");
    let power_off = async |nodes: &[&str]| {
        for node in nodes {
            env.sim.act(Action::MachineOff { node: (*node).to_owned() }).await;
        }
    };
    power_off(before).await;
    tokio::time::sleep(Duration::from_mins(7)).await;

    // The pause is long enough for a worker to become NotReady.
    let options = RollOptions { node_interval: Duration::from_mins(2), ..no_canary_options() };
    let mut roll = WatchedRoll::start(&env, &["worker-1", "worker-2"], options, flag_confirmation()).await;
    let started = roll.wait_until(|change| matches!(change, RunChange::NodeRunStarted { .. })).await;
    let RunChange::NodeRunStarted { step: first, .. } = started.change else { unreachable!() };
    roll.wait_until(|change| matches!(change, RunChange::StepEnded { step, .. } if *step == first)).await;
    power_off(between).await;

    let (view, _) = roll.finish().await;
    (view.state, env.reboots("worker-2"))
}

#[tokio::test(start_paused = true)]
async fn worker_that_fails_between_two_nodes_is_not_excused_like_an_earlier_one() {
    assert_eq!(roll_while_workers_fail(&["worker-4"], &[]).await.1, 1);

    let (state, reboots) = roll_while_workers_fail(&["worker-4"], &["worker-5"]).await;
    assert!(state != RunState::Done && reboots == 0, "{state:?}, {reboots} reboots");
}
