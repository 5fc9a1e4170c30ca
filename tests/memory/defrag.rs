//! Tests for the defragmentation plan: its equivalent commands, and its rejection if quorum cannot spare a member.

mod findings;
mod runs;

use crate::stage::Stage;
use pitstop::domain::config::Policy;
use pitstop::domain::guard::{GuardInput, Request, demand};
use pitstop::domain::plan::{Kind, Plan, StepKind};
use pitstop::domain::report::Report;
use pitstop::engine::{PlanInput, plan};

async fn planned(stage: &Stage) -> (Plan, Result<(), Report>) {
    let facts = PlanInput::read(&stage.backends).await.expect("facts");
    let request = Request::new(Kind::Defrag, Vec::new());
    let allowed = demand(&Policy::default(), &request, GuardInput::of(&facts.cluster));
    (plan(&request, &facts), allowed.map(drop))
}

#[tokio::test(start_paused = true)]
async fn each_member_has_its_own_step() {
    let (plan, allowed) = planned(&Stage::new("default")).await;
    assert_eq!(allowed, Ok(()));
    let turns: Vec<_> = plan.steps.iter().filter(|step| step.kind == StepKind::Defragment).collect();
    assert_eq!(turns.len(), 3);
    for step in &turns {
        let node = step.node.as_ref().expect("a node");
        assert!(step.command.contains(&format!("etcd-{node} ")), "{}", step.command);
    }
}

#[tokio::test(start_paused = true)]
async fn steps_do_not_depend_on_sizes_alarms_or_leadership() {
    let mut stage = Stage::new("default");
    let (healthy, _) = planned(&stage).await;
    let full = Stage::new("[etcd]\nleader = \"cp-2\"\nquota_kib = 16384\n");
    stage.backends.etcd.clone_from(&full.backends.etcd);
    assert_eq!(planned(&stage).await.0.steps, healthy.steps);
}

#[tokio::test(start_paused = true)]
async fn none_is_busy_while_another_is_down() {
    let (_, allowed) = planned(&Stage::new("one-member-down")).await;
    let denied = allowed.expect_err("a quorum without one to spare").line();
    assert!(denied.contains("2 of 3 voters serve") && denied.contains("bring cp-3 back first"), "{denied}");
}
