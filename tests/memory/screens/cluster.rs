//! Console fixtures for a cluster with three control-plane nodes and five workers.

use super::{NOW, ago, send};
use pitstop::console::model::{Model, Setup};
use pitstop::console::update::msg::Msg;
use pitstop::domain::base::failure::{Failure, FailureKind};
use pitstop::domain::base::ids::{Generation, NodeName, PodKey};
use pitstop::domain::base::log::{Level, LogLine, Origin};
use pitstop::domain::base::shared::Shared;
use pitstop::domain::cluster::budget::{self, Amount, BudgetConstraint, BudgetRow};
use pitstop::domain::cluster::etcd::peers::Recovery;
use pitstop::domain::cluster::etcd::{EtcdView, MemberHealth, MemberRow, MemberStatus};
use pitstop::domain::cluster::feed::{Delta, Liveness, Observation, Source};
use pitstop::domain::cluster::node::{CordonNote, NodeRow, Readiness};
use pitstop::domain::cluster::pod::{PodRow, sample_of};
use pitstop::domain::cluster::scheduling::ResourceAmounts;
use pitstop::domain::cluster::usage::{NodeUsage, UsageReading};
use pitstop::domain::run::config::Policy;
use std::time::Duration;

/// The generation of the first connection.
pub const FIRST_GENERATION: Generation = Generation(1);
const DAY_SECS: i64 = 86_400;

/// Returns a healthy node. Names that start with `cp-` get the control-plane role.
pub fn node(name: &str) -> NodeRow {
    let control_plane = name.starts_with("cp-");
    NodeRow {
        uid: format!("uid-{name}"),
        roles: vec![if control_plane { "control-plane" } else { "worker" }.to_owned()],
        readiness: Readiness::Ready,
        ready_since: Some(ago(12 * DAY_SECS)),
        heartbeat: Some(ago(4)),
        version: "v1.34.2".to_owned(),
        kernel: "6.1.0-40-amd64".to_owned(),
        os_image: "Debian GNU/Linux 12".to_owned(),
        boot_id: format!("boot-{name}"),
        machine_id: format!("machine-{name}"),
        address: Some("10.1.4.11".to_owned()),
        created: Some(ago(212 * DAY_SECS)),
        booted: control_plane.then(|| ago(41 * DAY_SECS)),
        pod_capacity: Some(110),
        allocatable: Some(ResourceAmounts { cpu_milli: 8_000, memory: 32 << 30, others: None }),
        ..NodeRow::placeholder(name.into())
    }
}

fn nodes() -> Vec<NodeRow> {
    let cordoned = NodeRow {
        cordoned: true,
        cordon: Some(CordonNote {
            run: None,
            holder: "anna@bastion-2".to_owned(),
            since: Some(ago(3 * 3600 + 240)),
            reason: Some("disk replacement".to_owned()),
            prior_cordoned: None,
        }),
        ..node("worker-2")
    };

    let under_pressure = NodeRow { pressure: vec!["Memory".to_owned()], ..node("worker-3") };
    let not_ready =
        NodeRow { readiness: Readiness::NotReady, ready_since: Some(ago(840)), ..node("worker-4") };
    let unknown = NodeRow {
        readiness: Readiness::Unknown,
        heartbeat: Some(ago(97)),
        foreign_locks: vec!["kured is holding its reboot lock".into()],
        ..node("worker-5")
    };

    vec![
        node("cp-1"),
        node("cp-2"),
        node("cp-3"),
        node("worker-1"),
        cordoned,
        under_pressure,
        not_ready,
        unknown,
    ]
}

/// Returns a Ready pod of a ReplicaSet, labelled `app=APP`.
pub fn pod(namespace: &str, app: &str, number: usize, node_name: &str) -> PodRow {
    let name = format!("{app}-6d4cf56db6-{}", ["x7k2p", "9sqlm", "tw4zd", "c8v5n", "hj6rb"][number % 5]);
    let uid = format!("{name}-{number}-{node_name}").into();
    let row = sample_of(namespace, app, &name);
    PodRow {
        key: PodKey { uid, ..row.key },
        node: Some(node_name.into()),
        created: Some(ago(5 * 3600)),
        ..row
    }
}

fn pods() -> Vec<PodRow> {
    let spread = [
        ("payments", "api", vec!["cp-1", "worker-1", "worker-3"]),
        ("payments", "ledger", vec!["cp-1"]),
        ("web", "cart", vec!["worker-1", "worker-4", "worker-3"]),
        ("web", "front", vec!["worker-1", "worker-1", "worker-2", "worker-3", "cp-1"]),
        ("kube-system", "coredns", vec!["cp-2", "cp-3"]),
        ("monitoring", "prometheus", vec!["worker-3"]),
        ("batch", "report", vec!["worker-1", "worker-5", "cp-1"]),
    ];

    spread
        .iter()
        .flat_map(|(namespace, app, nodes)| {
            nodes.iter().enumerate().map(|(number, node_name)| {
                // The node controller marks pods as not ready when their node is not Ready.
                let ready = !matches!(*node_name, "worker-4" | "worker-5");
                PodRow { has_ready_condition: ready, ..pod(namespace, app, number, node_name) }
            })
        })
        .collect()
}

/// Returns a PDB that selects `app=NAME`. `counts` holds the healthy, desired and expected pods and the
/// allowed disruptions.
fn budget(namespace: &str, name: &str, demand: BudgetConstraint, counts: [i32; 4]) -> BudgetRow {
    let [healthy, desired, expected, allowed] = counts;
    BudgetRow { allowed, ..budget::sample_of(namespace, name, demand, [healthy, desired, expected]) }
}

fn budgets() -> Vec<BudgetRow> {
    let min = |count| BudgetConstraint::MinAvailable(Amount::Pods(count));
    let max_percent = |percent| BudgetConstraint::MaxUnavailable(Amount::Percent(percent));
    let stale =
        BudgetRow { generation: 3, observed: 2, ..budget("monitoring", "prometheus", min(1), [1, 1, 1, 0]) };
    vec![
        budget("payments", "api", min(2), [3, 2, 3, 1]),
        budget("payments", "ledger", min(1), [1, 1, 1, 0]),
        budget("web", "cart", min(2), [2, 2, 3, 0]),
        budget("web", "front", max_percent(25), [5, 3, 5, 2]),
        budget("kube-system", "coredns", min(1), [2, 1, 2, 1]),
        stale,
    ]
}

/// Returns a healthy etcd member on `node_name`. Member 1 is the leader.
pub fn member(id: u64, node_name: &str) -> MemberRow {
    MemberRow {
        id,
        name: node_name.to_owned(),
        node: Some(node_name.into()),
        learner: false,
        health: MemberHealth::Healthy,
        status: Some(MemberStatus {
            at: ago(2),
            latency: Duration::from_millis(3 + id),
            version: "3.6.5".to_owned(),
            leader: 1,
            term: 14,
            index: 918_220,
            applied: 918_220 - id,
            db_size: 78_400_000,
            db_in_use: 31_900_000,
            quota: None,
            revision: 700_212,
            errors: Vec::new(),
            downgrading: false,
        }),
        lag: Some(id - 1),
        peer_urls: Vec::new(),
    }
}

/// Returns an etcd cluster with three healthy members.
pub fn etcd() -> EtcdView {
    let healthy_since =
        |member| Recovery { member, since: ago(3 * 86_400), is_presumed: false, is_settled: true };
    EtcdView {
        at: ago(2),
        cluster_id: Some(0x9f3a),
        access: "ssh".to_owned(),
        members: vec![member(1, "cp-1"), member(2, "cp-2"), member(3, "cp-3")],
        recoveries: [1, 2, 3].map(healthy_since).into(),
        ..EtcdView::default()
    }
}

/// Returns the healthy etcd cluster after a leadership transfer to `leader`.
pub fn etcd_led_by(leader: u64) -> EtcdView {
    let mut view = etcd();
    for status in view.members.iter_mut().filter_map(|member| member.status.as_mut()) {
        status.leader = leader;
        status.term = 15;
    }
    view
}

fn log_line(secs: i64, level: Level, origin: Origin, node_name: &str, text: &str) -> LogLine {
    LogLine {
        at: ago(secs),
        level,
        origin,
        op: None,
        node: Some(NodeName::from(node_name)),
        text: text.to_owned(),
    }
}

/// Returns the model of a console that has just started.
pub fn connecting() -> Model {
    Model::new(Setup::default(), (120, 40), NOW)
}

/// Returns a fully loaded model in which all data sources are live.
pub fn connected() -> Model {
    let mut model = loaded();
    send(&mut model, Msg::Tick(NOW));
    let sample = |(index, row): (u64, &NodeRow)| NodeUsage {
        node: row.name.clone(),
        cpu_milli: 900 + index * 2_300 % 5_000,
        memory: (if row.pressure.is_empty() { 7 + index * 5 % 13 } else { 31 }) << 30,
    };
    let nodes: Vec<_> = (0..).zip(model.known.cluster.nodes.values()).map(sample).collect();
    send(&mut model, Msg::Usage(FIRST_GENERATION, UsageReading { at: NOW, nodes: Ok(nodes.into()) }));
    model
}

/// Returns a fully loaded model whose clock is still 15 minutes before `NOW`.
pub fn loaded() -> Model {
    let setup = Setup { policy: Policy::default(), ..Setup::default() };
    let mut model = Model::new(setup, (120, 40), ago(900));
    let live = |secs| Liveness::Live(ago(secs));
    let events = [
        log_line(
            851,
            Level::Warn,
            Origin::Event,
            "worker-4",
            "NodeNotReady: kubelet stopped posting node status",
        ),
        log_line(790, Level::Info, Origin::Event, "worker-3", "NodeHasInsufficientMemory"),
        log_line(
            761,
            Level::Error,
            Origin::Event,
            "worker-4",
            "FailedMount: payments/ledger-6d4cf56db6-x7k2p: volume pvc-31c0 is attached to another node",
        ),
    ];

    let mut msgs = vec![
        Msg::Connected(FIRST_GENERATION, "eu-west-prod-1".to_owned()),
        Msg::Observed(FIRST_GENERATION, Observation::Version("v1.34.2".to_owned())),
        Msg::Observed(FIRST_GENERATION, Observation::Nodes(Delta::Reset(nodes()))),
        Msg::Observed(
            FIRST_GENERATION,
            Observation::Pods(vec![Delta::Reset(pods().into_iter().map(Shared::from).collect())]),
        ),
        Msg::Observed(FIRST_GENERATION, Observation::Budgets(Delta::Reset(budgets()))),
        Msg::Source(FIRST_GENERATION, Source::Api, live(1)),
        Msg::Etcd(FIRST_GENERATION, etcd()),
        Msg::Source(FIRST_GENERATION, Source::Etcd, live(2)),
        Msg::Source(FIRST_GENERATION, Source::Ssh, live(9)),
    ];

    msgs.extend(events.map(|line| Msg::Observed(FIRST_GENERATION, Observation::Event(line))));
    for msg in msgs {
        send(&mut model, msg);
    }
    model
}

/// Returns a model in which the API server became unreachable 37 seconds ago, along with one etcd member. The
/// other data is stale.
pub fn unreachable() -> Model {
    let mut model = connected();
    let mut view = etcd_led_by(2);
    let timeout = Failure::new(FailureKind::Timeout, "no response within 2s");
    view.members[0].health = MemberHealth::Silent(timeout);
    view.members[0].lag = None;
    view.recoveries.remove(0);

    let failure =
        Failure::new(FailureKind::Unreachable, "the API server at https://10.1.4.11:6443 is unreachable")
            .with_cause("connection refused")
            .with_hint("pitstop keeps trying; is the node up?");
    let msgs = [
        Msg::Source(
            FIRST_GENERATION,
            Source::Api,
            Liveness::Failing { last: Some(ago(37)), report: failure },
        ),
        Msg::Etcd(FIRST_GENERATION, view),
        Msg::Source(FIRST_GENERATION, Source::Etcd, Liveness::Live(ago(19))),
        Msg::Source(FIRST_GENERATION, Source::Ssh, Liveness::absent("no SSH user is configured")),
        Msg::LogDropped(37),
    ];

    for msg in msgs {
        send(&mut model, msg);
    }
    model
}

/// Returns a model that never connected because its token was rejected. Its context has a long name.
pub fn unauthorized() -> Model {
    let setup = Setup {
        policy: Policy { read_only: true, protected: vec!["*prod*".to_owned()], context: String::new() },
        demo: Some("demo: default, speed 10".to_owned()),
        ..Setup::default()
    };
    let mut model = Model::new(setup, (120, 40), NOW);

    let context = "gke_acme-platform-production_europe-west1-b_customers-blue".to_owned();
    let failure = Failure::new(FailureKind::Unauthorized, "the API server did not accept the token")
        .with_hint("log in to your cluster again, then press ctrl-r");
    let msgs = [
        Msg::Connected(FIRST_GENERATION, context),
        Msg::Source(FIRST_GENERATION, Source::Api, Liveness::Failing { last: None, report: failure }),
        Msg::Source(FIRST_GENERATION, Source::Etcd, Liveness::absent("nodes are not loaded yet")),
        Msg::Source(FIRST_GENERATION, Source::Ssh, Liveness::absent("no SSH user is configured")),
    ];

    for msg in msgs {
        send(&mut model, msg);
    }
    model
}
