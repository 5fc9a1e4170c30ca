//! Platforms without a shell or a machine are recognized before a run acts, and DaemonSets count only where
//! they should run.

use super::{assert_refused, plan, request, roll, upgrade};
use futures::FutureExt as _;
use pitstop::backend::etcd::EtcdOptions;
use pitstop::backend::{Dialer, Etcd, Stream};
use pitstop::domain::base::selector;
use pitstop::domain::cluster::scheduling::Toleration;
use pitstop::domain::cluster::workload::daemon_set::DaemonPlacement;
use pitstop::domain::health::checklist::{ComponentSpec, ExpectedCount};
use pitstop::domain::{
    Gate, GateId, Kind, Outcome, Policy, Request, RollAction, RunChange, RunState, RunView, StepKind,
    StepState, Verdict,
};
use pitstop::engine::gate::{evaluate_checks, host_access};
use pitstop::engine::prepare;
use pitstop::engine::prepare::Readiness;
use pitstop::engine::{Backends, Caller, CommandSpec, GateInput, RebootMethod, checklist};
use pitstop::sim::store::resources::{DAEMON_SETS, NODES};
use pitstop_testkit::User;
use pitstop_testkit::console::{block_on_paused, run_console, with_console_sized};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

const TALOS: &str = "os = 'Talos (v1.12.6)'";
const BOTTLEROCKET: &str = "os = 'Bottlerocket OS 1.42.0 (aws-k8s-1.34)'";
const WINDOWS: &str = "labels = { 'kubernetes.io/os' = 'windows' }";
const AUTOPILOT: &str = "labels = { 'cloud.google.com/autopilot-managed-node' = 'true' }";
const EKS_AUTO: &str = "labels = { 'eks.amazonaws.com/compute-type' = 'auto' }";
const FARGATE: &str = "labels = { 'eks.amazonaws.com/compute-type' = 'fargate' }";
const VIRTUAL: &str = "labels = { type = 'virtual-kubelet' }";
const WORKERS: [&str; 3] = ["worker-1", "worker-2", "worker-3"];

/// Returns a scenario in which `worker-1` has these fields and a host that never responds.
fn scenario(fields: &str) -> String {
    format!("[size]\nworkers = 3\n[[node]]\nname = 'worker-1'\nhost = {{ hang = true }}\n{fields}\n")
}

/// Runs `request` to its end, without `prepare`. `on_step` receives each step that starts, also in a node
/// run.
async fn execute(env: &TestEnv, request: &Request, mut on_step: impl FnMut(StepKind, &str)) -> RunView {
    let mut run = User::new(&env.backends).begin_despite_refusals(request).await.run;
    run.commands = tokio::sync::mpsc::channel(1).0;

    let mut view = RunView::from_first_event(&run.events.recv().await.expect("the plan")).expect("a view");
    while let Some(event) = run.events.recv().await {
        view.apply(&event);
        let (current, change) = match &event.change {
            RunChange::Child { step, child } => {
                let node_run = view.roll.as_ref().and_then(|roll| roll.node_run(*step));
                (node_run.and_then(|node_run| node_run.child.as_deref()), &child.change)
            }
            change => (Some(&view), change),
        };
        if let (Some(current), RunChange::StepStarted { step, .. }) = (current, change) {
            let step = &current.steps[*step].step;
            on_step(step.kind, step.node.as_ref().map_or("", |node| node.as_str()));
        }
    }
    view
}

/// Runs `request`, and reboots each machine once the run waits for it to go down.
async fn execute_with_reboots(env: &TestEnv, request: &Request) -> RunView {
    let reboot = |kind: StepKind, node: &str| {
        if kind == StepKind::Down {
            env.sim.machine(node).expect("a machine").reboot();
        }
    };
    execute(env, request, reboot).await
}

fn sim_dialer(env: &TestEnv) -> Dialer {
    let sim = env.sim.clone();
    Dialer::new(move |address| {
        let sim = sim.clone();
        Box::pin(async move { Ok(Box::new(sim.dial(&address).await?) as Stream) })
    })
}

fn outcomes(view: &RunView) -> String {
    let ended = view.steps.iter().filter_map(|step| match &step.state {
        StepState::Ended(outcome, _) => Some(format!("{:?}: {outcome:?}\n", step.step.kind)),
        _ => None,
    });
    ended.collect()
}

fn assert_done(view: &RunView) {
    let has_warning =
        view.steps.iter().any(|step| matches!(step.state, StepState::Ended(Outcome::Warned(_), _)));
    assert!(view.state == RunState::Done && !has_warning, "{}", outcomes(view));
}

#[tokio::test(start_paused = true)]
async fn reboot_is_refused_with_the_alternative_and_a_drain_is_not() {
    for (fields, name, alternative) in [
        (TALOS, "Talos", "talosctl reboot"),
        (BOTTLEROCKET, "Bottlerocket", "apiclient reboot"),
        (WINDOWS, "Windows", "manually"),
        (AUTOPILOT, "GKE Autopilot", "replaced by their provider"),
        (EKS_AUTO, "EKS Auto Mode", "replaced by their provider"),
        (FARGATE, "Fargate", "drain worker-1"),
        (VIRTUAL, "virtual", "drain worker-1"),
    ] {
        for env in [TestEnv::new(&scenario(fields)), TestEnv::new(&scenario(fields)).via_pod()] {
            let reboot = request(Kind::Reboot, &["worker-1"]);
            assert_refused(&env.backends, &reboot, &format!("{name} nodes")).await;
            let refusals = plan(&env.backends, &reboot).await.refusals;
            assert!(matches!(&refusals[..], [one] if one.to_line().contains(alternative)), "{refusals:?}");
            for drain in [request(Kind::Drain, &["worker-1"]), roll(RollAction::DrainOnly, &["worker-1"])] {
                let prepared = plan(&env.backends, &drain).await;
                assert_eq!(prepared.readiness(), Readiness::Ready, "{name}: {:?}", prepared.refusals);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn run_and_check_agree_with_the_plan_on_talos() {
    let mut env = TestEnv::new(&scenario(TALOS)).via_pod();
    let view =
        execute(&env, &request(Kind::Reboot, &["worker-1"]), |kind, _| assert_eq!(kind, StepKind::Preflight))
            .await;
    assert!(outcomes(&view).contains("talosctl") && view.left.is_empty(), "{}", outcomes(&view));
    assert_refused(&env.backends, &roll(RollAction::Reboot, &WORKERS), "select them by name").await;
    assert_refused(&env.backends, &upgrade(&["worker-1"]), "cannot upgrade worker-1").await;

    let check = async |env: &TestEnv| {
        let input = GateInput::fetch_for_check(&env.backends, None).await;
        let rows = input.cluster.nodes.values().cloned().collect();
        host_access(&env.backends, &input, rows, &[], Duration::MAX).await.access
    };
    let gate = check(&env).await;
    assert!(gate.verdict == Verdict::Failed && gate.evidence.contains("Talos"), "{gate:?}");
    env.backends.settings.service.reboot_method = RebootMethod::Manual;
    assert!(check(&env).await.verdict.allows_progress());
    env.backends.settings.service.patch =
        Some(CommandSpec { argv: vec!["true".into()], timeout: Duration::from_mins(1) });
    assert_refused(&env.backends, &request(Kind::Reboot, &["worker-1"]), "cannot patch worker-1").await;
}

#[test]
fn dialog_names_the_platform() {
    with_console_sized(
        (80, 24),
        "[[node]]\nname = 'worker-1'\nos = 'Talos (v1.12.6)'\n",
        async |console, _| {
            console.wait_for("can lose 1").await;
            console.type_line(":reboot worker-1").await;
            assert!(console.wait_for("cannot reboot worker-1: Talos").await.contains("talosctl"));
            console.hang_up();
        },
    );
}

#[test]
fn snapshot_dialog_points_to_host_pods() {
    block_on_paused(async {
        let env = TestEnv::new("default");
        let etcd = Etcd::new(EtcdOptions::default(), sim_dialer(&env), None)
            .with_port_forward(env.backends.cluster.clone());
        let backends = Backends { hosts: None, etcd: Some(etcd), ..env.backends.clone() };
        let connect: pitstop::tui::ConnectBackends =
            std::sync::Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
        run_console(connect, env.dir.path(), async |console| {
            console.wait_for("3 reachable").await;
            console.type_line(":snapshot").await;
            assert!(console.wait_for("Take an etcd snapshot?").await.contains("--via"));
            console.hang_up();
        })
        .await;
    });
}

#[tokio::test(start_paused = true)]
async fn another_reboot_method_works_while_ssh_or_pods_are_configured() {
    for (fields, via_pod) in [(TALOS, false), (BOTTLEROCKET, true), (WINDOWS, false), (EKS_AUTO, true)] {
        let env = TestEnv::new(&scenario(fields));
        let mut env = if via_pod { env.via_pod() } else { env };
        env.backends.settings.service.reboot_method = RebootMethod::Manual;
        let reboot = request(Kind::Reboot, &["worker-1"]);
        let prepared = plan(&env.backends, &reboot).await;
        assert_eq!(prepared.readiness(), Readiness::Ready, "{fields}: {:?}", prepared.refusals);
        assert!(prepared.plan.steps.iter().all(|step| !step.command.contains("ssh ")), "{:?}", prepared.plan);
        assert_done(&execute_with_reboots(&env, &reboot).await);
        let audit = env.sim.store().audit_log();
        assert!(!audit.iter().any(|entry| entry.body["spec"]["hostPID"] == true), "{fields}: a host pod");
    }
}

#[tokio::test(start_paused = true)]
async fn roll_leaves_out_nodes_that_it_cannot_service() {
    for (fields, is_intended) in
        [(FARGATE, true), (VIRTUAL, true), (AUTOPILOT, true), (EKS_AUTO, true), (WINDOWS, false)]
    {
        let env = TestEnv::new(&scenario(fields));
        let prepared = plan(&env.backends, &roll(RollAction::Reboot, &WORKERS)).await;
        assert_eq!(prepared.readiness(), Readiness::Ready, "{fields}: {:?}", prepared.refusals);
        let excluded = prepared.plan.roll.expect("a roll").left_alone;
        assert!(matches!(&excluded[..], [one] if one.node.as_str() == "worker-1"), "{excluded:?}");
        assert_eq!(excluded[0].is_by_platform(), is_intended, "{fields}");
    }

    let env = TestEnv::new(&scenario(FARGATE));
    // The plan that the user confirms leaves those nodes out.
    env.excuse("success/not-serviced");
    assert_done(&execute(&env, &roll(RollAction::Reboot, &["worker-1", "worker-2"]), |_, _| {}).await);

    let reboots = WORKERS.map(|node| env.sim.machine(node).expect("a machine").reboots());
    assert_eq!(reboots, [0, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn drain_only_roll_drains_a_windows_node() {
    let env = TestEnv::new(&scenario(WINDOWS));
    assert_done(&execute(&env, &roll(RollAction::DrainOnly, &["worker-1"]), |_, _| {}).await);
}

#[tokio::test(start_paused = true)]
async fn fargate_pod_gets_a_new_node_and_its_old_one_may_disappear() {
    let workload = "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 1\n\
        node_selector = { 'eks.amazonaws.com/compute-type' = 'fargate' }\n";
    let env = TestEnv::new(&(scenario(FARGATE) + workload));
    let drain = request(Kind::Drain, &["worker-1"]);
    let prepared = plan(&env.backends, &drain).await;
    assert_eq!(prepared.readiness(), Readiness::Ready, "{:?}", prepared.stops);

    let store = env.sim.store();
    let delete_node = async {
        while !store
            .audit_log()
            .iter()
            .any(|entry| entry.path.ends_with("/eviction") && !entry.query.contains("dryRun"))
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        store.remove(&NODES, "", "worker-1");
    };
    let (view, ()) = tokio::join!(execute(&env, &drain, |_, _| {}), delete_node);
    assert_eq!(view.state, RunState::Done, "{}", outcomes(&view));
}

#[tokio::test(start_paused = true)]
async fn auto_repair_is_a_warning_only_if_it_precedes_the_timeout() {
    for (label, boot_minutes, expected) in [
        ("cloud.google.com/gke-nodepool", 10, Some("GKE auto-repair")),
        ("cloud.google.com/gke-nodepool", 4, None),
        ("kubernetes.azure.com/agentpool", 10, Some("AKS auto-repair")),
        ("eks.amazonaws.com/nodegroup", 10, None),
        ("eks.amazonaws.com/nodegroup", 40, Some("EKS node auto repair")),
    ] {
        let mut env = TestEnv::new(&format!("[[node]]\nname = 'worker-1'\nlabels = {{ '{label}' = 'a' }}\n"));
        env.backends.settings.timing.boot_timeout = Duration::from_mins(boot_minutes);
        let reboot = request(Kind::Reboot, &["worker-1"]);
        for caller in [Caller::Plan, Caller::Unattended] {
            let prepared =
                prepare(&env.backends, &Policy::default(), &reboot, &caller).await.expect("a plan");
            let warning = prepared.warnings.iter().find(|text| text.contains("repair"));
            assert_eq!(warning.is_some(), expected.is_some(), "{label}: {warning:?}");
            assert!(warning.zip(expected).is_none_or(|(text, start)| text.starts_with(start)));
            assert_eq!(prepared.readiness(), Readiness::Ready);
        }
        assert!(plan(&env.backends, &request(Kind::Drain, &["worker-1"])).await.warnings.is_empty());
    }
}

fn set_flannel(env: &TestEnv, field: &str, value: &Value) {
    let set = |daemon: &mut Value| daemon["spec"]["template"]["spec"][field] = value.clone();
    env.sim.store().modify(&DAEMON_SETS, "kube-flannel", "kube-flannel-ds", set).expect("the DaemonSet");
}

fn network(input: &GateInput) -> Gate {
    evaluate_checks(input).into_iter().find(|gate| gate.name == GateId::Network).expect("the check")
}

#[tokio::test(start_paused = true)]
async fn daemon_set_is_missing_only_where_it_should_run() {
    let term = json!({"matchExpressions": [{"key": "edge", "operator": "DoesNotExist"}]});
    let affinity = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}});
    for (fields, field, value) in [
        (WINDOWS, "nodeSelector", json!({"kubernetes.io/os": "linux"})),
        ("labels = { edge = 'true' }", "affinity", affinity),
        (
            "taints = ['edge=true:NoExecute']",
            "tolerations",
            json!([{"operator": "Exists", "effect": "NoSchedule"}]),
        ),
    ] {
        let mut env = TestEnv::new(&scenario(fields));
        set_flannel(&env, field, &value);
        tokio::time::sleep(Duration::from_mins(2)).await;
        let mut input = GateInput::fetch_for_check(&env.backends, None).await;
        assert_eq!(network(&input).verdict, Verdict::Passed, "{field}: {:?}", network(&input));

        env.backends.settings.components = vec![ComponentSpec {
            name: "cni".into(),
            namespace: "kube-flannel".into(),
            selector: selector::parse("app=kube-flannel-ds").expect("a selector"),
            expected: ExpectedCount::Nodes,
        }];
        let components = checklist::count(&env.backends).await.expect("components");
        assert_eq!(components.last().expect("cni").describe(), "cni 5/5", "{field}");

        // The same pods are too few for a DaemonSet without restrictions.
        for daemon in input.daemons.iter_mut().flatten() {
            daemon.placement = DaemonPlacement::default();
            daemon.placement.rules.tolerations.push(Toleration { exists: true, ..Toleration::default() });
        }
        assert!(
            network(&input).evidence.contains("has no pod on worker-1"),
            "{field}: {:?}",
            network(&input)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn node_returns_without_a_daemon_set_that_no_longer_selects_it() {
    let env = TestEnv::new("[[node]]\nname = 'worker-2'\nlabels = { edge = 'true' }\n");
    let narrow = |kind: StepKind, _: &str| {
        if kind == StepKind::Down {
            set_flannel(&env, "nodeSelector", &json!({"edge": "true"}));
        }
    };
    let view = execute(&env, &request(Kind::Reboot, &["worker-1"]), narrow).await;
    assert_eq!(view.state, RunState::Done, "{}", outcomes(&view));
}

/// Returns the code blocks of the Talos guide that are in `language`.
fn talos_blocks(language: &str) -> Vec<&'static str> {
    let page = include_str!("../../../docs/guides/talos.md");
    page.split(&format!("```{language}\n")).skip(1).filter_map(|rest| rest.split("```").next()).collect()
}

#[tokio::test(start_paused = true)]
async fn talos_guide_reboots_the_etcd_leader() {
    let node = |name: &str| {
        format!("[[node]]\nname = '{name}'\n{TALOS}\nwithout = ['etcd']\nhost = {{ hang = true }}\n")
    };
    let nodes = ["cp-1", "cp-2", "cp-3"].map(node).concat();
    let mut env = TestEnv::new(&format!("[etcd]\nleader = 'cp-1'\nsize_kib = 64\nused_kib = 32\n{nodes}"));
    let home = env.dir.path().to_owned();
    let dialer = sim_dialer(&env);
    let reboot = request(Kind::Reboot, &["cp-1"]);

    let talosctl = home.join("talosctl");
    let script = "#!/bin/sh\ncd \"$(dirname \"$0\")\"\necho \"$*\" >> calls\ncase \"$1 $4\" in\n\
        'read /system/secrets/etcd/ca.crt') cat ca.crt ;;\n\
        'read /system/secrets/etcd/admin.crt') cat client.crt ;;\n\
        'read /system/secrets/etcd/admin.key') cat client.key ;;\n\
        'reboot --wait=false' | 'etcd '*) ;;\n*) exit 1 ;;\nesac\n";
    std::fs::write(&talosctl, script).expect("a file");
    std::fs::set_permissions(&talosctl, std::fs::Permissions::from_mode(0o755)).expect("executable");
    let path = format!("{}:{}", home.display(), std::env::var("PATH").expect("a PATH"));
    for block in talos_blocks("sh") {
        let status = std::process::Command::new("sh")
            .args(["-ec", block])
            .env("HOME", &home)
            .env("PATH", &path)
            .status();
        assert!(status.expect("a shell").success(), "{block}");
    }

    let config = pitstop::config::parse(talos_blocks("toml")[0], &home.join(".config/pitstop/config.toml"));
    let config = config.expect("the configuration").cluster("prod-eu");
    let mut service = config.service_options();
    let RebootMethod::Command(argv) = &mut service.reboot_method else { panic!("no reboot command") };
    argv[0] = home.join(&argv[0]).display().to_string();
    // Virtual time races ahead while a real process runs.
    service.command_timeout = Duration::from_hours(1000);
    env.backends.settings.service = service;
    env.backends.hosts = None;
    env.backends.etcd = Some(Etcd::new(EtcdOptions::default(), dialer.clone(), None));
    assert_refused(&env.backends, &reboot, "talosctl read").await;

    env.backends.etcd = Some(Etcd::new(config.etcd.options().expect("etcd"), dialer, None));
    let view = execute_with_reboots(&env, &reboot).await;
    assert_done(&view);
    let text = outcomes(&view);
    assert!(text.contains("verified snapshot") && text.contains("is now the leader"), "{text}");
    let calls = std::fs::read_to_string(home.join("calls")).expect("calls");
    let reboots: Vec<&str> = calls.lines().filter(|call| call.starts_with("reboot")).collect();
    assert_eq!(reboots, ["reboot --nodes 127.10.0.11 --wait=false"]);
}
