//! The plan, the guards, the scheduler and the backup agree on a cluster without etcd.

use super::*;
use pitstop::backend::Dialer;
use pitstop::backend::etcd::{Etcd, EtcdOptions};
use pitstop::domain::run::progress::{Outcome, StepState};
use pitstop::engine::Caller;
use pitstop::engine::prepare;
use pitstop::engine::prepare::Readiness;

const NODES_IN_ORDER: [&str; 3] = ["cp-1", NODE, "worker-2"];

/// Starts k3s as it is installed by default: one server with SQLite.
fn k3s() -> TestEnv {
    let mut env = TestEnv::new(
        "[size]\ncontrol_planes = 1\nworkers = 2\n[cluster]\nversion = 'v1.34.2+k3s1'\n[[node]]\nname = 'cp-1'\n\
         without = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler']\n",
    );
    let unreachable = Dialer::new(|_| Box::pin(async { Err(std::io::ErrorKind::HostUnreachable.into()) }));
    env.backends.etcd = Some(Etcd::new(EtcdOptions::default(), unreachable, env.backends.hosts.clone()));
    env
}

#[tokio::test(start_paused = true)]
async fn only_server_is_rebooted_only_with_an_accepted_outage() {
    let env = k3s();
    for mut request in [request(Kind::Reboot, &["cp-1"]), request(Kind::Roll, &NODES_IN_ORDER)] {
        for (outage, expected) in [(false, Readiness::Refused), (true, Readiness::Ready)] {
            request.outage = outage;
            let prepared = prepare(&env.backends, &Policy::default(), &request, &Caller::Plan).await.unwrap();
            assert_eq!(prepared.readiness(), expected, "{:?}", prepared.refusals);
            assert!(prepared.plan.steps.iter().all(|step| !step.command.contains("snapshot save")));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn roll_reboots_every_node_and_claims_no_snapshot() {
    let env = k3s();
    let request = Request { outage: true, ..request(Kind::Roll, &NODES_IN_ORDER) };
    let (view, _) = follow(begin(&env, &request).await, |_| false).await;
    let reboots = NODES_IN_ORDER.map(|name| env.sim.machine(name).expect("a machine").reboots());
    assert_eq!((view.state, reboots), (RunState::Done, [1, 1, 1]), "{:?}", view.held);
    let backup = view.steps.iter().find(|step| step.step.kind == StepKind::Backup).expect("a backup step");
    assert!(matches!(backup.state, StepState::Ended(Outcome::Skipped(_), _)), "{:?}", backup.state);
}

#[tokio::test(start_paused = true)]
async fn snapshot_fails() {
    let env = k3s();
    let (view, _) = follow(begin(&env, &request(Kind::Snapshot, &[])).await, |_| false).await;
    assert_eq!(view.state, RunState::Failed);
}

#[tokio::test(start_paused = true)]
async fn snapshot_of_a_datastore_other_than_etcd_is_not_reported_as_taken() {
    use crate::resolve::fixture::{outcome, run_to_end};
    use pitstop::domain::{FailureKind, Outcome, StepKind};
    use pitstop::engine::session::{Launch, Proposal, begin};

    let env = k3s();
    let mut prepared =
        prepare(&env.backends, &Policy::default(), &request(Kind::Snapshot, &[]), &Caller::Unattended)
            .await
            .unwrap();
    prepared.refusals.clear();
    // The first attempt finds out that there is no etcd, and the second knows it already.
    for kind in [FailureKind::Local, FailureKind::Denied] {
        let admitted = Proposal::begin(&prepared)
            .unwrap()
            .grant(&Policy::default(), pitstop_testkit::user::YES)
            .unwrap();
        let view =
            run_to_end(begin(env.backends.clone(), admitted, Launch::default().automatic(true)), |_| {})
                .await;
        let backup = outcome(&view, StepKind::Backup);
        assert!(matches!(backup, Outcome::Failed(failure) if failure.kind == kind), "{backup:?}");
    }
}
