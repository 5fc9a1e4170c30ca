//! Tests replacing a permanently lost member of a real etcd cluster. It is removed by ID through another
//! member, but never while it responds or is needed for quorum, and a new member takes its place.

use super::reboot::{env_with_real_etcd, gate_evidence};
use crate::outcomes::{describe_step, describe_steps, run_to_completion};
use pitstop::backend::etcd::Etcd;
use pitstop::backend::{Clearance, Error};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::RunState;
use pitstop::engine::PlanInput;
use pitstop::sim::store::resources::NODES;
use pitstop_testkit::etcd::{EtcdCluster, healthy_count};
use pitstop_testkit::{User, require, rows};
use std::future::{Ready, ready};
use std::time::Duration;

fn cleared() -> Ready<Result<Clearance, Error>> {
    ready(Ok(Clearance::issue("cp-2".into())))
}

async fn member_id(etcd: &Etcd, node: &NodeName) -> u64 {
    etcd.fetch_status().await.expect("view").member_on(node).expect("a member").id
}

/// Adds a member with an empty data directory, as `kubeadm join` does, and starts it.
fn join_new_member(members: &mut EtcdCluster, name: &str) {
    let index = members.index_of(name);
    let peer = format!("--peer-urls=https://127.0.0.1:{}", members.all[index].peer);
    let add = || members.etcdctl_command(0).args(["member", "add", name, &peer]).output();
    // etcd rejects a new member until the others have been connected for 5 seconds.
    let is_added = (0..40).any(|_| {
        let output = add();
        std::thread::sleep(Duration::from_millis(300));
        output.is_ok_and(|output| output.status.success())
    });
    assert!(is_added, "{:?}", add());
    let _ = std::fs::remove_dir_all(members.path(&format!("{name}.data")));
    let initial = members.initial_cluster();
    members.launch(index, &initial, "existing");
}

#[tokio::test]
async fn removes_member_only_if_lost_and_quorum_is_kept() {
    require!("etcd", "etcdctl");
    let mut members = EtcdCluster::start(3).await;
    let etcd = members.etcd();
    let node = NodeName::from("cp-2");
    let permit = rows::permit(Kind::Replace, &["cp-2"]);
    let other_permit = rows::permit(Kind::Replace, &["cp-3"]);
    let id = member_id(&etcd, &node).await;

    let denied = etcd.remove_member(&node, id, &permit, cleared()).await.expect_err("it answers");
    assert_eq!(denied.kind, FailureKind::Denied, "{denied}");
    assert!(denied.message.contains("is responding, so it is not lost"), "{denied}");

    members.stop(1);
    members.wait_until(&etcd, |view| healthy_count(view) == 2 && view.leader().is_some()).await;
    let other =
        etcd.remove_member(&"cp-3".into(), id, &other_permit, cleared()).await.expect_err("another's");
    assert_eq!(other.kind, FailureKind::Identity, "{other}");
    let reboot_permit = rows::permit(Kind::Reboot, &["cp-2"]);
    assert!(etcd.remove_member(&node, id, &reboot_permit, cleared()).await.is_err(), "no permit");

    let removed_via = etcd.remove_member(&node, id, &permit, cleared()).await.expect("removed");
    assert!(removed_via.is_some_and(|name| name != "cp-2"));
    let listed = members.etcdctl(0, &["member", "list"]);
    assert_eq!((listed.lines().count(), listed.contains("cp-2")), (2, false), "{listed}");
    let never = async { panic!("repeated request") };
    assert_eq!(etcd.remove_member(&node, id, &permit, never).await.expect("gone"), None);

    members.stop(2);
    members.wait_until(&etcd, |view| healthy_count(view) < 2).await;
    let node = NodeName::from("cp-3");
    let id = member_id(&etcd, &node).await;
    let denied = etcd.remove_member(&node, id, &other_permit, cleared()).await.expect_err("it is needed");
    assert!(denied.message.contains("the remaining members would have no quorum"), "{denied}");
}

#[tokio::test(flavor = "multi_thread")]
async fn replaces_lost_member_with_new_one() {
    require!("etcd", "etcdctl");
    let mut members = EtcdCluster::start(3).await;
    members.etcdctl(0, &["put", "/registry/pods/a", "x"]);
    members.stop(1);
    let etcd = members.etcd();
    members.wait_until(&etcd, |view| healthy_count(view) == 2 && view.leader().is_some()).await;
    let scenario = "[size]\ncontrol_planes = 3\nworkers = 1\n[[node]]\nname = \"cp-2\"\nlost = \"7m\"\n";
    let (env, simulated) = env_with_real_etcd(&members, scenario);
    let node = NodeName::from("cp-2");
    let before = member_id(&etcd, &node).await;

    let request = Request::new(Kind::Replace, vec![node.clone()]);
    let plan_input = PlanInput::fetch(&env.backends).await.expect("facts");
    let permit = rows::permit(Kind::Replace, &["cp-2"]);
    let run = User::new(&env.backends).begin(&request).await.run;
    let run = tokio::spawn(run_to_completion(run));

    // Act as the operator once the old Node is deleted.
    while env.sim.store().get(&NODES, "", "cp-2").is_some() && !run.is_finished() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let rows: Vec<_> = plan_input.cluster.nodes.values().cloned().collect();
    simulated.set_nodes(&rows);
    let simulated_id = member_id(&simulated, &node).await;
    simulated.remove_member(&node, simulated_id, &permit, cleared()).await.expect("removed there too");
    let members = tokio::task::spawn_blocking(move || {
        join_new_member(&mut members, "cp-2");
        members
    });
    let members = members.await.expect("joined");
    env.sim.replace("cp-2").expect("a new machine");

    let view = run.await.expect("the run");
    assert_eq!(view.state, RunState::Done, "{}", describe_steps(&view));
    let removed = describe_step(&view, StepKind::RemoveMember);
    assert!(removed.starts_with(&format!("done: member {before:x} removed")), "{removed}");
    let after = member_id(&etcd, &node).await;
    assert_ne!(after, before);
    assert!(describe_step(&view, StepKind::Join).ends_with(&format!("its new etcd member is {after:x}")));
    let detail = gate_evidence(&view, StepKind::Verify, "etcd-member");
    assert!(detail.starts_with(&format!("Passed: {after:x}, applied")), "{detail}");
    assert!(gate_evidence(&view, StepKind::Verify, "etcd-hash").starts_with("Passed: 3 members agree"));
    assert_eq!(members.etcdctl(1, &["get", "/registry/pods/a", "--print-value-only"]).trim(), "x");
}
