//! Tests for the defragmentation plan: its equivalent commands, and its rejection if quorum cannot spare a
//! member.

mod findings;
mod runs;

use pitstop::domain::base::failure::Failure;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{GuardInput, Request, required_level};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::{Plan, StepKind};
use pitstop::engine::{PlanInput, plan};
use pitstop_testkit::env::TestEnv;

async fn plan_defrag(env: &TestEnv) -> (Plan, Result<(), Failure>) {
    let facts = PlanInput::fetch(&env.backends).await.expect("facts");
    let request = Request::new(Kind::Defrag, Vec::new());
    let allowed = required_level(&Policy::default(), &request, GuardInput::from_cluster(&facts.cluster));
    (plan(&request, &facts), allowed.map(drop))
}

#[tokio::test(start_paused = true)]
async fn each_member_has_its_own_step() {
    let (plan, allowed) = plan_defrag(&TestEnv::new("default")).await;
    assert_eq!(allowed, Ok(()));
    let defrag_steps: Vec<_> = plan.steps.iter().filter(|step| step.kind == StepKind::Defragment).collect();
    assert_eq!(defrag_steps.len(), 3);
    for step in &defrag_steps {
        let node = step.node.as_ref().expect("a node");
        assert!(step.command.contains(&format!("etcd-{node} ")), "{}", step.command);
    }
}

#[tokio::test(start_paused = true)]
async fn steps_do_not_depend_on_sizes_alarms_or_leadership() {
    let mut env = TestEnv::new("default");
    let (healthy, _) = plan_defrag(&env).await;
    let full = TestEnv::new("[etcd]\nleader = \"cp-2\"\nquota_kib = 16384\n");
    env.backends.etcd.clone_from(&full.backends.etcd);
    let mut steps = plan_defrag(&env).await.0.steps;
    // The snapshot is read from a follower, so only the command shown for it may differ.
    for (step, before) in
        steps.iter_mut().zip(&healthy.steps).filter(|(step, _)| step.kind == StepKind::Backup)
    {
        step.command.clone_from(&before.command);
    }
    assert_eq!(steps, healthy.steps);
}

#[tokio::test(start_paused = true)]
async fn denies_defrag_while_a_member_is_down() {
    let (_, allowed) = plan_defrag(&TestEnv::new("one-member-down")).await;
    let denied = allowed.expect_err("a quorum without one to spare").to_line();
    assert!(denied.contains("2 of 3 voters serving") && denied.contains("recover cp-3 first"), "{denied}");
}
