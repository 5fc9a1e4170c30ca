//! A lost machine returns, or its successor does not come.

use super::*;
use pitstop::engine::CommandSpec;
use pitstop::sim::store::resources::NODES;

const LOST: &str =
    "size = { control_planes = 1, workers = 2 }\nnode = [{ name = 'worker-1', lost = '7m' }]\n";

fn node_object(env: &TestEnv) -> Value {
    let mut node = Value::clone(&env.sim.store().get(&NODES, "", NODE).expect("the node"));
    node["metadata"] = json!({"name": NODE, "labels": node["metadata"]["labels"]});
    node
}

#[tokio::test(start_paused = true)]
async fn node_that_is_ready_again_is_not_deleted() {
    let env = TestEnv::new(LOST);
    let run = begin_until(&env, &request(Kind::Replace, NODE), StepKind::DeleteNode).await;
    env.sim.act(Action::MachineOn { node: NODE.into() }).await;
    sleep(Duration::from_mins(2)).await;
    assert_stop(&proceed(run).await, StepKind::DeleteNode, FailureKind::Identity);
    assert_eq!(count_writes(&env, "delete", "/nodes/"), 0);
}

#[tokio::test(start_paused = true)]
async fn old_machine_that_registers_again_is_not_taken_for_the_new_one() {
    for step in [StepKind::Provision, StepKind::Join] {
        let env = TestEnv::new(LOST);
        let old = node_object(&env);
        let mut run = begin_until(&env, &request(Kind::Replace, NODE), StepKind::Provision).await;
        if step == StepKind::Join {
            run.send(RunCommand::Automatic).await;
            run.wait_for_step(step).await;
        }
        env.sim.store().create(&NODES, old).expect("a node");
        assert_stop(&proceed(run).await, step, FailureKind::Identity);
    }
}

#[tokio::test(start_paused = true)]
async fn machine_that_never_joins_ends_the_wait() {
    let mut env = TestEnv::new(LOST);
    env.backends.settings.service.replace.manual_timeout = Duration::from_mins(1);
    let run = begin_until(&env, &request(Kind::Replace, NODE), StepKind::Provision).await;
    assert_stop(&proceed(run).await, StepKind::Join, FailureKind::Timeout);
}

#[tokio::test(start_paused = true)]
async fn node_that_cannot_be_read_is_not_taken_for_deleted() {
    let env = TestEnv::new(LOST);
    let run = begin_until(&env, &request(Kind::Replace, NODE), StepKind::Provision).await;
    inject(&env, "get", "nodes", Effect::Forbid);
    assert_stop(&proceed(run).await, StepKind::Provision, FailureKind::Forbidden);
}

#[tokio::test(start_paused = true)]
async fn provisioning_command_that_fails_stops_the_run() {
    let mut env = TestEnv::new(LOST);
    let command =
        CommandSpec { argv: vec!["true".into(), "provision".into()], timeout: Duration::from_mins(1) };
    env.backends.settings.service.replace.command = Some(command);
    let calls = super::commands::fail_calls_of("provision");
    let run = begin_until(&env, &request(Kind::Replace, NODE), StepKind::Provision).await;
    assert_stop(&proceed(run).await, StepKind::Provision, FailureKind::Refused);
    assert_eq!(*calls.lock().expect("a lock"), ["provision"]);
}

#[tokio::test(start_paused = true)]
async fn member_that_someone_else_has_replaced_is_not_removed() {
    let env = TestEnv::new(
        "size = { control_planes = 3, workers = 1 }\netcd = { size_kib = 64, used_kib = 32 }\n\
         node = [{ name = 'cp-2', lost = '7m' }]\n",
    );
    let run = begin_until(&env, &request(Kind::Replace, "cp-2"), StepKind::RemoveMember).await;
    let ensemble = env.sim.ensemble();
    ensemble.remove(ensemble.member_id("cp-2").expect("a member")).await.expect("a removal");
    env.sim.store().remove(&NODES, "", "cp-2");
    env.sim.replace("cp-2").expect("a new machine");
    sleep(Duration::from_mins(5)).await;

    let member = ensemble.member_id("cp-2").expect("a new member");
    assert_stop(&proceed(run).await, StepKind::RemoveMember, FailureKind::Identity);
    assert_eq!(ensemble.member_id("cp-2"), Some(member));
}

/// Registers a Ready node with the lost node's name and machine ID, but another boot ID.
fn register_again(env: &TestEnv, mut node: Value) {
    node["metadata"] = json!({"name": node["metadata"]["name"], "labels": node["metadata"]["labels"]});
    node["spec"] = json!({});
    node["status"]["nodeInfo"]["bootID"] = json!("another");
    node["status"]["conditions"] = json!([{"type": "Ready", "status": "True"}]);
    env.sim.store().create(&NODES, node).expect("a node");
}

#[tokio::test(start_paused = true)]
async fn new_node_with_the_old_machine_id_is_a_warning() {
    let env = TestEnv::new(LOST);
    let old = node_object(&env);
    let mut run = begin_until(&env, &request(Kind::Replace, NODE), StepKind::Provision).await;
    run.send(RunCommand::Automatic).await;
    run.wait_for_step(StepKind::Join).await;
    register_again(&env, old);
    run.abandon();
    run.wait_for_end().await;
    assert!(matches!(run.outcome(StepKind::Join), Outcome::Warned(_)), "{}", describe_run(run.view()));
}

#[tokio::test(start_paused = true)]
async fn control_plane_node_has_not_joined_without_a_healthy_member() {
    for has_member in [false, true] {
        let mut env = TestEnv::new(&format!("{HA}node = [{{ name = 'cp-2', lost = '7m' }}]\n"));
        env.backends.settings.service.replace.manual_timeout = Duration::from_mins(3);
        let old = Value::clone(&env.sim.store().get(&NODES, "", "cp-2").expect("the node"));
        let mut run = begin_until(&env, &request(Kind::Replace, "cp-2"), StepKind::Provision).await;
        run.send(RunCommand::Automatic).await;
        run.wait_for_step(StepKind::Join).await;
        if has_member {
            env.sim.replace("cp-2").expect("a new machine");
        } else {
            register_again(&env, old);
        }
        let view = finish_despite(run, async || env.set_member_stopped("cp-2", true)).await;
        assert_stop(&view, StepKind::Join, FailureKind::Timeout);
    }
}

#[tokio::test(start_paused = true)]
async fn member_is_not_taken_for_removed_without_access_to_etcd() {
    let env = TestEnv::new(LOST);
    let replace = request(Kind::Replace, NODE);
    let run = begin_altered(&env, &replace, |plan, backends| {
        plan.steps
            .iter_mut()
            .find(|step| step.kind == StepKind::RemoveMember)
            .expect("a step")
            .not_applicable = None;
        backends.etcd = None;
    });
    assert_stop(&run.await.finish().await.0, StepKind::RemoveMember, FailureKind::Local);
    assert_eq!(count_writes(&env, "delete", "/nodes/"), 0);
}
