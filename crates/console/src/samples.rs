//! Sample rows and models for the console's tests.

use crate::model::{Model, Setup};
use crate::update::msg::Msg;
use crate::update::update;
use pitstop_domain::cluster::budget;
use pitstop_domain::cluster::pod::sample_of;
use pitstop_domain::{
    Amount, BudgetConstraint, BudgetRow, Delta, EtcdView, Generation, Level, LogLine, MemberHealth,
    MemberRow, MemberStatus, NodeName, NodeRow, Observation, Origin, PodRow, Readiness, Shared, Stamp,
};
use std::time::Duration;

/// The current time in all samples: 2025-11-20 09:00:00 UTC.
pub const NOW: Stamp = Stamp(1_763_629_200_000);

/// Returns a Ready, schedulable node. Names starting with `cp-` get the control-plane role.
pub fn node(name: &str) -> NodeRow {
    let is_control_plane = name.starts_with("cp-");
    NodeRow {
        uid: format!("uid-{name}"),
        roles: vec![if is_control_plane { "control-plane" } else { "worker" }.to_owned()],
        readiness: Readiness::Ready,
        ready_since: Some(Stamp(NOW.0 - 86_400_000)),
        heartbeat: Some(NOW),
        version: "v1.34.2".to_owned(),
        kernel: "6.1.0-26-amd64".to_owned(),
        os_image: "Debian GNU/Linux 12".to_owned(),
        boot_id: format!("boot-{name}"),
        machine_id: format!("machine-{name}"),
        address: Some("10.0.0.1".to_owned()),
        created: Some(Stamp(NOW.0 - 30 * 86_400_000)),
        booted: Some(Stamp(NOW.0 - 9 * 86_400_000)),
        pod_capacity: Some(110),
        ..NodeRow::placeholder(name.into())
    }
}

/// Returns a Ready pod owned by a `ReplicaSet` and labeled `app=APP`.
pub fn pod(namespace: &str, app: &str, number: usize, node_name: &str) -> PodRow {
    let created = Some(Stamp(NOW.0 - 3_600_000));
    PodRow { node: Some(node_name.into()), created, ..sample_of(namespace, app, &format!("{app}-{number}")) }
}

/// Returns a PDB that selects `app=NAME`.
pub fn budget(namespace: &str, name: &str, min: i32, healthy: i32) -> BudgetRow {
    budget::sample_of(
        namespace,
        name,
        BudgetConstraint::MinAvailable(Amount::Pods(min)),
        [healthy, min, healthy],
    )
}

/// Returns a healthy etcd member. The member with ID 1 is the leader.
pub fn member(id: u64, node_name: &str) -> MemberRow {
    MemberRow {
        id,
        name: node_name.to_owned(),
        node: Some(node_name.into()),
        learner: false,
        health: MemberHealth::Healthy,
        status: Some(MemberStatus {
            at: NOW,
            latency: Duration::from_millis(2),
            version: "3.6.5".to_owned(),
            leader: 1,
            term: 4,
            index: 1_000,
            applied: 1_000,
            db_size: 21_390_000,
            db_in_use: 9_000_000,
            quota: None,
            revision: 900,
            errors: Vec::new(),
            downgrading: false,
        }),
        lag: Some(0),
        peer_urls: Vec::new(),
    }
}

/// Returns a healthy etcd cluster with members on `cp-1`, `cp-2` and `cp-3`.
pub fn etcd() -> EtcdView {
    EtcdView {
        at: NOW,
        cluster_id: Some(7),
        access: "direct".to_owned(),
        members: vec![member(1, "cp-1"), member(2, "cp-2"), member(3, "cp-3")],
        ..EtcdView::default()
    }
}

/// Returns a system log line. Any `level` other than `error` or `warn` means info.
pub fn log_line(level: &str, node_name: &str, text: &str) -> LogLine {
    let level = match level {
        "error" => Level::Error,
        "warn" => Level::Warn,
        _ => Level::Info,
    };
    LogLine {
        at: NOW,
        level,
        origin: Origin::System,
        op: None,
        node: Some(NodeName::from(node_name)),
        text: text.to_owned(),
    }
}

/// Returns a connected model with three control-plane nodes, two workers (one cordoned, one NotReady), two
/// PDBs and four pods.
pub fn model() -> Model {
    let mut model = Model::new(Setup::default(), (120, 40), NOW);
    let cordoned = NodeRow { cordoned: true, ..node("worker-1") };
    let not_ready = NodeRow { readiness: Readiness::NotReady, ..node("worker-2") };
    let nodes = vec![node("cp-1"), node("cp-2"), node("cp-3"), cordoned, not_ready];
    let pods = vec![
        pod("team-a", "api", 1, "worker-1"),
        pod("team-b", "web", 1, "worker-1"),
        pod("team-b", "web", 2, "worker-2"),
        pod("team-b", "web", 3, "cp-1"),
    ];

    let budgets = vec![budget("team-b", "web", 2, 3), budget("team-a", "api", 1, 1)];
    let generation = Generation(1);
    for msg in [
        Msg::Connected(generation, "lab".to_owned()),
        Msg::Observed(generation, Observation::Nodes(Delta::Reset(nodes))),
        Msg::Observed(
            generation,
            Observation::Pods(vec![Delta::Reset(pods.into_iter().map(Shared::from).collect())]),
        ),
        Msg::Observed(generation, Observation::Budgets(Delta::Reset(budgets))),
        Msg::Observed(generation, Observation::Version("v1.34.2".to_owned())),
        Msg::Etcd(generation, etcd()),
    ] {
        update(&mut model, msg);
    }
    model
}

/// Returns a reboot of `node` that was interrupted during the drain.
pub fn unfinished_run(node: &str) -> crate::update::msg::UnfinishedRun {
    crate::update::msg::UnfinishedRun {
        run: format!("reboot-{node}").into(),
        brief: format!("{node} is cordoned"),
        description: "stopped at drain, in lab, by ann@desk".into(),
        left: vec![format!("{node} is cordoned by this run: pitstop uncordon {node}")],
        now: Vec::new(),
        at: NOW,
        context: "lab".into(),
        holder: "ann@desk".into(),
        request: pitstop_domain::run::guard::Request::new(
            pitstop_domain::run::kinds::Kind::Reboot,
            vec![node.into()],
        ),
        reboot_requested: false,
        undo: vec![format!("uncordon {node}, if this run cordoned it (kubectl uncordon {node})")],
        handed_over: false,
        obstacle: None,
        changed_settings: Vec::new(),
        reviews: None,
    }
}
