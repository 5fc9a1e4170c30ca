//! The table of all checks and the phases in which each runs. Both planning and evaluation use it.

use super::scene::{GateInput, ReadingPurpose, Samples};
use super::{
    Judged, Judgement, apps, backups, budgets, cluster, etcd, host, locks, loss, network, nodes, pods,
};
use crate::domain::etcd::place::with_client;
use crate::domain::gate::{Gate, GateId, Verdict};
use crate::domain::host::NoLogin;
use crate::domain::report::FailureKind;

/// The point in a run at which checks are evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GatePhase {
    /// Before a node is changed, and again before it is rebooted.
    Before,
    /// Before a lost node is permanently removed.
    Loss,
    /// After the reboot, until the checks have passed twice.
    Return,
    /// The final check of the node.
    Settle,
    /// A check of the whole cluster, with no target node.
    Check,
    /// A check of the rest of the cluster, during a node run whose node stays cordoned.
    Between,
    /// A check of the whole cluster at the end of a roll, excluding the lock and PDBs.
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

/// A gate: its ID, a description that replaces the standard one in these phases, when it is read, and the rule.
type GateRow = (GateId, Option<&'static str>, &'static [GatePhase], fn(&GateInput) -> Judged);

macro_rules! gates {
    (@text) => { None };
    (@text $asks:literal) => { Some($asks) };
    ($($id:ident, $when:expr, $rule:path $(: $asks:literal)?;)*) => { &[$((GateId::$id, gates!(@text $($asks)?), $when, $rule)),*] };
}

const ALWAYS: &[GatePhase] = &[Before, Loss, Return, Settle, Check, Between, End];
const AFTER: &[GatePhase] = &[Return, Settle, Check, Between, End];

const ALL: &[GateRow] = gates! {
    Api, ALWAYS, cluster::api;
    ApiEndpoints, ALWAYS, cluster::endpoints;
    Leaders, ALWAYS, cluster::leaders;
    Permissions, &[Before, Loss], cluster::rights;
    Locks, &[Before, Loss, Check], locks::locks;
    Cordons, &[Check, End], locks::cordons;
    Node, &[Before, Return, Settle], nodes::target;
    NodeLost, &[Loss], loss::node;
    BootId, &[Return], host::boot;
    ControlPlanes, ALWAYS, nodes::control_planes;
    Provisioner, &[Loss], loss::provisioner;
    Workers, AFTER, nodes::workers;
    Steady, AFTER, nodes::steady;
    StaticPods, &[Before, Return, Settle, Check, Between, End], pods::static_pods;
    CriticalPods, AFTER, pods::critical;
    Applications, &[Check], apps::applications: "every application has enough Ready pods";
    Network, &[Return, Check, Between, End], network::network;
    Dns, &[Return, Check, Between, End], network::dns;
    Budgets, &[Check], budgets::budgets;
    HostIdentity, &[Before], host::identity;
    HostReady, &[Before], host::ready;
};

/// Checks that run only for a control-plane or etcd node, or for the whole cluster.
const MASTERS: &[GateRow] = gates! {
    EtcdMember, &[Return], etcd::member;
    EtcdQuorum, &[Before], etcd::quorum: "etcd keeps its quorum without this node";
    EtcdQuorum, &[Loss], loss::quorum: "etcd keeps its quorum when the member of this node is removed";
    EtcdQuorum, &[Check, Between, End], etcd::quorum;
    EtcdHealthy, ALWAYS, etcd::healthy;
    EtcdRead, &[Before, Loss, Return], etcd::read;
    EtcdHash, &[Return], etcd::hash;
    EtcdBackup, &[Before, Check, End], backups::backups;
};

fn rows(look: GatePhase, is_master: bool) -> impl Iterator<Item = &'static GateRow> {
    let with_etcd = is_master || matches!(look, Check | Between | End);
    let masters = MASTERS.iter().filter(move |_| with_etcd);
    ALL.iter().chain(masters).filter(move |(_, _, looks, _)| looks.contains(&look))
}

/// Returns the names of the checks that run in `phase`.
pub fn read_at(look: GatePhase, is_master: bool) -> Vec<GateId> {
    rows(look, is_master).map(|(name, ..)| name.clone()).collect()
}

fn gate((name, asks, _, rule): &GateRow, scene: &GateInput) -> Gate {
    let (name, asks) = (name.clone(), asks.unwrap_or(name.description()));
    let (verdict, evidence) = match rule(scene) {
        Ok(Judgement::Failed(offenders)) => return Gate::failed(name, asks, offenders, scene.at),
        Ok(Judgement::Passed(evidence)) => (Verdict::Passed, evidence),
        Ok(Judgement::NotApplicable(why)) => (Verdict::NotApplicable, why),
        Ok(Judgement::Accepted(reason, evidence)) => (Verdict::Accepted(reason), evidence),
        Err(report) => (Verdict::Unknown, report.line()),
    };
    Gate::new(name, asks, verdict, evidence, scene.at)
}

/// Evaluates the checks of other nodes and system pods before anything is changed, reporting problems as `pitstop
/// check` does.
pub fn out_of_order(scene: &GateInput) -> Vec<Gate> {
    let told = [GateId::Workers, GateId::Steady, GateId::CriticalPods];
    let mut gates: Vec<Gate> =
        ALL.iter().filter(|(name, ..)| told.contains(name)).map(|row| gate(row, scene)).collect();
    if let Some(lost) = scene.lost() {
        // Everything on the lost node went down with it.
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

/// Evaluates all checks that apply to the input's purpose.
pub fn judge(scene: &GateInput) -> Vec<Gate> {
    let mut gates: Vec<Gate> =
        rows(GatePhase::of(&scene.purpose), scene.is_master).map(|row| gate(row, scene)).collect();
    for hint in gates.iter_mut().flat_map(|gate| &mut gate.offenders).filter_map(|one| one.hint.as_mut()) {
        *hint = with_client(hint, scene.etcdctl.as_deref());
    }
    gates
}
