//! Tests replacing a permanently lost member of a real etcd cluster. It is removed by ID through another member, but
//! never while it responds or is needed for quorum, and a new member takes its place.

use super::members::{Members, healthy};
use super::reboot::{evidence, paced};
use crate::ended::{all, ended, to_its_end};
use crate::rows;
use pitstop::backend::etcd::Etcd;
use pitstop::domain::guard::Request;
use pitstop::domain::ids::{NodeName, OpId};
use pitstop::domain::plan::{Kind, StepKind};
use pitstop::domain::report::FailureKind;
use pitstop::domain::run::RunState;
use pitstop::engine::{PlanInput, plan, start};
use pitstop::sim::store::resources::NODES;
use std::future::ready;
use std::time::Duration;

async fn id_of(etcd: &Etcd, node: &NodeName) -> u64 {
    etcd.look().await.expect("view").on_node(node).expect("a member").id
}

/// Adds a member with an empty data directory, as `kubeadm join` does, and starts it.
fn join_anew(members: &mut Members, name: &str) {
    let index = members.index_of(name);
    let peer = format!("--peer-urls=https://127.0.0.1:{}", members.all[index].peer);
    let add = || members.client(0).args(["member", "add", name, &peer]).output();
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
async fn a_member_is_removed_once_and_only_when_it_is_lost_and_not_needed() {
    let mut members = Members::start(3).await;
    let etcd = members.etcd();
    let (node, permit) = (NodeName::from("cp-2"), rows::permit(Kind::Replace, &["cp-2"]));
    let for_other = rows::permit(Kind::Replace, &["cp-3"]);
    let id = id_of(&etcd, &node).await;

    let denied = etcd.remove_member(&node, id, &permit, ready(Ok(()))).await.expect_err("it answers");
    assert_eq!(denied.kind, FailureKind::Denied, "{denied}");
    assert!(denied.message.contains("answers, so it is not lost"), "{denied}");

    members.stop(1);
    members.until(&etcd, |view| healthy(view) == 2 && view.leader().is_some()).await;
    let other =
        etcd.remove_member(&"cp-3".into(), id, &for_other, ready(Ok(()))).await.expect_err("another's");
    assert_eq!(other.kind, FailureKind::Identity, "{other}");
    let foreign = rows::permit(Kind::Reboot, &["cp-2"]);
    assert!(etcd.remove_member(&node, id, &foreign, ready(Ok(()))).await.is_err(), "no permit");

    let witness = etcd.remove_member(&node, id, &permit, ready(Ok(()))).await.expect("removed");
    assert!(witness.is_some_and(|name| name != "cp-2"));
    let listed = members.etcdctl(0, &["member", "list"]);
    assert_eq!((listed.lines().count(), listed.contains("cp-2")), (2, false), "{listed}");
    let never = async { panic!("asked a second time") };
    assert_eq!(etcd.remove_member(&node, id, &permit, never).await.expect("gone"), None);

    members.stop(2);
    members.until(&etcd, |view| healthy(view) < 2).await;
    let node = NodeName::from("cp-3");
    let id = id_of(&etcd, &node).await;
    let denied = etcd.remove_member(&node, id, &for_other, ready(Ok(()))).await.expect_err("it is needed");
    assert!(denied.message.contains("the others would have no quorum"), "{denied}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_member_takes_the_place_of_one_that_is_lost() {
    let mut members = Members::start(3).await;
    members.etcdctl(0, &["put", "/registry/pods/a", "x"]);
    members.stop(1);
    let etcd = members.etcd();
    members.until(&etcd, |view| healthy(view) == 2 && view.leader().is_some()).await;
    let scenario = "[size]\ncontrol_planes = 3\nworkers = 1\n[[node]]\nname = \"cp-2\"\nlost = \"7m\"\n";
    let (stage, simulated) = paced(&members, scenario);
    let node = NodeName::from("cp-2");
    let before = id_of(&etcd, &node).await;

    let request = Request::new(Kind::Replace, vec![node.clone()]);
    let facts = PlanInput::read(&stage.backends).await.expect("facts");
    let permit = rows::permit(Kind::Replace, &["cp-2"]);
    let run = start(stage.backends.clone(), plan(&request, &facts), permit.clone(), OpId(1), true);
    let run = tokio::spawn(to_its_end(run));

    // Act as the operator once the old Node is deleted.
    while stage.sim.store().get(&NODES, "", "cp-2").is_some() && !run.is_finished() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let rows: Vec<_> = facts.cluster.nodes.values().cloned().collect();
    simulated.set_nodes(&rows);
    let shadow = id_of(&simulated, &node).await;
    simulated.remove_member(&node, shadow, &permit, ready(Ok(()))).await.expect("removed there too");
    let members = tokio::task::spawn_blocking(move || {
        join_anew(&mut members, "cp-2");
        members
    });
    let members = members.await.expect("joined");
    stage.sim.replace("cp-2").expect("a new machine");

    let view = run.await.expect("the run");
    assert_eq!(view.state, RunState::Done, "{}", all(&view));
    let removed = ended(&view, StepKind::RemoveMember);
    assert!(removed.starts_with(&format!("done: member {before:x} removed")), "{removed}");
    let now = id_of(&etcd, &node).await;
    assert_ne!(now, before);
    assert!(ended(&view, StepKind::Join).ends_with(&format!("its new etcd member is {now:x}")));
    let said = evidence(&view, StepKind::Verify, "etcd-member");
    assert!(said.starts_with(&format!("Passed: {now:x}, applied")), "{said}");
    assert!(evidence(&view, StepKind::Verify, "etcd-hash").starts_with("Passed: 3 members agree"));
    assert_eq!(members.etcdctl(1, &["get", "/registry/pods/a", "--print-value-only"]).trim(), "x");
}
