//! Tests for rolling upgrades: complete runs, rejected upgrades, and the diagnosis and retry of each failure.

use super::*;
use pitstop::backend::clock::now;
use pitstop::domain::upgrade::Upgrade;
use pitstop::domain::upgrade::done_before;
use pitstop::engine::rehearsals::past_upgrades;
use pitstop::sim::host::{HostFaults, UpgradeFault};
use pitstop::sim::scenario::Action;

fn to(version: &str) -> RollOptions {
    let to = version.parse().expect("a version");
    RollOptions { action: RollAction::Upgrade(Upgrade { to, reboots: false }), ..options() }
}

/// Returns the kubelet versions and the image tags of the API servers.
pub(super) fn versions(stage: &Stage) -> (Vec<String>, Vec<String>) {
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let kubelets =
        stage.nodes().iter().map(|node| text(&node["status"]["nodeInfo"]["kubeletVersion"])).collect();
    let pods = stage.sim.store().list(&pitstop::sim::store::resources::PODS, Some("kube-system"));
    let servers = pods.iter().filter(|pod| pod["metadata"]["labels"]["component"] == "kube-apiserver");
    let tag = |image: String| image.rsplit(':').next().unwrap_or_default().to_owned();
    (kubelets, servers.map(|pod| tag(text(&pod["spec"]["containers"][0]["image"]))).collect())
}

/// Returns the total restart count of all DaemonSet pods, which a drain never evicts.
fn restarts(stage: &Stage) -> i64 {
    let pods = stage.sim.store().list(&pitstop::sim::store::resources::PODS, None);
    let is_agent = |pod: &&std::sync::Arc<serde_json::Value>| {
        pod["metadata"]["ownerReferences"][0]["kind"] == "DaemonSet"
    };
    let count = |pod: &std::sync::Arc<serde_json::Value>| {
        pod["status"]["containerStatuses"][0]["restartCount"].as_i64()
    };
    pods.iter().filter(is_agent).map(|pod| count(pod).expect("a count")).sum()
}

impl Rolling {
    /// Retries the failed step, then switches the run back to automatic mode once the step succeeds.
    async fn try_again(&mut self) {
        self.tell(RunCommand::Retry).await;
        self.until(|change| matches!(change, RunChange::State { state: RunState::Waiting, .. })).await;
        self.tell(RunCommand::Automatic).await;
    }
}

async fn fault(stage: &Stage, node: &str, upgrade: Option<UpgradeFault>) {
    let faults = HostFaults { upgrade, ..HostFaults::default() };
    stage.sim.act(Action::Host { node: node.to_owned(), faults }).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_goes_to_the_next_minor_node_by_node() {
    let stage = Stage::new("default");
    let all = ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2", "worker-3"];
    let (view, watch) = Rolling::start(&stage, &all, to("v1.35.1"), flag()).await.end().await;
    assert_eq!(view.state, RunState::Done, "{}", told(&view));
    assert!(told(&view).contains("cp-3: /etc/kubernetes"), "{}", told(&view));
    assert_eq!(versions(&stage), (vec!["v1.35.1".to_owned(); 6], vec!["v1.35.1".to_owned(); 3]));
    assert_eq!(stage.backends.cluster.version().await.expect("a version"), "v1.35.1");
    assert!(watch.order.iter().take(3).all(|node| node.starts_with("cp-")), "{:?}", watch.order);
    assert!(all.iter().all(|node| watch.reboots(node) == 0));
    assert_eq!(restarts(&stage), 0, "needrestart was at work");
    assert_eq!(watch.unsettled(), Vec::<&str>::new());
    // The upgrade history is available when the same user upgrades another cluster.
    let before = |to: &str| {
        let to = to.parse().expect("a version");
        done_before(&past_upgrades(&stage.backends.settings.state_dir), "production", to, now())
    };
    assert!(before("v1.35.1").starts_with("v1.35.1: done on "), "{}", before("v1.35.1"));
    assert_eq!(before("v1.35.2"), "v1.35.2: never done before from this machine");
}

/// kubeadm 1.34 installs etcd 3.6, which reads its member list from a different store than 3.5 does.
#[tokio::test(start_paused = true)]
async fn an_old_etcd_is_judged_by_what_its_databases_say() {
    let old =
        "[cluster]\nversion = \"v1.33.4\"\netcd = \"3.5.21\"\n[size]\ncontrol_planes = 3\nworkers = 1\n";
    let all = ["cp-1", "cp-2", "cp-3", "worker-1"];
    let stage = Stage::new(old);
    let (view, _) = Rolling::start(&stage, &all, to("v1.34.3"), flag()).await.end().await;
    assert_eq!(view.state, RunState::Done, "{}", told(&view));
    assert_eq!(versions(&stage), (vec!["v1.34.3".to_owned(); 4], vec!["v1.34.3".to_owned(); 3]));

    let stage = Stage::new(&format!("{old}[etcd]\nzombies = [\"cp-0\"]\n"));
    let (view, watch) = Rolling::start(&stage, &all, to("v1.34.3"), flag()).await.end().await;
    assert_eq!(view.state, RunState::Failed, "{}", told(&view));
    assert!(told(&view).contains("cp-0"), "{}", told(&view));
    // The mismatch is detected before anything is changed.
    let has_run = |kind| view.steps.iter().any(|step| step.step.kind == kind && step.attempts > 0);
    assert!(has_run(StepKind::Versions) && !has_run(StepKind::Lock) && !has_run(StepKind::Backup));
    assert_eq!(watch.order, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_pending_reboot_is_taken_along() {
    let stage = Stage::new("default");
    let RollOptions { action: RollAction::Upgrade(upgrade), .. } = to("v1.34.5") else { unreachable!() };
    let options =
        RollOptions { action: RollAction::Upgrade(Upgrade { reboots: true, ..upgrade }), ..options() };
    let (view, watch) = Rolling::start(&stage, &["cp-1", "worker-1"], options, flag()).await.end().await;
    assert_eq!(view.state, RunState::Done, "{}", told(&view));
    assert_eq!((watch.reboots("cp-1"), watch.reboots("worker-1")), (1, 1));
}

/// The roll must survive the API outage while the only control-plane node reboots.
#[tokio::test(start_paused = true)]
async fn the_only_control_plane_node_is_upgraded_and_rebooted_once_its_outage_is_accepted() {
    let stage = Stage::new("minimal");
    let RollOptions { action: RollAction::Upgrade(upgrade), .. } = to("v1.35.1") else { unreachable!() };
    let options =
        RollOptions { action: RollAction::Upgrade(Upgrade { reboots: true, ..upgrade }), ..options() };
    let nodes = ["cp-1", "worker-1", "worker-2"].map(NodeName::from);
    let request =
        Request { roll: Some(Box::new(options)), outage: true, ..Request::new(Kind::Roll, nodes.to_vec()) };
    let (view, watch) = Rolling::begin(&stage, request, flag()).await.end().await;
    assert_eq!(view.state, RunState::Done, "{}", told(&view));
    assert_eq!(versions(&stage), (vec!["v1.35.1".to_owned(); 3], vec!["v1.35.1".to_owned()]));
    assert_eq!(watch.order, ["cp-1", "worker-1", "worker-2"]);
    assert_eq!((watch.reboots("cp-1"), watch.reboots("worker-2")), (1, 1));
    assert_eq!(watch.unsettled(), Vec::<&str>::new());
}

#[tokio::test(start_paused = true)]
async fn a_minor_is_not_skipped_and_nothing_is_touched() {
    let stage = Stage::new("default");
    let (view, watch) =
        Rolling::start(&stage, &["cp-1", "worker-1"], to("v1.36.0"), flag()).await.end().await;
    assert_eq!(view.state, RunState::Failed, "{}", told(&view));
    assert!(told(&view).contains("1.35, 1.36"), "{}", told(&view));
    assert_eq!(watch.order, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn what_a_host_cannot_fetch_is_known_before_any_node_is_touched() {
    for (upgrade, page) in [
        (UpgradeFault::ImagePull, "crictl pull"),
        (UpgradeFault::PackageLock, "another package manager"),
        (UpgradeFault::NoVersion, "does not offer that version"),
    ] {
        let stage = Stage::new("default");
        fault(&stage, "cp-2", Some(upgrade)).await;
        let mut roll = Rolling::start(&stage, &["cp-1", "cp-2"], to("v1.35.1"), flag()).await;
        roll.until(|change| matches!(change, RunChange::State { state: RunState::Failed, .. })).await;
        assert!(told(roll.view()).contains(page), "{upgrade:?}: {}", told(roll.view()));
        assert!(told(roll.view()).contains("cp-2"));
        assert_eq!(versions(&stage).1, vec!["v1.34.2".to_owned(); 3]);
        fault(&stage, "cp-2", None).await;
        roll.try_again().await;
        let (view, _) = roll.end().await;
        assert_eq!(view.state, RunState::Done, "{upgrade:?}: {}", told(&view));
    }
}

#[tokio::test(start_paused = true)]
async fn another_package_manager_at_work_is_waited_for() {
    let stage = Stage::new("default");
    fault(&stage, "cp-2", Some(UpgradeFault::PackageLock)).await;
    let mut roll = Rolling::start(&stage, &["cp-1", "cp-2"], to("v1.35.1"), flag()).await;
    let waits = |text: &str| text == "waiting for another package manager on cp-2";
    roll.until(|change| matches!(change, RunChange::Progressed { progress, .. } if waits(&progress.text)))
        .await;
    fault(&stage, "cp-2", None).await;
    let (view, _) = roll.end().await;
    assert_eq!(view.state, RunState::Done, "{}", told(&view));
}

#[tokio::test(start_paused = true)]
async fn an_image_that_a_worker_lacks_is_known_before_any_node_is_touched() {
    let stage = Stage::new("default");
    fault(&stage, "worker-1", Some(UpgradeFault::ImagePull)).await;
    let all = ["cp-1", "cp-2", "cp-3", "worker-1"];
    let mut roll = Rolling::start(&stage, &all, to("v1.35.1"), flag()).await;
    roll.until(|change| matches!(change, RunChange::State { state: RunState::Failed, .. })).await;
    assert!(told(roll.view()).contains("kube-proxy"), "{}", told(roll.view()));
    assert_eq!(versions(&stage).1, vec!["v1.34.2".to_owned(); 3]);
}

#[tokio::test(start_paused = true)]
async fn a_node_on_which_kubeadm_fails_has_its_page_and_goes_on_after_it() {
    for (upgrade, page) in
        [(UpgradeFault::PodHash, "old manifests again"), (UpgradeFault::DiskFull, "free space")]
    {
        let stage = Stage::new("default");
        fault(&stage, "cp-2", Some(upgrade)).await;
        let mut roll = Rolling::start(&stage, &["cp-2", "cp-3"], to("v1.35.1"), flag()).await;
        roll.until(|change| matches!(change, RunChange::State { state: RunState::Failed, .. })).await;
        assert!(told(roll.view()).contains(page), "{upgrade:?}: {}", told(roll.view()));
        assert!(told(roll.view()).contains("no other node was touched"), "{}", told(roll.view()));
        // Retrying with the same version recovers the node.
        fault(&stage, "cp-2", None).await;
        roll.try_again().await;
        let (view, watch) = roll.end().await;
        assert_eq!(view.state, RunState::Done, "{upgrade:?}: {}", told(&view));
        assert_eq!(watch.order, ["cp-2", "cp-3"]);
        assert!(versions(&stage).0.contains(&"v1.35.1".to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn no_worker_begins_before_every_api_server_has_the_minor() {
    // An API server that is not part of the roll is reported before anything is changed.
    let stage = Stage::new("default");
    let (view, watch) =
        Rolling::start(&stage, &["cp-2", "worker-1"], to("v1.35.1"), flag()).await.end().await;
    assert_eq!(view.state, RunState::Failed, "{}", told(&view));
    assert!(told(&view).contains("kube-apiserver on cp-1"), "{}", told(&view));
    assert_eq!(watch.order, Vec::<String>::new());

    // A failed control-plane node blocks the workers even with `keep_going`.
    let stage = Stage::new("default");
    fault(&stage, "cp-2", Some(UpgradeFault::PodHash)).await;
    let options = RollOptions { keep_going: true, ..to("v1.35.1") };
    let all = ["cp-1", "cp-2", "cp-3", "worker-1"];
    let mut roll = Rolling::start(&stage, &all, options, flag()).await;
    roll.until(|change| matches!(change, RunChange::State { state: RunState::Failed, .. })).await;
    fault(&stage, "cp-2", None).await;
    assert!(!versions(&stage).0[3..].contains(&"v1.35.1".to_owned()));
    roll.try_again().await;
    let (view, watch) = roll.end().await;
    assert_eq!(view.state, RunState::Done, "{}", told(&view));
    assert_eq!(watch.order.last().map(String::as_str), Some("worker-1"));
}

/// Runs the roll to its end and also returns its warnings, one per line.
async fn warned(mut roll: Rolling) -> (RunView, Watch, String) {
    let mut warnings = String::new();
    while let Some(event) = roll.next().await {
        match &event.change {
            RunChange::Noted { text, warn: true, .. } => warnings += &format!("{text}\n"),
            RunChange::State { state: RunState::Failed | RunState::Waiting, .. } => {
                roll.run.commands = tokio::sync::mpsc::channel(1).0;
            }
            _ => {}
        }
    }
    let (view, watch) = roll.end().await;
    (view, watch, warnings)
}

#[tokio::test(start_paused = true)]
async fn workers_that_were_out_of_service_before_are_named_and_hold_nobody_up() {
    let away =
        "[[node]]\nname = \"worker-1\"\nlost = \"10d\"\n[[node]]\nname = \"worker-2\"\ncordoned = true\n";
    let stage = Stage::new(away);
    let all = ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2", "worker-3"];
    let (view, watch, warnings) = warned(Rolling::start(&stage, &all, to("v1.34.5"), flag()).await).await;
    assert_eq!(view.state, RunState::Done, "{}", told(&view));
    for words in
        ["worker-1 still has v1.34.2: it was not Ready", "worker-2 still has v1.34.2: it was cordoned"]
    {
        assert!(warnings.contains(words), "{warnings}");
    }
    // Two nodes were unavailable from the start, followed by the four that are upgraded.
    assert_eq!(watch.order[..2], ["worker-1", "worker-2"]);
    assert_eq!(watch.order.len(), 6, "{:?}", watch.order);
    // A cordoned node is upgraded if it is the only one requested.
    let (view, _) = Rolling::start(&stage, &["worker-2"], to("v1.34.5"), flag()).await.end().await;
    assert_eq!((view.state, &*versions(&stage).0[4]), (RunState::Done, "v1.34.5"), "{}", told(&view));
}

const PINNED: &str = "[[node]]\nname = \"worker-2\"\nlabels = { disk = \"here\" }\n\
    [[workload]]\nkind = \"Deployment\"\nnamespace = \"shop\"\nname = \"ledger\"\nnode_selector = { disk = \"here\" }\n\
    budget = { min_available = 1 }\n";

#[tokio::test(start_paused = true)]
async fn a_budget_that_holds_the_last_worker_is_named_and_without_it_the_same_command_ends_well() {
    let stage = Stage::new(PINNED);
    let all = ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2", "worker-3"];
    let (view, _, warnings) = warned(Rolling::start(&stage, &all, to("v1.34.5"), flag()).await).await;
    assert_ne!(view.state, RunState::Done, "{}", told(&view));
    assert_eq!(versions(&stage).0.iter().filter(|version| *version == "v1.34.5").count(), 5);
    let words = "worker-2 still has v1.34.2: budget shop/ledger does not let shop/ledger-";
    assert!(warnings.contains(words) && warnings.contains("pitstop plan resolve shop/ledger"), "{warnings}");
    stage.sim.store().remove(&pitstop::sim::store::resources::POD_DISRUPTION_BUDGETS, "shop", "ledger");
    let (view, watch) = Rolling::start(&stage, &all, to("v1.34.5"), flag()).await.end().await;
    assert_eq!(view.state, RunState::Done, "{}", told(&view));
    assert_eq!(watch.order, ["worker-2"], "the others have it");
}

#[tokio::test(start_paused = true)]
async fn a_host_without_crictl_gets_its_images_all_the_same() {
    let stage = Stage::new("default");
    let faults = HostFaults { no_crictl: true, ..HostFaults::default() };
    stage.sim.act(Action::Host { node: "worker-1".to_owned(), faults }).await;
    let all = ["cp-1", "cp-2", "cp-3", "worker-1"];
    let (view, _) = Rolling::start(&stage, &all, to("v1.34.5"), flag()).await.end().await;
    assert_eq!(view.state, RunState::Done, "{}", told(&view));
}
