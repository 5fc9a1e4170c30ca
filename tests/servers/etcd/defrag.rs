//! Defragmentation of real etcd members that have reached their quota.

use super::reboot::env_with_real_etcd;
use crate::outcomes::{describe_step, describe_steps, run_to_completion};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::cluster::etcd::EtcdView;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{RunState, RunView};
use pitstop_testkit::etcd::{EtcdCluster, healthy_count};
use pitstop_testkit::{User, require, rows};

/// Starts three members with a quota of 8 MiB, and writes 1 MiB to `key(n)` until each member has raised
/// NOSPACE.
async fn full_members(key: impl Fn(usize) -> String) -> EtcdCluster {
    let members = EtcdCluster::start_with(3, &["--quota-backend-bytes=8388608"]).await;
    let value = vec![b'x'; 1024 * 1024];
    assert!((0..40).take_while(|n| members.put(0, &key(*n), &value)).count() < 40, "never full");
    // A member raises its own alarm only for a write that arrives after it has committed enough data, so keep
    // writing.
    let is_full = |view: &EtcdView| {
        for index in 0..3 {
            assert!(!members.put(index, "/registry/rejected", &value));
        }
        view.alarms().len() == 3 && view.leader().is_some()
    };
    members.wait_until(&members.etcd(), is_full).await;
    members
}

async fn defrag(members: &EtcdCluster) -> RunView {
    let (stage, _) = env_with_real_etcd(members, "[size]\ncontrol_planes = 3\nworkers = 1\n");
    run_to_completion(User::new(&stage.backends).begin(&Request::new(Kind::Defrag, Vec::new())).await.run)
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn clears_nospace_on_all_members() {
    require!("etcd", "etcdctl");
    let members = full_members(|_| "/registry/same".to_owned()).await;
    let etcd = members.etcd();
    let rejected = etcd.test_write(&rows::permit(Kind::Defrag, &[])).await.expect_err("etcd is full");
    assert_eq!(rejected.kind, FailureKind::Denied, "{rejected}");
    let view = defrag(&members).await;
    assert_eq!(view.state, RunState::Done, "{}", describe_steps(&view));
    assert!(members.put(0, "/registry/new", b"written"));
    let now = members.wait_until(&etcd, |view| healthy_count(view) == 3).await;
    assert!(now.members.iter().flat_map(|row| &row.status).all(|status| status.db_size < 4 << 20), "{now:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn refuses_until_the_live_data_fits_the_enforced_quota() {
    require!("etcd", "etcdctl");
    // The simulated etcd pods declare the default quota, so the real one has to come from the members'
    // metrics.
    let mut members = EtcdCluster::start(3).await;
    members.fill(12);
    members.restart_with(&["--quota-backend-bytes=8388608"]).await;
    assert!(!members.put(0, "/registry/rejected", b"x"));
    let preflight = describe_step(&defrag(&members).await, StepKind::Preflight);
    assert!(preflight.contains("more live data than its quota of 8.0 MiB"), "{preflight}");

    members.etcdctl(0, &["del", "--prefix", "/registry/large/"]);
    let view = defrag(&members).await;
    assert_eq!(view.state, RunState::Done, "{}", describe_steps(&view));
    assert!(members.put(0, "/registry/new", b"written"));
}
