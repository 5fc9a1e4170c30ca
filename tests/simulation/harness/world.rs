//! The cluster of a case, the machines of its users, and the faults that affect all of them.

use crate::case::{Cluster, Distribution, Meanwhile, Mess, User};
use parking_lot::Mutex;
use pitstop::backend::store;
use pitstop::sim::machine::Disruption;
use pitstop::sim::store::resources::{DEPLOYMENTS, NAMESPACES, NODES, POD_DISRUPTION_BUDGETS, SERVICES};
use pitstop::sim::{self, Action, Credentials, Pace, Scenario};
use pitstop_testkit::facts::expect_journaled;
use pitstop_testkit::history::{Fact, History};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

static CREDENTIALS: LazyLock<Credentials> = LazyLock::new(|| Credentials::generate().expect("credentials"));

pub struct World {
    pub spec: Cluster,
    pub sim: Arc<sim::Cluster>,
    pub history: History,
    /// Cancelled when every fault heals.
    pub healed: CancellationToken,
    /// The faults, front ends and steps that have occurred.
    pub reached: Mutex<BTreeSet<String>>,
    pub is_command_rebooting: AtomicBool,
    pub has_job: AtomicBool,
    pub next_program_fails: AtomicBool,
    /// What the user has changed between two attempts.
    pub meanwhile: Mutex<Option<Meanwhile>>,
    state_dirs: Mutex<BTreeMap<User, PathBuf>>,
    pub snapshot_dir: Mutex<PathBuf>,
    pub is_twin: AtomicBool,
    pub dir: tempfile::TempDir,
}

fn scenario(spec: &Cluster, has_blocker: bool) -> Scenario {
    let Cluster { control_planes, workers, slow_boot_seconds, shutdown_seconds, .. } = spec;
    let mut text = format!(
        "[size]\ncontrol_planes = {control_planes}\nworkers = {workers}\n[timings]\nboot = '{}s'\n\
         [etcd]\nsize_kib = 64\nused_kib = 32\n",
        10 + slow_boot_seconds
    );
    text += match spec.distribution {
        Distribution::K3s => "[cluster]\nversion = 'v1.34.2+k3s1'\n",
        Distribution::Managed => "[cluster]\nversion = 'v1.34.2-eks-1a2b3c4'\n",
        Distribution::Kubeadm | Distribution::Microk8s => "",
    };

    if *workers > 0 {
        text += "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 2\n";
        if spec.autoscaler.as_ref().is_none_or(|it| it.behavior != crate::autoscaler::Behavior::OnlyWorker) {
            text += "budget = { max_unavailable = 1 }\n";
        }
    }
    if spec.mess == Some(Mess::EmptyDir) {
        text += "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'cache'\nreplicas = 2\nempty_dir = true\n";
    }
    if spec.mess == Some(Mess::SlowApplication) {
        text += "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'index'\nreplicas = 3\nstart = '100s'\n";
    }

    if spec.mess == Some(Mess::SingleReplicas) {
        for name in ["till", "mail"] {
            text += &format!(
                "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = '{name}'\nstart = '12s'\n"
            );
        }
    }

    if spec.is_busy {
        text += &crate::beside::workloads(*workers);
    }

    if spec.surges {
        text += &crate::surges::workloads();
    }

    if spec.bad_update.is_some() {
        text += &crate::spreading::workloads();
    }

    if let Some(autoscaler) = &spec.autoscaler {
        text += &autoscaler.scenario(*workers);
    }

    if spec.owner.is_some() {
        text += crate::owner::SCENARIO;
    }

    if has_blocker || spec.mess == Some(Mess::TightBudget) {
        text += "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'ledger'\nreplicas = 2\n\
                 budget = { min_available = 2 }\n";
    }

    let forwarding = if spec.isolates_pods { "drops" } else { "works" };
    for (prefix, count) in [("cp", control_planes), ("worker", workers)] {
        for number in 1..=*count {
            text += &format!(
                "[[node]]\nname = '{prefix}-{number}'\n\
                 host = {{ stop_job = {shutdown_seconds}, reboot_required = true, forwarding = '{forwarding}' }}\n"
            );
            if let Some(autoscaler) = spec.autoscaler.as_ref().filter(|_| prefix == "worker") {
                text += autoscaler.node_keys(&format!("worker-{number}"));
            }
            if spec.distribution != Distribution::Kubeadm {
                text += "without = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler']\n";
            }
            if spec.distribution == Distribution::Microk8s {
                text += "labels = { 'microk8s.io/cluster' = 'true' }\n";
            }
        }
    }
    Scenario::parse(&text).expect("a scenario")
}

/// Creates a directory in memory if possible, because journals are synced after most lines.
pub fn scratch_dir() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory")
}

impl World {
    /// Starts the cluster. With `has_blocker`, it has an application whose PDB allows no disruption.
    pub async fn start(spec: &Cluster, has_blocker: bool) -> Arc<Self> {
        let sim =
            Arc::new(sim::Cluster::start(scenario(spec, has_blocker), Pace::default()).expect("a cluster"));
        sim.adopt_credentials(CREDENTIALS.clone());

        if spec.load_balancer && spec.workers > 0 {
            let service = json!({
                "apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "shop"},
                "spec": {"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 80}]},
            });
            sim.store().create(&SERVICES, service).expect("a Service");
        }

        if spec.distribution == Distribution::Managed {
            sim.act(Action::DeleteNode { node: "cp-1".to_owned() }).await;
            // Let its pods be collected.
            tokio::time::sleep(Duration::from_mins(2)).await;
        }

        crate::local_data::create(&sim, spec).await;
        let dir = scratch_dir();
        let world = Arc::new(Self {
            spec: spec.clone(),
            history: History::record(&sim),
            sim,
            healed: CancellationToken::new(),
            reached: Mutex::default(),
            is_command_rebooting: AtomicBool::default(),
            has_job: AtomicBool::default(),
            next_program_fails: AtomicBool::default(),
            meanwhile: Mutex::default(),
            state_dirs: Mutex::default(),
            snapshot_dir: dir.path().join("snapshots").into(),
            is_twin: AtomicBool::default(),
            dir,
        });

        for machine in world.sim.machines() {
            let world = Arc::downgrade(&world);
            let node = machine.name().to_owned();
            machine.on_disruption(move |kind| {
                let Some(world) = world.upgrade() else { return };
                // The roll's own command has requested this, and is judged as such.
                if kind == Disruption::Reboot && world.is_command_rebooting.load(Ordering::Relaxed) {
                    return world.history.add(Fact::RebootQueued { node: node.clone() });
                }

                match kind {
                    Disruption::Reboot => {
                        expect_journaled(&world.history, world.dir.path(), format!("reboot {node}"));
                    }
                    Disruption::Defragment => expect_journaled(
                        &world.history,
                        world.dir.path(),
                        format!("defragment etcd on {node}"),
                    ),
                    Disruption::Patch | Disruption::Kubeadm | Disruption::KubeletRestart => {}
                }

                world.expect_snapshot(&node);
                world.history.add(Fact::Disruption { node: node.clone(), kind });
            });
        }

        world.history.add(Fact::StabilityWindow(Duration::from_secs(30)));
        world.history.add(Fact::HasEtcd(spec.distribution == Distribution::Kubeadm));
        if spec.left_volume == Some(crate::local_data::LeftVolume::OnCordonedNode)
            && let Some(node) = crate::local_data::volume_node(spec)
        {
            world.set_cordon(node, true).await;
        }
        if let Some(mess) = spec.mess {
            world.make_mess(mess).await;
        }
        world
    }

    /// Makes the first user keep the files of this cluster with those of `other`.
    pub fn become_twin_of(&self, other: &Self) {
        self.is_twin.store(true, Ordering::Relaxed);
        self.state_dirs.lock().insert(User::First, other.state_dir(User::First));
        // Until the runs of `other` are over, any snapshot there would count as their backup.
        if other.healed.is_cancelled() {
            *self.snapshot_dir.lock() = other.snapshot_dir.lock().clone();
        }
    }

    fn expect_snapshot(&self, node: &str) {
        // A Job may keep its snapshot on a host instead.
        if self.spec.distribution != Distribution::Kubeadm
            || self.sim.ensemble().member_id(node).is_none()
            || self.has_job.load(Ordering::Relaxed)
        {
            return;
        }
        let entries = store::list(&self.dir.path().join("snapshots")).unwrap_or_default();
        if !entries.iter().any(|entry| matches!(entry, store::SnapshotEntry::Snapshot(_))) {
            self.history.add(Fact::NoSnapshot { node: node.to_owned() });
        }
    }

    pub fn note(&self, text: String) {
        self.history.add(Fact::Note(text));
    }

    pub fn state_dir(&self, user: User) -> PathBuf {
        self.state_dirs
            .lock()
            .entry(user)
            .or_insert_with(|| self.dir.path().join(format!("{user:?}")))
            .clone()
    }

    /// Gives the user a copy of the state directory as it is now. The tasks of a killed process keep the
    /// original.
    pub fn freeze_state_dir(&self, user: User) {
        let old = self.state_dir(user);
        let new = old.with_added_extension("next");
        copy_dir(&old, &new);
        self.state_dirs.lock().insert(user, new);
    }

    /// Waits until a fault of this length is over.
    pub async fn lasts(&self, seconds: u64) {
        self.healed.run_until_cancelled(tokio::time::sleep(Duration::from_secs(seconds))).await;
    }

    /// Cordons or uncordons a node as kubectl does, so that the API server records its field manager.
    pub async fn set_cordon(&self, node: &str, cordons: bool) {
        let Some(object) = self.sim.store().get(&NODES, "", node) else { return };
        if !self.sim.ensemble().has_quorum() || (object["spec"]["unschedulable"] == true) == cordons {
            return;
        }

        self.history.add(Fact::Edited { node: node.to_owned(), cordons });
        let request = http::Request::patch(format!("/api/v1/nodes/{node}?fieldManager=kubectl"))
            .header("content-type", "application/strategic-merge-patch+json")
            .body(axum::body::Body::from(
                json!({"spec": {"unschedulable": cordons.then_some(true)}}).to_string(),
            ));
        let response = self.sim.router().oneshot(request.expect("a request")).await.expect("a response");
        if cordons && !response.status().is_success() {
            self.history.add(Fact::Edited { node: node.to_owned(), cordons: false });
        }
    }

    pub async fn recordon(&self, node: &str) {
        self.set_cordon(node, false).await;
        self.scale_up();
        tokio::time::sleep(Duration::from_secs(2)).await;
        self.set_cordon(node, true).await;
    }

    /// Makes pods arrive on the schedulable workers.
    pub fn scale_up(&self) {
        if self.spec.workers > 0 {
            self.scale("web", 5);
        }
    }

    pub fn scale(&self, name: &str, replicas: u32) {
        self.edit_setting(&DEPLOYMENTS, name, |spec| spec["replicas"] = json!(replicas));
    }

    fn edit_setting(&self, resource: &'static sim::Resource, name: &str, edit: impl FnOnce(&mut Value)) {
        if self.sim.store().modify(resource, "shop", name, |object| edit(&mut object["spec"])).is_ok() {
            let kind = if *resource == DEPLOYMENTS { "Deployment" } else { "PDB" };
            self.history.add(Fact::SettingEdited { name: format!("{kind} {name}") });
        }
    }

    /// Sets values that no remedy would, so that the edit differs from pitstop's.
    pub fn edit_settings(&self) {
        self.edit_setting(&DEPLOYMENTS, "ledger", |spec| spec["replicas"] = json!(4));
        self.edit_setting(&POD_DISRUPTION_BUDGETS, "ledger", |spec| {
            *spec = json!({"selector": spec["selector"], "minAvailable": "40%"});
        });
    }

    pub async fn pause(&self, seconds: u64) {
        let set = |is_paused: bool| {
            let annotate = |namespace: &mut Value| {
                namespace["metadata"]["annotations"]["pitstop.dev/paused"] = json!(is_paused.to_string());
            };
            self.sim.store().modify(&NAMESPACES, "", "kube-system", annotate).expect("a namespace");
            self.history.add(Fact::Paused(is_paused));
        };
        set(true);
        self.lasts(seconds).await;
        set(false);
    }

    pub fn exclude_workers(&self, spared: &str) {
        let workers = self.sim.machines().iter().filter(|it| !it.is_control_plane() && it.name() != spared);
        for node in workers.map(sim::Machine::name) {
            let label = |node: &mut Value| node["metadata"]["labels"]["pitstop.dev/exclude"] = json!("true");
            self.sim.store().modify(&NODES, "", node, label).expect("a node");
            self.history.add(Fact::Excluded { node: node.to_owned() });
        }
    }

    /// Cuts the power of a node of this role other than `spared`, if there is one.
    pub async fn fail_node(&self, is_control_plane: bool, spared: &str, seconds: u64) {
        let is_control_plane = is_control_plane && self.spec.distribution != Distribution::Managed;
        let mut machines = self.sim.machines().iter();
        let machine = machines
            .rfind(|it| it.is_control_plane() == is_control_plane && it.name() != spared && it.is_on());
        if let Some(machine) = machine {
            self.cut_power(machine.name(), seconds).await;
        }
    }

    pub async fn cut_power(&self, node: &str, seconds: u64) {
        let Some(machine) = self.sim.machine(node).filter(|machine| machine.is_on()) else { return };
        machine.power_off();
        self.lasts(seconds).await;
        machine.power_on();
    }

    /// Stops an etcd member other than that of `spared`, if there is one.
    pub async fn fail_member(&self, spared: &str, seconds: u64, times: u32) {
        let etcd = self.sim.ensemble();
        let Some(node) = etcd.nodes().into_iter().rfind(|node| node != spared) else { return };
        for _ in 0..times {
            etcd.update_faults(&node, |faults| faults.stopped = true);
            self.lasts(seconds).await;
            etcd.update_faults(&node, |faults| faults.stopped = false);
            self.lasts(4).await;
        }
    }

    async fn make_mess(&self, mess: Mess) {
        let last = self.sim.machines().iter().rfind(|it| it.is_on()).expect("a machine");
        match mess {
            Mess::CrashingScheduler => {
                self.sim
                    .act(Action::Crash {
                        namespace: "kube-system".into(),
                        name: "kube-scheduler-cp-1".into(),
                    })
                    .await;
            }
            Mess::DeadWorker => last.power_off(),
            Mess::OldCordon => self.set_cordon(last.name(), true).await,
            Mess::EmptyDir
            | Mess::SlowApplication
            | Mess::SingleReplicas
            | Mess::BrokenSafeguard
            | Mess::TightBudget => {}
        }

        self.reached.lock().insert(format!("mess {mess:?}"));
        tokio::time::sleep(Duration::from_mins(if mess == Mess::DeadWorker { 7 } else { 1 })).await;
    }
}

pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory");
    for entry in std::fs::read_dir(from).into_iter().flatten().flatten() {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("a copy");
        }
    }
}
