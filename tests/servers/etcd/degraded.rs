//! Tests for degraded etcd clusters and the operations that are denied on them.

use super::reboot::env_with_real_etcd;
use pitstop::backend::etcd::Etcd;
use pitstop::domain::base::failure::{Failure, FailureKind};
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::base::version::parse_version;
use pitstop::domain::cluster::etcd::EtcdView;
use pitstop::domain::cluster::state::ClusterState;
use pitstop::domain::health::gate::{Gate, Verdict};
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{ConfirmLevel, GuardInput, Request, required_level};
use pitstop::domain::run::kinds::Kind;
use pitstop::engine::plan_upgrade;
use pitstop_testkit::etcd::{EtcdCluster, healthy_count};
use pitstop_testkit::{require, rows};
use std::time::Duration;

/// Returns the confirmation that rebooting `node` requires, or the reason why it is denied.
fn check_reboot(view: &EtcdView, node: &str) -> Result<ConfirmLevel, Failure> {
    let rows = ["cp-1", "cp-2", "cp-3"].map(|name| rows::node(name, "127.0.0.1"));
    let mut cluster = ClusterState::from_nodes(rows);
    cluster.etcd = Some(view.clone());
    let request = Request::new(Kind::Reboot, vec![NodeName::from(node)]);
    required_level(&Policy::default(), &request, GuardInput::from_cluster(&cluster))
}

#[tokio::test]
async fn denies_reboot_while_another_member_is_stopped() {
    require!("etcd", "etcdctl");
    let mut members = EtcdCluster::start(3).await;
    let etcd = members.etcd();
    let view = etcd.fetch_status().await.expect("view");
    assert_eq!(check_reboot(&view, "cp-2"), Ok(ConfirmLevel::TypeName("cp-2".into())));
    members.stop(0);
    let view = members.wait_until(&etcd, |view| healthy_count(view) == 2 && view.leader().is_some()).await;
    assert_eq!(view.quorum().expect("quorum").margin(), Some(0));
    let denied = check_reboot(&view, "cp-2").expect_err("denied");
    assert_eq!(denied.kind, FailureKind::Denied);
    assert!(denied.message.contains("without cp-2, 1 would remain, below the quorum of 2"), "{denied}");
    assert!(check_reboot(&view, "cp-1").is_ok(), "the member that is down may be rebooted");
}

#[tokio::test]
async fn denies_reboot_during_nospace_alarm() {
    require!("etcd", "etcdctl");
    let members = EtcdCluster::start_with(3, &["--quota-backend-bytes=8388608"]).await;
    let value = vec![b'x'; 1024 * 1024];
    let written = (0..40).take_while(|number| members.put(0, &format!("/registry/{number}"), &value)).count();
    assert!(written < 40, "the quota was never reached");

    let etcd = members.etcd();
    let view = members.wait_until(&etcd, |view| !view.alarms().is_empty()).await;
    let concerns = view.concerns();
    assert!(
        concerns
            .iter()
            .any(|text| text.starts_with("alarm NOSPACE on cp-") && text.contains("rejects all writes")),
        "{concerns:?}"
    );

    let denied = check_reboot(&view, "cp-2").expect_err("denied");
    assert!(denied.message.contains("rebooting cp-2 is denied: etcd reports alarm NOSPACE"), "{denied}");
    assert!(denied.message.contains("pitstop defrag"), "{denied}");

    // Snapshots must still work, since this is when one is needed.
    let dir = members.path("snapshots");
    let permit = rows::permit(Kind::Snapshot, &[]);
    let cancel = tokio_util::sync::CancellationToken::new();
    let file = etcd.snapshot(None, &dir, |_, _| {}, &cancel, &permit).await.expect("snapshot");
    assert!(file.meta.has_quorum, "{file:?}");
}

/// Returns, for each member, how the member list in its database differs from the live one.
async fn stored_member_differences(etcd: &Etcd) -> Vec<Vec<String>> {
    let view = etcd.fetch_status().await.expect("view");
    let stored = etcd.fetch_stored_members(&view, Duration::from_secs(20)).await;
    stored.into_iter().map(|stored| stored.expect("read").differences(&view.members)).collect()
}

/// Returns the etcd check from the plan for an upgrade from 1.33 to 1.34.
async fn etcd_upgrade_gate(members: &EtcdCluster) -> Gate {
    let (env, _) = env_with_real_etcd(
        members,
        "[cluster]\nversion = \"v1.33.4\"\n[size]\ncontrol_planes = 3\nworkers = 1\n",
    );
    let plan = plan_upgrade(&env.backends, &["cp-1".into()], "v1.34.3".parse().expect("a version")).await;
    plan.expect("a plan").gates.into_iter().find(|gate| gate.name == "E2-etcd").expect("the gate")
}

#[tokio::test]
async fn detects_removed_members_left_in_database() {
    require!("etcd", "etcdctl");
    let mut members = EtcdCluster::start(3).await;
    members.fill(3);
    let etcd = members.etcd();
    assert_eq!(stored_member_differences(&etcd).await, vec![Vec::<String>::new(); 3]);
    members.stop(2);
    let view = members.wait_until(&etcd, |view| healthy_count(view) == 2).await;
    let removed_id = view.member_on(&"cp-3".into()).expect("listed").id;
    members.etcdctl(0, &["member", "remove", &format!("{removed_id:x}")]);
    let two_members = members.wait_until(&etcd, |view| view.members.len() == 2).await;
    assert_eq!(stored_member_differences(&etcd).await, vec![Vec::<String>::new(); 2]);
    assert_eq!(etcd_upgrade_gate(&members).await.verdict, Verdict::Passed, "however old this etcd is");

    // After a snapshot restore, etcd 3.4 keeps the previous members in its database.
    let snapshot = members.path("two.db").display().to_string();
    members.etcdctl(0, &["snapshot", "save", &snapshot]);
    members.stop(1);
    members.stop(0);

    let new = members.path("cp-1.new");
    let cluster = format!("cp-1=https://127.0.0.1:{}", members.all[0].peer);
    let peer = cluster.trim_start_matches("cp-1=");
    members.run_snapshot_tool(&[
        "restore",
        &snapshot,
        "--name=cp-1",
        "--initial-cluster-token=another",
        &format!("--initial-cluster={cluster}"),
        &format!("--initial-advertise-peer-urls={peer}"),
        &format!("--data-dir={}", new.display()),
    ]);

    let data = members.path("cp-1.data");
    std::fs::rename(&data, members.path("old")).expect("moved");
    std::fs::rename(&new, &data).expect("moved");
    members.launch(0, &cluster, "existing");
    let etcd = members.etcd();
    members.wait_until(&etcd, |view| view.members.len() == 1 && healthy_count(view) == 1).await;

    let differences = stored_member_differences(&etcd).await.concat();
    let version = two_members.members[0].status.as_ref().and_then(|status| parse_version(&status.version));
    let keeps_old_members = version < Some((3, 5, 0));
    assert_eq!(differences.len(), if keeps_old_members { 2 } else { 0 }, "{differences:?}");
    assert!(
        differences.iter().all(|message| message.contains("which is no longer a member")),
        "{differences:?}"
    );

    let gate = etcd_upgrade_gate(&members).await;
    assert_eq!(gate.verdict, if keeps_old_members { Verdict::Failed } else { Verdict::Passed }, "{gate:?}");
    assert_eq!(gate.evidence.contains("may lose quorum"), keeps_old_members, "{gate:?}");
}

#[tokio::test]
async fn fetching_status_does_not_advance_raft_index() {
    require!("etcd", "etcdctl");
    let members = EtcdCluster::start(1).await;
    let etcd = members.etcd();
    let index = |view: &EtcdView| view.members[0].status.as_ref().map(|status| status.index);
    let before = index(&etcd.fetch_status().await.expect("view"));
    for _ in 0..5 {
        etcd.fetch_status().await.expect("view");
    }
    assert_eq!(index(&etcd.fetch_status().await.expect("view")), before);
}
