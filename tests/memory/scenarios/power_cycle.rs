//! Tests the lock and the final check of a power cycle. The real steps run on the simulated cluster, without
//! a BMC.

use pitstop::backend::power::{Bmc, IpmiOptions, PasswordSource, Protocol};
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{Confirmation, GuardInput, Request, grant};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunState, RunView, StepState};
use pitstop::engine::PlanInput;
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::store::resources::LEASES;
use pitstop_testkit::User;
use pitstop_testkit::env::{HOLDER, TestEnv};
use serde_json::json;

async fn run_power_cycle(env: &TestEnv, node: &str) -> RunView {
    run_with_warnings(env, node).await.0
}

async fn run_with_warnings(env: &TestEnv, node: &str) -> (RunView, Vec<String>) {
    let plan_input = PlanInput::fetch(&env.backends).await.expect("facts");
    let request = Request::new(Kind::PowerCycle, vec![node.into()]);
    let guard_input = GuardInput::from_cluster(&plan_input.cluster);
    let confirmation = Confirmation::Typed(node.to_owned());
    let locked = GuardInput { lock: Some("bob@there"), ..guard_input };
    let denied = grant(&Policy::default(), &request, locked, Confirmation::Typed(node.to_owned()));
    assert!(denied.expect_err("locked").message.contains("the maintenance lock is held"));

    let mut run =
        User::new(&env.backends).confirming(confirmation).begin_despite_refusals(&request).await.run;
    let mut view: Option<RunView> = None;
    let mut warnings = Vec::new();
    while let Some(event) = run.events.recv().await {
        match &mut view {
            Some(view) => view.apply(&event),
            None => view = RunView::from_first_event(&event),
        }
        if matches!(event.change, RunChange::State { state: RunState::Failed, .. }) {
            run.commands = tokio::sync::mpsc::channel(1).0;
        }
        if let RunChange::Noted { text, warn: true, .. } = event.change {
            warnings.push(text);
        }
    }
    (view.expect("a run"), warnings)
}

fn step_outcome(view: &RunView, kind: StepKind) -> Option<&Outcome> {
    let step = view.steps.iter().find(|step| step.step.kind == kind)?;
    match &step.state {
        StepState::Ended(outcome, _) => Some(outcome),
        _ => None,
    }
}

fn create_lock(env: &TestEnv, holder: &str, node: &str) {
    let store = env.sim.store();
    let now = store.now_micro();
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {
            "name": "pitstop", "namespace": "kube-system",
            "annotations": { "pitstop.dev/run": "reboot-1", "pitstop.dev/node": node, "pitstop.dev/step": "back" },
        },
        "spec": { "holderIdentity": holder, "leaseDurationSeconds": 3600, "renewTime": now, "acquireTime": now },
    });
    store.create(&LEASES, lease).expect("a lease");
}

fn block_on_paused(future: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.expect("a runtime").block_on(future);
}

#[test]
fn control_plane_power_cycle_takes_lock() {
    block_on_paused(async {
        let env = TestEnv::new("default");
        let view = run_power_cycle(&env, "cp-1").await;
        assert!(matches!(step_outcome(&view, StepKind::Lock), Some(Outcome::Done(_))), "{view:#?}");

        // No BMC is configured, so the step fails without changing anything and the lock is released.
        let Some(Outcome::Failed(failure)) = step_outcome(&view, StepKind::Power) else {
            panic!("{view:#?}")
        };
        assert!(failure.message.contains("no BMC is configured"), "{failure}");
        assert!(view.left.is_empty(), "{:?}", view.left);

        let lease = env.backends.cluster.fetch_lease("kube-system").await.expect("readable");
        assert!(lease.is_none(), "{lease:?}");
        let view = run_power_cycle(&env, "worker-1").await;
        assert!(step_outcome(&view, StepKind::Lock).is_none(), "a worker needs none");
    });
}

#[test]
fn power_cycle_shares_lock_only_with_own_run_on_same_node() {
    block_on_paused(async {
        for (holder, node) in [("bob@there", "cp-1"), (HOLDER, "cp-2")] {
            let env = TestEnv::new("default");
            create_lock(&env, holder, node);
            let view = run_power_cycle(&env, "cp-1").await;
            let Some(Outcome::Failed(failure)) = step_outcome(&view, StepKind::Lock) else {
                panic!("{view:#?}")
            };
            assert!(failure.to_line().contains(holder), "{failure}");
            assert!(step_outcome(&view, StepKind::Power).is_none(), "{view:#?}");
        }

        let env = TestEnv::new("default");
        create_lock(&env, HOLDER, "cp-1");

        let view = run_power_cycle(&env, "cp-1").await;
        let Some(Outcome::Skipped(reason)) = step_outcome(&view, StepKind::Lock) else { panic!("{view:#?}") };
        let message = reason.message();
        assert!(message.contains("the lock for this node is already held"), "{message}");
        assert!(matches!(step_outcome(&view, StepKind::Power), Some(Outcome::Failed(_))));
        assert!(view.left.is_empty(), "it holds no lock: {:?}", view.left);
    });
}

#[tokio::test(start_paused = true)]
async fn warns_about_peers_that_neither_etcd_nor_a_heartbeat_vouches_for() {
    for has_etcd in [true, false] {
        let mut env = TestEnv::new("default");
        let resource = Some("leases".to_owned());
        let namespace = Some("kube-node-lease".to_owned());
        env.sim.faults().forbid(RequestFilter { resource, namespace, ..RequestFilter::default() });
        if !has_etcd {
            env.backends.etcd = None;
        }

        // Any attempt to use this BMC fails with a local error.
        let protocol = Protocol::Ipmi(IpmiOptions {
            program: env.dir.path().join("ipmitool"),
            interface: "lanplus".into(),
            legacy_boot: false,
        });
        let password = PasswordSource::File(env.dir.path().join("password"));
        let bmc = Bmc { host: "127.0.0.1".into(), port: None, user: "ops".into(), password, protocol };
        env.backends.settings.service.bmc.insert("cp-1".into(), bmc);

        let (_, warnings) = run_with_warnings(&env, "cp-1").await;
        let about_peers = warnings.iter().filter(|text| text.contains("cp-2, cp-3"));
        assert_eq!(about_peers.count(), usize::from(!has_etcd), "{warnings:?}");
    }
}
