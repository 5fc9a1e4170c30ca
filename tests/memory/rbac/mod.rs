//! Runs every kind of run as a user who has only the shipped RBAC roles, or fewer rights.

mod oncall;

use crate::resolve::fixture::{Fixture, SCENARIO};
use pitstop::domain::base::failure::Failure;
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::health::upgrade::Upgrade;
use pitstop::domain::remedy::Remedy;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{RunChange, RunState};
use pitstop::domain::run::roll::{RollAction, RollOptions};
use pitstop::engine::{Caller, prepare};
use pitstop::sim::store::resources::LEASES;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// The requests that only an optional rule or role of `assets/rbac.yaml` allows.
const OPT_IN: [&str; 6] = [
    "get pods/portforward",
    "get services/proxy",
    "get pods/exec",
    "create pods",
    "get secrets",
    "get configmaps",
];
const SMALL: &str = "[size]\nworkers = 2\n[[workload]]\nkind = 'StatefulSet'\nnamespace = 'shop'\nname = 'db'\n\
    replicas = 2\nclaim = true\nport = 5432\nbudget = { max_unavailable = 1 }\n\
    [[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'policy'\nreplicas = 2\nport = 443\nwebhook = true\n";

/// What the runs under one set of roles were denied, and what they warned about.
#[derive(Default)]
struct Audit {
    /// The manifest, or `None` for the shipped one.
    roles: Option<String>,
    /// Whether the user is bound to `pitstop-oncall` instead of `pitstop-operator`.
    is_oncall: bool,
    denied: BTreeSet<String>,
    warnings: Vec<String>,
}

impl Audit {
    fn env(&self, scenario: &str) -> TestEnv {
        let env = TestEnv::with_user(scenario, Some(if self.is_oncall { "oncall" } else { "operator" }));
        if let Some(manifest) = &self.roles {
            env.sim.faults().use_roles(manifest).expect("a manifest");
        }
        env
    }

    fn collect(&mut self, env: &TestEnv) {
        let denied = env.sim.request_counts().into_iter().filter(|entry| entry.code == 403);
        let requests = denied.map(|entry| format!("{} {}", entry.verb, entry.resource));
        self.denied.extend(requests.filter(|request| !OPT_IN.contains(&request.as_str())));
    }

    /// Plans and executes a run. Without a BMC, a power action is planned but cannot succeed.
    async fn run(&mut self, env: &TestEnv, request: Request) {
        let policy = Policy::default();
        let kind = request.kind;
        let prepared = prepare(&env.backends, &policy, &request, &Caller::Plan).await.expect("a plan");
        let needs_bmc = kind.rules().cuts_power;
        assert_eq!(prepared.refusals.len(), usize::from(needs_bmc), "{kind}: {:?}", prepared.refusals);
        self.warnings.extend(prepared.warnings.iter().map(|warning| format!("plan: {warning}")));

        let mut run = User::new(&env.backends).begin_despite_refusals(&request).await;
        while let Some(event) = run.next_event().await {
            let current = run.view();
            match event.change {
                RunChange::StepStarted { step, .. } if current.steps[step].step.kind == StepKind::Join => {
                    env.sim.replace(request.nodes[0].as_str()).expect("a new machine");
                }
                RunChange::Noted { text, .. } => self.warnings.push(format!("run: {text}")),
                RunChange::State { state: RunState::Failed | RunState::Waiting, .. } => {
                    run.abandon();
                }
                _ => {}
            }
        }

        self.collect(env);
        let view = run.view.expect("a run");
        let states: Vec<_> = view.steps.iter().map(|step| &step.state).collect();
        assert!(needs_bmc || view.state == RunState::Done, "{kind}: {:?} {states:#?}", self.denied);
    }

    fn run_every_kind(&mut self) {
        for &kind in Kind::ALL {
            if !(self.is_oncall && kind == Kind::Replace) {
                block_on(self.run_kind(kind));
            }
        }

        for (namespace, name, remedy) in [
            ("billing", "invoice-api", Remedy::Surge),
            ("billing", "ledger", Remedy::Restart),
            ("billing", "ledger", Remedy::Relax),
            ("search", "ranker", Remedy::DeleteUnready),
        ] {
            if self.is_oncall && remedy == Remedy::Restart {
                continue;
            }
            block_on(async {
                let fixture = Fixture { env: self.env(SCENARIO) };
                fixture.cordon_node_of(namespace, name);
                let view = fixture.run_remedy(&format!("{namespace}/{name}"), remedy).await;
                self.collect(&fixture.env);
                assert_eq!(view.state, RunState::Done, "{remedy}: {:?}", self.denied);
            });
        }
    }

    async fn run_kind(&mut self, kind: Kind) {
        let on = |kind, nodes: &[&str]| {
            Request::new(kind, nodes.iter().map(|node| NodeName::from(*node)).collect())
        };
        let roll = |action, nodes: &[&str]| {
            let options = RollOptions { action, canary: false, ..RollOptions::default() };
            Request { roll: Some(Box::new(options)), outage: true, ..on(kind, nodes) }
        };

        let (scenario, requests) = match kind {
            Kind::Cordon | Kind::PowerCycle | Kind::PowerOff | Kind::Query => {
                ("minimal", vec![on(kind, &["worker-1"])])
            }
            Kind::Uncordon => ("minimal", vec![on(Kind::Cordon, &["worker-1"]), on(kind, &["worker-1"])]),
            Kind::Drain => (SMALL, vec![on(kind, &["worker-1"])]),
            Kind::Reboot => (SMALL, vec![on(kind, &["cp-2"])]),
            Kind::Roll => {
                let upgrade = Upgrade { to: "v1.35.1".parse().expect("a version"), reboots: false };
                let upgrade = roll(RollAction::Upgrade(upgrade), &["cp-1", "worker-1"]);
                ("minimal", vec![roll(RollAction::Reboot, &["worker-2"]), upgrade])
            }
            Kind::Replace => {
                ("[size]\nworkers = 1\n[[node]]\nname = 'cp-2'\nlost = '7m'\n", vec![on(kind, &["cp-2"])])
            }
            Kind::Snapshot | Kind::Defrag => (SMALL, vec![on(kind, &[])]),
            Kind::Unlock => ("minimal", vec![on(kind, &[])]),
            // Remedies are run separately. A migration only runs `check` and `compare`, whose requests the
            // tests of the viewer role cover.
            Kind::Resolve | Kind::Move => return,
        };

        let env = self.env(scenario);
        if kind == Kind::Unlock {
            let store = env.sim.store();
            let name = json!({"name": "pitstop", "namespace": "kube-system"});
            let spec =
                json!({"holderIdentity": "bob", "leaseDurationSeconds": 30, "renewTime": store.now_micro()});
            let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": name, "spec": spec});
            store.create(&LEASES, lease).expect("a lease");
        }

        for request in requests {
            self.run(&env, request).await;
        }
    }
}

/// Runs `future` in virtual time. Each cluster needs its own runtime, because a simulator starts at the real
/// time.
fn block_on(future: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    let limited = async { tokio::time::timeout(Duration::from_hours(3), future).await };
    runtime.expect("a runtime").block_on(Box::pin(limited)).expect("no run hangs");
}

#[test]
fn shipped_roles_cover_every_kind_of_run() {
    let mut audit = Audit::default();
    audit.run_every_kind();
    assert_eq!(audit.denied, BTreeSet::new());
    // Reading arbitrary ConfigMaps is optional, but these are not.
    block_on(async {
        let env = audit.env("minimal");
        for name in ["pitstop", "kubeadm-config", "kubelet-config"] {
            env.backends.cluster.fetch_config_map("kube-system", name).await.expect(name);
        }
    });
}

#[tokio::test(start_paused = true)]
async fn plan_names_each_missing_permission_once() {
    let env = TestEnv::with_user("default", Some("viewer"));
    let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    let prepared = prepare(&env.backends, &Policy::default(), &request, &Caller::Plan).await.expect("a plan");
    let text: String = prepared.refusals.iter().map(Failure::to_line).collect();
    for permission in ["patch nodes", "create pods/eviction", "create leases"] {
        assert_eq!(text.matches(permission).count(), 1, "{permission}: {text}");
    }
}

#[test]
fn role_without_an_optional_permission_gets_one_message_for_it() {
    let shipped = include_str!("../../../assets/rbac.yaml");
    let roles = shipped.replace(r#"["/metrics"]"#, r#"["/none"]"#).replace(r#", "kubelet-config"]"#, "]");
    let mut audit = Audit { roles: Some(roles), ..Audit::default() };
    audit.run_every_kind();
    for source in ["plan: ", "run: "] {
        for missing in
            ["no permission to get /metrics", "no permission to get ConfigMap kube-system/kubelet-config"]
        {
            let is_match = |line: &&String| line.starts_with(source) && line.contains(missing);
            assert_eq!(audit.warnings.iter().filter(is_match).count(), 1, "{source}{missing}");
        }
    }
}
