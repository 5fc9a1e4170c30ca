//! Tests for rolling upgrades: complete runs, rejected upgrades, and the diagnosis and retry of each failure.

use super::*;
use pitstop::backend::clock::now;
use pitstop::domain::health::upgrade::{Upgrade, describe_previous_upgrade};
use pitstop::engine::simulations::past_upgrades;
use pitstop::sim::host::{HostFaults, UpgradeFault};
use pitstop::sim::scenario::Action;

fn upgrade_options(version: &str) -> RollOptions {
    let to = version.parse().expect("a version");
    RollOptions { action: RollAction::Upgrade(Upgrade { to, reboots: false }), ..no_canary_options() }
}

/// Returns the kubelet versions and the image tags of the API servers.
pub(super) fn component_versions(env: &TestEnv) -> (Vec<String>, Vec<String>) {
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let kubelets =
        env.nodes().iter().map(|node| text(&node["status"]["nodeInfo"]["kubeletVersion"])).collect();
    let pods = env.sim.store().list(&pitstop::sim::store::resources::PODS, Some("kube-system"));
    let servers = pods.iter().filter(|pod| pod["metadata"]["labels"]["component"] == "kube-apiserver");
    let tag = |image: String| image.rsplit(':').next().unwrap_or_default().to_owned();
    (kubelets, servers.map(|pod| tag(text(&pod["spec"]["containers"][0]["image"]))).collect())
}

/// Returns the total restart count of all DaemonSet pods, which a drain never evicts.
fn daemonset_restarts(env: &TestEnv) -> i64 {
    let pods = env.sim.store().list(&pitstop::sim::store::resources::PODS, None);
    let is_daemonset_pod = |pod: &&std::sync::Arc<serde_json::Value>| {
        pod["metadata"]["ownerReferences"][0]["kind"] == "DaemonSet"
    };
    let count = |pod: &std::sync::Arc<serde_json::Value>| {
        pod["status"]["containerStatuses"][0]["restartCount"].as_i64()
    };
    pods.iter().filter(is_daemonset_pod).map(|pod| count(pod).expect("a count")).sum()
}

impl WatchedRoll {
    /// Retries the failed step, then switches the run back to automatic mode once the step succeeds.
    async fn retry_and_continue(&mut self) {
        self.send(RunCommand::Retry).await;
        self.wait_until(|change| matches!(change, RunChange::State { state: RunState::Waiting, .. })).await;
        self.send(RunCommand::Automatic).await;
    }
}

async fn set_upgrade_fault(env: &TestEnv, node: &str, upgrade: Option<UpgradeFault>) {
    let faults = HostFaults { upgrade, ..HostFaults::default() };
    env.sim.act(Action::Host { node: node.to_owned(), faults }).await;
}

#[tokio::test(start_paused = true)]
async fn upgrades_cluster_to_next_minor_version() {
    let env = TestEnv::new("default");
    let nodes = ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2", "worker-3"];
    let (view, watch) = WatchedRoll::start(&env, &nodes, upgrade_options("v1.35.1"), flag_confirmation())
        .await
        .finish()
        .await;

    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert!(describe_run(&view).contains("cp-3: /etc/kubernetes"), "{}", describe_run(&view));
    assert_eq!(component_versions(&env), (vec!["v1.35.1".to_owned(); 6], vec!["v1.35.1".to_owned(); 3]));
    assert_eq!(env.backends.cluster.version().await.expect("a version"), "v1.35.1");
    assert!(watch.order.iter().take(3).all(|node| node.starts_with("cp-")), "{:?}", watch.order);
    assert!(nodes.iter().all(|node| watch.reboots(node) == 0));
    assert_eq!(daemonset_restarts(&env), 0, "needrestart restarted services");
    assert_eq!(watch.unrestored_nodes(), Vec::<&str>::new());

    // The upgrade history is available when the same user upgrades another cluster.
    let history = |to: &str| {
        let to = to.parse().expect("a version");
        describe_previous_upgrade(&past_upgrades(&env.backends.settings.state_dir), "production", to, now())
    };
    assert!(history("v1.35.1").starts_with("v1.35.1: completed on "), "{}", history("v1.35.1"));
    assert_eq!(history("v1.35.2"), "v1.35.2: no previous upgrade from this machine");
}

/// kubeadm 1.34 installs etcd 3.6, which reads its member list from a different store than 3.5 does.
#[tokio::test(start_paused = true)]
async fn checks_etcd_3_5_member_stores_before_upgrade() {
    let scenario =
        "[cluster]\nversion = \"v1.33.4\"\netcd = \"3.5.21\"\n[size]\ncontrol_planes = 3\nworkers = 1\n";
    let nodes = ["cp-1", "cp-2", "cp-3", "worker-1"];
    let env = TestEnv::new(scenario);
    let (view, _) = WatchedRoll::start(&env, &nodes, upgrade_options("v1.34.3"), flag_confirmation())
        .await
        .finish()
        .await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert_eq!(component_versions(&env), (vec!["v1.34.3".to_owned(); 4], vec!["v1.34.3".to_owned(); 3]));

    let env = TestEnv::new(&format!("{scenario}[etcd]\nzombies = [\"cp-0\"]\n"));
    let (view, watch) = WatchedRoll::start(&env, &nodes, upgrade_options("v1.34.3"), flag_confirmation())
        .await
        .finish()
        .await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));
    assert!(describe_run(&view).contains("cp-0"), "{}", describe_run(&view));
    // The mismatch is detected before anything is changed.
    let has_run = |kind| view.steps.iter().any(|step| step.step.kind == kind && step.attempts > 0);
    assert!(has_run(StepKind::Versions) && !has_run(StepKind::Lock) && !has_run(StepKind::Backup));
    assert_eq!(watch.order, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn upgrade_includes_pending_reboot() {
    let env = TestEnv::new("default");
    let RollOptions { action: RollAction::Upgrade(upgrade), .. } = upgrade_options("v1.34.5") else {
        unreachable!()
    };
    let options = RollOptions {
        action: RollAction::Upgrade(Upgrade { reboots: true, ..upgrade }),
        ..no_canary_options()
    };
    let (view, watch) =
        WatchedRoll::start(&env, &["cp-1", "worker-1"], options, flag_confirmation()).await.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert_eq!((watch.reboots("cp-1"), watch.reboots("worker-1")), (1, 1));
}

/// The roll must survive the API outage while the only control-plane node reboots.
#[tokio::test(start_paused = true)]
async fn upgrades_single_control_plane_node_if_outage_is_accepted() {
    let env = TestEnv::new("minimal");
    let RollOptions { action: RollAction::Upgrade(upgrade), .. } = upgrade_options("v1.35.1") else {
        unreachable!()
    };

    let options = RollOptions {
        action: RollAction::Upgrade(Upgrade { reboots: true, ..upgrade }),
        ..no_canary_options()
    };

    let nodes = ["cp-1", "worker-1", "worker-2"].map(NodeName::from);
    let request =
        Request { roll: Some(Box::new(options)), outage: true, ..Request::new(Kind::Roll, nodes.to_vec()) };
    let (view, watch) = WatchedRoll::start_request(&env, request, flag_confirmation()).await.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert_eq!(component_versions(&env), (vec!["v1.35.1".to_owned(); 3], vec!["v1.35.1".to_owned()]));
    assert_eq!(watch.order, ["cp-1", "worker-1", "worker-2"]);
    assert_eq!((watch.reboots("cp-1"), watch.reboots("worker-2")), (1, 1));
    assert_eq!(watch.unrestored_nodes(), Vec::<&str>::new());
}

#[tokio::test(start_paused = true)]
async fn containerd_1_is_only_a_warning_for_1_38() {
    for (runtime, expected) in [("containerd://1.7.28", 1), ("containerd://2.1.5", 0)] {
        let env = TestEnv::new(&format!(
            "cluster = {{ version = 'v1.37.2', etcd = '3.7.0', runtime = '{runtime}' }}\n\
             size = {{ control_planes = 3, workers = 0 }}"
        ));
        let (nodes, target) = (["cp-1".into()], "v1.38.1".parse().unwrap());
        let plan = Box::pin(pitstop::engine::plan_upgrade(&env.backends, &nodes, target)).await.unwrap();

        assert_eq!(plan.warnings.iter().filter(|text| text.contains("containerd")).count(), expected);
        if expected > 0 {
            let nodes = ["cp-1", "cp-2", "cp-3"];
            let roll = WatchedRoll::start(&env, &nodes, upgrade_options("v1.38.1"), flag_confirmation());
            let (view, _) = roll.await.finish().await;
            assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rejects_skipping_minor_version() {
    let env = TestEnv::new("default");
    let (view, watch) =
        WatchedRoll::start(&env, &["cp-1", "worker-1"], upgrade_options("v1.36.0"), flag_confirmation())
            .await
            .finish()
            .await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));
    assert!(describe_run(&view).contains("1.35, 1.36"), "{}", describe_run(&view));
    assert_eq!(watch.order, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn detects_download_failures_before_changing_nodes() {
    for (upgrade, expected) in [
        (UpgradeFault::ImagePull, "crictl pull"),
        (UpgradeFault::PackageLock, "another package manager"),
        (UpgradeFault::NoVersion, "that it provides this version"),
    ] {
        let env = TestEnv::new("default");
        set_upgrade_fault(&env, "cp-2", Some(upgrade)).await;

        let mut roll =
            WatchedRoll::start(&env, &["cp-1", "cp-2"], upgrade_options("v1.35.1"), flag_confirmation())
                .await;
        roll.wait_until(|change| matches!(change, RunChange::State { state: RunState::Failed, .. })).await;
        assert!(describe_run(roll.view()).contains(expected), "{upgrade:?}: {}", describe_run(roll.view()));
        assert!(describe_run(roll.view()).contains("cp-2"));
        assert_eq!(component_versions(&env).1, vec!["v1.34.2".to_owned(); 3]);

        set_upgrade_fault(&env, "cp-2", None).await;
        roll.retry_and_continue().await;
        let (view, _) = roll.finish().await;
        assert_eq!(view.state, RunState::Done, "{upgrade:?}: {}", describe_run(&view));
    }
}

#[tokio::test(start_paused = true)]
async fn waits_for_package_manager_lock() {
    let env = TestEnv::new("default");
    set_upgrade_fault(&env, "cp-2", Some(UpgradeFault::PackageLock)).await;
    let mut roll =
        WatchedRoll::start(&env, &["cp-1", "cp-2"], upgrade_options("v1.35.1"), flag_confirmation()).await;
    let is_waiting = |text: &str| text == "waiting for another package manager on cp-2";
    roll.wait_until(
        |change| matches!(change, RunChange::Progressed { progress, .. } if is_waiting(&progress.text)),
    )
    .await;
    set_upgrade_fault(&env, "cp-2", None).await;
    let (view, _) = roll.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
}

#[tokio::test(start_paused = true)]
async fn detects_worker_image_pull_failure_before_changing_nodes() {
    let env = TestEnv::new("default");
    set_upgrade_fault(&env, "worker-1", Some(UpgradeFault::ImagePull)).await;
    let nodes = ["cp-1", "cp-2", "cp-3", "worker-1"];
    let mut roll = WatchedRoll::start(&env, &nodes, upgrade_options("v1.35.1"), flag_confirmation()).await;
    roll.wait_until(|change| matches!(change, RunChange::State { state: RunState::Failed, .. })).await;
    assert!(describe_run(roll.view()).contains("kube-proxy"), "{}", describe_run(roll.view()));
    assert_eq!(component_versions(&env).1, vec!["v1.34.2".to_owned(); 3]);
}

#[tokio::test(start_paused = true)]
async fn kubeadm_failure_is_diagnosed_and_can_be_retried() {
    for (upgrade, expected) in [
        (UpgradeFault::PodHash, "rolled back to the old manifests"),
        (UpgradeFault::DiskFull, "free up space"),
    ] {
        let env = TestEnv::new("default");
        set_upgrade_fault(&env, "cp-2", Some(upgrade)).await;

        let mut roll =
            WatchedRoll::start(&env, &["cp-2", "cp-3"], upgrade_options("v1.35.1"), flag_confirmation())
                .await;
        roll.wait_until(|change| matches!(change, RunChange::State { state: RunState::Failed, .. })).await;
        assert!(describe_run(roll.view()).contains(expected), "{upgrade:?}: {}", describe_run(roll.view()));
        assert!(
            describe_run(roll.view()).contains("no other node was changed"),
            "{}",
            describe_run(roll.view())
        );

        // Retrying with the same version recovers the node.
        set_upgrade_fault(&env, "cp-2", None).await;
        roll.retry_and_continue().await;

        let (view, watch) = roll.finish().await;
        assert_eq!(view.state, RunState::Done, "{upgrade:?}: {}", describe_run(&view));
        assert_eq!(watch.order, ["cp-2", "cp-3"]);
        assert!(component_versions(&env).0.contains(&"v1.35.1".to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn workers_wait_until_all_api_servers_are_upgraded() {
    // An API server that is not part of the roll is reported before anything is changed.
    let env = TestEnv::new("default");
    let (view, watch) =
        WatchedRoll::start(&env, &["cp-2", "worker-1"], upgrade_options("v1.35.1"), flag_confirmation())
            .await
            .finish()
            .await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));
    assert!(describe_run(&view).contains("kube-apiserver on cp-1"), "{}", describe_run(&view));
    assert_eq!(watch.order, Vec::<String>::new());

    // A failed control-plane node blocks the workers even with `keep_going`.
    let env = TestEnv::new("default");
    set_upgrade_fault(&env, "cp-2", Some(UpgradeFault::PodHash)).await;
    let options = RollOptions { keep_going: true, ..upgrade_options("v1.35.1") };
    let nodes = ["cp-1", "cp-2", "cp-3", "worker-1"];
    let mut roll = WatchedRoll::start(&env, &nodes, options, flag_confirmation()).await;
    roll.wait_until(|change| matches!(change, RunChange::State { state: RunState::Failed, .. })).await;
    set_upgrade_fault(&env, "cp-2", None).await;
    assert!(!component_versions(&env).0[3..].contains(&"v1.35.1".to_owned()));
    roll.retry_and_continue().await;
    let (view, watch) = roll.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert_eq!(watch.order.last().map(String::as_str), Some("worker-1"));
}

/// Runs the roll to its end and also returns its warnings, one per line.
async fn finish_with_warnings(mut roll: WatchedRoll) -> (RunView, NodeWatcher, String) {
    let mut warnings = String::new();
    while let Some(event) = roll.next_event().await {
        match &event.change {
            RunChange::Noted { text, warn: true, .. } => warnings += &format!("{text}\n"),
            RunChange::State { state: RunState::Failed | RunState::Waiting, .. } => {
                roll.run.commands = tokio::sync::mpsc::channel(1).0;
            }
            _ => {}
        }
    }
    let (view, watch) = roll.finish().await;
    (view, watch, warnings)
}

#[tokio::test(start_paused = true)]
async fn skips_and_reports_workers_that_were_already_unavailable() {
    let scenario =
        "[[node]]\nname = \"worker-1\"\nlost = \"10d\"\n[[node]]\nname = \"worker-2\"\ncordoned = true\n";
    let env = TestEnv::new(scenario);
    let nodes = ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2", "worker-3"];
    let (view, watch, warnings) = finish_with_warnings(
        WatchedRoll::start(&env, &nodes, upgrade_options("v1.34.5"), flag_confirmation()).await,
    )
    .await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));

    for expected in
        ["worker-1 still runs v1.34.2: it was not Ready", "worker-2 still runs v1.34.2: it was cordoned"]
    {
        assert!(warnings.contains(expected), "{warnings}");
    }

    // Two nodes were unavailable from the start, followed by the four that are upgraded.
    assert_eq!(watch.order[..2], ["worker-1", "worker-2"]);
    assert_eq!(watch.order.len(), 6, "{:?}", watch.order);

    // A cordoned node is upgraded if it is the only one requested.
    let (view, _) = WatchedRoll::start(&env, &["worker-2"], upgrade_options("v1.34.5"), flag_confirmation())
        .await
        .finish()
        .await;
    assert_eq!(
        (view.state, &*component_versions(&env).0[4]),
        (RunState::Done, "v1.34.5"),
        "{}",
        describe_run(&view)
    );
}

const PINNED_WORKLOAD: &str = "[[node]]\nname = \"worker-2\"\nlabels = { disk = \"here\" }\n\
    [[workload]]\nkind = \"Deployment\"\nnamespace = \"shop\"\nname = \"ledger\"\nnode_selector = { disk = \"here\" }\n\
    budget = { min_available = 1 }\n";

#[tokio::test(start_paused = true)]
async fn reports_blocking_pdb_and_succeeds_after_its_removal() {
    let env = TestEnv::new(PINNED_WORKLOAD);
    let nodes = ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2", "worker-3"];
    let (view, _, warnings) = finish_with_warnings(
        WatchedRoll::start(&env, &nodes, upgrade_options("v1.34.5"), flag_confirmation()).await,
    )
    .await;
    assert_ne!(view.state, RunState::Done, "{}", describe_run(&view));
    assert_eq!(component_versions(&env).0.iter().filter(|version| *version == "v1.34.5").count(), 5);

    let expected = "worker-2 still runs v1.34.2: blocked by PDB shop/ledger (shop/ledger-";
    assert!(
        warnings.contains(expected) && warnings.contains("pitstop plan resolve shop/ledger"),
        "{warnings}"
    );
    env.sim.store().remove(&pitstop::sim::store::resources::POD_DISRUPTION_BUDGETS, "shop", "ledger");

    let (view, watch) = WatchedRoll::start(&env, &nodes, upgrade_options("v1.34.5"), flag_confirmation())
        .await
        .finish()
        .await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert_eq!(watch.order, ["worker-2"], "the others have it");
}

#[tokio::test(start_paused = true)]
async fn pulls_images_on_host_without_crictl() {
    let env = TestEnv::new("default");
    let faults = HostFaults { no_crictl: true, ..HostFaults::default() };
    env.sim.act(Action::Host { node: "worker-1".to_owned(), faults }).await;
    let nodes = ["cp-1", "cp-2", "cp-3", "worker-1"];
    let (view, _) = WatchedRoll::start(&env, &nodes, upgrade_options("v1.34.5"), flag_confirmation())
        .await
        .finish()
        .await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
}

/// A kubelet of a new minor version restarts its etcd member, which would cost the quorum here.
#[tokio::test(start_paused = true)]
async fn kubelet_restart_waits_for_another_control_plane_node() {
    for returns in [true, false] {
        let env = TestEnv::new("default");
        let mut roll =
            WatchedRoll::start(&env, &["cp-1"], upgrade_options("v1.35.1"), flag_confirmation()).await;
        let has_run_kubeadm = |view: &RunView| {
            let mut node_runs = view.roll.iter().flat_map(|roll| &roll.node_runs);
            node_runs.any(|it| it.child.as_ref().is_some_and(|child| child.has_completed(StepKind::Kubeadm)))
        };
        while roll.next_event().await.is_some() && !has_run_kubeadm(roll.view()) {}
        env.sim.act(Action::MachineOff { node: "cp-3".to_owned() }).await;

        let has_failed =
            |change: &RunChange| matches!(change, RunChange::State { state: RunState::Failed, .. });
        let waited = tokio::time::timeout(Duration::from_mins(2), roll.wait_until(has_failed)).await;
        assert!(waited.is_err(), "{}", describe_run(roll.view()));

        if returns {
            env.sim.act(Action::MachineOn { node: "cp-3".to_owned() }).await;
            roll.finish().await;
        } else {
            let limit = env.backends.settings.timing.ready_timeout;
            tokio::time::timeout(limit, roll.wait_until(has_failed)).await.expect("the wait has a limit");
        }
        assert_eq!(component_versions(&env).0[0], if returns { "v1.35.1" } else { "v1.34.2" });
    }
}
