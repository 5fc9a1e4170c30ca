//! Which gates there are, and which of them are read when: the plan names them, and the judge reads them, by this table.

use super::scene::{GateInput, ReadingPurpose, Samples};
use super::{
    Judged, Judgement, apps, backups, budgets, cluster, etcd, host, locks, loss, network, nodes, pods,
};
use crate::domain::etcd::place::with_client;
use crate::domain::gate::{Gate, Verdict};
use crate::domain::host::NoLogin;
use crate::domain::report::FailureKind;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GatePhase {
    /// Before a node is touched, and before it is rebooted.
    Before,
    /// Before a node that is lost is removed for good.
    Loss,
    /// After the reboot, until they have passed twice.
    Return,
    /// The last look at the node.
    Settle,
    /// The whole cluster, no node in particular.
    Check,
    /// The rest of the cluster, in the turn of a node that stays cordoned.
    Between,
    /// The whole cluster at the end of a roll: its own lock and its budgets are no matter of this.
    End,
}

impl GatePhase {
    fn of(purpose: &ReadingPurpose) -> Self {
        match purpose {
            ReadingPurpose::Before { .. } => Self::Before,
            ReadingPurpose::Loss { .. } => Self::Loss,
            ReadingPurpose::Return { .. } => Self::Return,
            ReadingPurpose::Settle { .. } => Self::Settle,
            ReadingPurpose::Check => Self::Check,
            ReadingPurpose::Between { is_turn: true, .. } => Self::Between,
            ReadingPurpose::Between { is_turn: false, .. } => Self::End,
        }
    }
}

use GatePhase::{Before, Between, Check, End, Loss, Return, Settle};

/// A gate: its name, what it asks, when it is read, and the rule.
type GateRow = (&'static str, &'static str, &'static [GatePhase], fn(&GateInput) -> Judged);

macro_rules! gates {
    ($($name:literal, $when:expr, $rule:path: $asks:literal;)*) => { &[$(($name, $asks, $when, $rule)),*] };
}

const ALWAYS: &[GatePhase] = &[Before, Loss, Return, Settle, Check, Between, End];
const AFTER: &[GatePhase] = &[Return, Settle, Check, Between, End];

const ALL: &[GateRow] = gates! {
    "api", ALWAYS, cluster::api: "every API server is ready (/readyz)";
    "api-endpoints", ALWAYS, cluster::endpoints: "the Service kubernetes has one address per control-plane node";
    "leaders", ALWAYS, cluster::leaders: "controller manager and scheduler have leaders that renew their leases";
    "permissions", &[Before, Loss], cluster::rights: "the API server allows all that the run will do";
    "locks", &[Before, Loss, Check], locks::locks: "nobody else does maintenance on this cluster";
    "cordons", &[Check, End], locks::cordons: "no node is cordoned";
    "node", &[Before, Return, Settle], nodes::target: "the node is Ready, with a fresh heartbeat";
    "node-lost", &[Loss], loss::node: "the node is lost: not Ready, without a heartbeat, its host silent and without power";
    "boot-id", &[Return], host::boot: "the node has rebooted: its kubelet and its host report a new boot id";
    "control-planes", ALWAYS, nodes::control_planes: "every other control-plane node is Ready, with a fresh heartbeat";
    "provisioner", &[Loss], loss::provisioner: "the provisioner would change nothing else";
    "workers", AFTER, nodes::workers: "every worker is Ready, except those that were not before";
    "steady", AFTER, nodes::steady: "no node is unstable, and none is under pressure";
    "static-pods", &[Before, Return, Settle, Check, Between, End], pods::static_pods: "every static pod of the control planes is Ready, of its manifest, and does not restart";
    "critical-pods", AFTER, pods::critical: "every system-critical pod is Ready, except those that were not before";
    "applications", &[Check], apps::applications: "every application has enough Ready pods";
    "network", &[Return, Check, Between, End], network::network: "the pod network's agents run where they have to";
    "dns", &[Return, Check, Between, End], network::dns: "the cluster's name service has an address that is ready";
    "budgets", &[Check], budgets::budgets: "no disruption budget forbids every disruption, is broken, or shares its pods with another";
    "host-identity", &[Before], host::identity: "the host that answers over SSH is this node";
    "host-ready", &[Before], host::ready: "the host may be asked to reboot, and nothing on it prevents that";
};

/// Where the node has a control plane or etcd, or the whole cluster is looked at.
const MASTERS: &[GateRow] = gates! {
    "etcd-member", &[Return], etcd::member: "the node's etcd member is back, or the new one is there: healthy, caught up";
    "etcd-quorum", &[Before], etcd::quorum: "etcd keeps its quorum without this node";
    "etcd-quorum", &[Loss], loss::quorum: "etcd keeps its quorum when the member of this node is removed";
    "etcd-quorum", &[Check, Between, End], etcd::quorum: "etcd can lose a member";
    "etcd-healthy", ALWAYS, etcd::healthy: "etcd is healthy: no errors, one stable leader, nobody far behind";
    "etcd-read", &[Before, Loss, Return], etcd::read: "a read that needs a quorum works, through another member or the node's own member";
    "etcd-hash", &[Return], etcd::hash: "all etcd members hold the same keys";
    "etcd-backup", &[Before, Check, End], backups::backups: "a scheduled backup of etcd is fresh";
};

fn rows(look: GatePhase, is_master: bool) -> impl Iterator<Item = &'static GateRow> {
    let with_etcd = is_master || matches!(look, Check | Between | End);
    let masters = MASTERS.iter().filter(move |_| with_etcd);
    ALL.iter().chain(masters).filter(move |(_, _, looks, _)| looks.contains(&look))
}

/// The names of the gates that are read then.
pub fn read_at(look: GatePhase, is_master: bool) -> Vec<String> {
    rows(look, is_master).map(|(name, ..)| (*name).to_owned()).collect()
}

fn gate((name, asks, _, rule): &GateRow, scene: &GateInput) -> Gate {
    let (verdict, evidence) = match rule(scene) {
        Ok(Judgement::Failed(offenders)) => return Gate::failed(name, asks, offenders, scene.at),
        Ok(Judgement::Passed(evidence)) => (Verdict::Passed, evidence),
        Ok(Judgement::NotApplicable(why)) => (Verdict::NotApplicable, why),
        Ok(Judgement::Accepted(reason, evidence)) => (Verdict::Accepted(reason), evidence),
        Err(report) => (Verdict::Unknown, report.line()),
    };
    Gate::new(name, asks, verdict, evidence, scene.at)
}

/// What is out of order of other nodes and of the system's pods, before anything is touched: told as `pitstop check` tells it.
pub fn out_of_order(scene: &GateInput) -> Vec<Gate> {
    let told = ["workers", "steady", "critical-pods"];
    let mut gates: Vec<Gate> =
        ALL.iter().filter(|(name, ..)| told.contains(name)).map(|row| gate(row, scene)).collect();
    if let Some(lost) = scene.lost() {
        // all that was on it is gone with it
        for gate in &mut gates {
            gate.offenders.retain(|one| one.node.as_ref() != Some(&lost.name));
        }
    }
    gates
}

/// Returns whether `gate` is unknown because of missing credentials, permissions or configuration, which a retry cannot fix.
pub fn is_misconfigured(gate: &Gate, scene: &GateInput) -> bool {
    use FailureKind::{Denied, Forbidden, Identity, Unauthorized};
    let row = rows(GatePhase::of(&scene.purpose), scene.is_master).find(|(name, ..)| *name == gate.name);
    let Some(Err(report)) = row.map(|(.., rule)| rule(scene)) else { return false };
    let is_about_etcd = MASTERS.iter().any(|(name, ..)| *name == gate.name);
    let is_unseen = |samples: &Samples| samples.second.as_ref().is_ok_and(|view| view.unseen.is_some());
    matches!(report.kind, Denied | Forbidden | Identity | Unauthorized)
        || report.no_login == Some(NoLogin::NotAccepted)
        || is_about_etcd && scene.etcd.as_ref().is_none_or(is_unseen)
}

/// All gates of a scene's purpose.
pub fn judge(scene: &GateInput) -> Vec<Gate> {
    let mut gates: Vec<Gate> =
        rows(GatePhase::of(&scene.purpose), scene.is_master).map(|row| gate(row, scene)).collect();
    for hint in gates.iter_mut().flat_map(|gate| &mut gate.offenders).filter_map(|one| one.hint.as_mut()) {
        *hint = with_client(hint, scene.etcdctl.as_deref());
    }
    gates
}
