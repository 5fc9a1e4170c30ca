//! Tests that the advice of a replacement works when a second problem is present.

use super::start;
use pitstop::domain::base::failure::Failure;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{GuardInput, Request, required_level};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::progress::RunChange;
use pitstop::engine::PlanInput;
use pitstop::sim::store::resources::NODES;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;
use tokio::time::sleep;

const TWO_LOST: &str = r#"
size = { control_planes = 5 }
node = [{ name = "cp-4", lost = "7m" }, { name = "cp-5", lost = "7m" }]
"#;

async fn check_replacement(env: &TestEnv, node: &str) -> Result<(), Failure> {
    let facts = PlanInput::fetch(&env.backends).await.expect("facts");
    let request = Request::new(Kind::Replace, vec![node.into()]);
    required_level(&Policy::default(), &request, GuardInput::from_cluster(&facts.cluster)).map(drop)
}

#[tokio::test(start_paused = true)]
async fn two_lost_nodes_do_not_refer_to_each_other() {
    let env = TestEnv::new(TWO_LOST);
    let id = env.sim.ensemble().member_id("cp-5").expect("a member");
    let line = check_replacement(&env, "cp-4").await.expect_err("a refusal").to_line();

    env.sim.ensemble().remove(id).await.expect("a removal");
    env.sim.store().remove(&NODES, "", "cp-5");
    sleep(Duration::from_secs(30)).await;
    assert_eq!(check_replacement(&env, "cp-4").await, Ok(()));

    assert!(line.contains(&format!("etcdctl member remove {id:x}")), "{line}");
    assert!(line.contains("kubectl delete node cp-5") && !line.contains("pitstop replace"), "{line}");
}

#[tokio::test(start_paused = true)]
async fn an_alarm_is_not_reported_as_a_lack_of_quorum() {
    let env = TestEnv::new("lost-master");
    env.sim.ensemble().update_faults("cp-3", |faults| faults.corrupt = true);
    sleep(Duration::from_secs(5)).await;
    let line = check_replacement(&env, "cp-2").await.expect_err("a refusal").to_line();
    assert!(line.contains("alarm CORRUPT on cp-3") && !line.contains("restore"), "{line}");
}

#[tokio::test(start_paused = true)]
async fn a_control_plane_node_keeps_its_role_after_its_member_was_removed_by_hand() {
    let env = TestEnv::new("lost-master");
    let id = env.sim.ensemble().member_id("cp-2").expect("a member");
    env.sim.ensemble().remove(id).await.expect("a removal");
    sleep(Duration::from_secs(30)).await;

    let mut driver = start(&env.backends, Kind::Replace, "cp-2", true).await;
    let is_instruction = |change: &RunChange| matches!(change, RunChange::Noted { text, .. } if text.contains("join it to the cluster"));
    let RunChange::Noted { text, .. } = driver.wait_until(is_instruction).await.change else {
        panic!("a note")
    };
    assert!(text.contains("as a control-plane node"), "{text}");
}
