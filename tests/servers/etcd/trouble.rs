//! Tests for degraded etcd clusters and the operations that are denied on them.

use super::members::{Members, healthy};
use super::reboot::paced;
use crate::rows;
use pitstop::backend::etcd::Etcd;
use pitstop::domain::cluster::ClusterState;
use pitstop::domain::config::Policy;
use pitstop::domain::etcd::{EtcdView, parse_version};
use pitstop::domain::gate::{Gate, Verdict};
use pitstop::domain::guard::{ConfirmLevel, GuardInput, Request, demand};
use pitstop::domain::ids::NodeName;
use pitstop::domain::plan::Kind;
use pitstop::domain::report::{FailureKind, Report};
use pitstop::engine::upgrade_plan;
use std::time::Duration;

/// Returns the confirmation that rebooting `node` requires, or the reason why it is denied.
fn asked(view: &EtcdView, node: &str) -> Result<ConfirmLevel, Report> {
    let rows = ["cp-1", "cp-2", "cp-3"].map(|name| rows::node(name, "127.0.0.1"));
    let mut cluster = ClusterState::of_nodes(rows);
    cluster.etcd = Some(view.clone());
    let request = Request::new(Kind::Reboot, vec![NodeName::from(node)]);
    demand(&Policy::default(), &request, GuardInput::of(&cluster))
}

#[tokio::test]
async fn with_one_member_stopped_the_reboot_of_another_is_denied() {
    let mut members = Members::start(3).await;
    let etcd = members.etcd();
    let view = etcd.look().await.expect("view");
    assert_eq!(asked(&view, "cp-2"), Ok(ConfirmLevel::TypeName("cp-2".into())));
    members.stop(0);
    let view = members.until(&etcd, |view| healthy(view) == 2 && view.leader().is_some()).await;
    assert_eq!(view.quorum().expect("quorum").margin(), Some(0));
    let denied = asked(&view, "cp-2").expect_err("denied");
    assert_eq!(denied.kind, FailureKind::Denied);
    assert!(denied.message.contains("without cp-2 1 would be left, below the quorum of 2"), "{denied}");
    assert!(asked(&view, "cp-1").is_ok(), "the one that is away may be rebooted");
}

#[tokio::test]
async fn a_full_database_denies_the_reboot_and_says_why() {
    let members = Members::start_with(3, &["--quota-backend-bytes=8388608"]).await;
    let value = vec![b'x'; 1024 * 1024];
    let took = (0..40).take_while(|number| members.put(0, &format!("/registry/{number}"), &value)).count();
    assert!(took < 40, "the quota was never reached");
    let etcd = members.etcd();
    let view = members.until(&etcd, |view| !view.alarms().is_empty()).await;
    let concerns = view.concerns();
    assert!(
        concerns
            .iter()
            .any(|text| text.starts_with("alarm NOSPACE on cp-") && text.contains("refuses every write")),
        "{concerns:?}"
    );
    let denied = asked(&view, "cp-2").expect_err("denied");
    assert!(denied.message.contains("rebooting cp-2 is denied: etcd has an alarm NOSPACE"), "{denied}");
    assert!(denied.message.contains("pitstop defrag"), "{denied}");
    // Snapshots must still work, since this is when one is needed.
    let dir = members.path("snapshots");
    let permit = rows::permit(Kind::Snapshot, &[]);
    let cancel = tokio_util::sync::CancellationToken::new();
    let file = etcd.snapshot(None, &dir, |_, _| {}, &cancel, &permit).await.expect("snapshot");
    assert!(file.meta.has_quorum, "{file:?}");
}

/// Returns, for each member, how the member list in its database differs from the live one.
async fn untrue(etcd: &Etcd) -> Vec<Vec<String>> {
    let view = etcd.look().await.expect("view");
    let stored = etcd.stored_members(&view, Duration::from_secs(20)).await;
    stored.into_iter().map(|stored| stored.expect("read").differences(&view.members)).collect()
}

/// Returns the etcd check from the plan for an upgrade from 1.33 to 1.34.
async fn gate(members: &Members) -> Gate {
    let (stage, _) =
        paced(members, "[cluster]\nversion = \"v1.33.4\"\n[size]\ncontrol_planes = 3\nworkers = 1\n");
    let plan = upgrade_plan(&stage.backends, &["cp-1".into()], "v1.34.3".parse().expect("a version")).await;
    plan.expect("a plan").gates.into_iter().find(|gate| gate.name == "E2-etcd").expect("the gate")
}

#[tokio::test]
async fn the_databases_tell_whether_removed_members_would_come_back() {
    let mut members = Members::start(3).await;
    members.fill(3);
    let etcd = members.etcd();
    assert_eq!(untrue(&etcd).await, vec![Vec::<String>::new(); 3]);
    members.stop(2);
    let view = members.until(&etcd, |view| healthy(view) == 2).await;
    let gone = view.on_node(&"cp-3".into()).expect("listed").id;
    members.etcdctl(0, &["member", "remove", &format!("{gone:x}")]);
    let two = members.until(&etcd, |view| view.members.len() == 2).await;
    assert_eq!(untrue(&etcd).await, vec![Vec::<String>::new(); 2]);
    assert_eq!(gate(&members).await.verdict, Verdict::Passed, "however old this etcd is");

    // After a snapshot restore, etcd 3.4 keeps the previous members in its database.
    let snapshot = members.path("two.db").display().to_string();
    members.etcdctl(0, &["snapshot", "save", &snapshot]);
    members.stop(1);
    members.stop(0);
    let new = members.path("cp-1.new");
    let cluster = format!("cp-1=https://127.0.0.1:{}", members.all[0].peer);
    let peer = cluster.trim_start_matches("cp-1=");
    members.snapshot_file(&[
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
    members.until(&etcd, |view| view.members.len() == 1 && healthy(view) == 1).await;
    let found = untrue(&etcd).await.concat();
    let version = two.members[0].status.as_ref().and_then(|status| parse_version(&status.version));
    let keeps = version < Some((3, 5, 0));
    assert_eq!(found.len(), if keeps { 2 } else { 0 }, "{found:?}");
    assert!(found.iter().all(|words| words.contains("which is no member any more")), "{found:?}");
    let gate = gate(&members).await;
    assert_eq!(gate.verdict, if keeps { Verdict::Failed } else { Verdict::Passed }, "{gate:?}");
    assert_eq!(gate.evidence.contains("may lose the quorum"), keeps, "{gate:?}");
}

#[tokio::test]
async fn looking_leaves_no_entry_in_the_log() {
    let members = Members::start(1).await;
    let etcd = members.etcd();
    let index = |view: &EtcdView| view.members[0].status.as_ref().map(|status| status.index);
    let before = index(&etcd.look().await.expect("view"));
    for _ in 0..5 {
        etcd.look().await.expect("view");
    }
    assert_eq!(index(&etcd.look().await.expect("view")), before);
}
