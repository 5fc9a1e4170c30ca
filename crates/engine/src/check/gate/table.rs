//! The table of all checks and the phases in which each runs. Both planning and evaluation use it.

use super::etcd::backups;
use super::hosts::{host, loss, next_boot};
use super::input::{CheckPurpose, GateInput, Samples};
use super::{
    RuleOutcome, RuleResult, apps, budgets, claims, cluster, etcd, locks, network, node_state, nodes, pods,
};
use GatePhase::{Before, Between, Check, End, Loss, Return, Settle};
use pitstop_domain::cluster::etcd::discovery::expand_etcdctl;
use pitstop_domain::{FailureKind, Gate, GateId, LoginFailure, Verdict};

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
    fn from_purpose(purpose: &CheckPurpose) -> Self {
        match purpose {
            CheckPurpose::Before { .. } => Self::Before,
            CheckPurpose::Loss { .. } => Self::Loss,
            CheckPurpose::Return { .. } => Self::Return,
            CheckPurpose::Settle { .. } => Self::Settle,
            CheckPurpose::Check => Self::Check,
            CheckPurpose::Between { is_node_run: true, .. } => Self::Between,
            CheckPurpose::Between { is_node_run: false, .. } => Self::End,
        }
    }
}

/// A gate: its ID, a description that replaces the standard one in these phases, when it is read, and the
/// rule.
type GateRow = (GateId, Option<&'static str>, &'static [GatePhase], fn(&GateInput) -> RuleResult);

macro_rules! gates {
    (@text) => { None };
    (@text $text:literal) => { Some($text) };
    ($($id:ident, $when:expr, $rule:path $(: $text:literal)?;)*) => { &[$((GateId::$id, gates!(@text $($text)?), $when, $rule)),*] };
}

const ALWAYS: &[GatePhase] = &[Before, Loss, Return, Settle, Check, Between, End];
const AFTER: &[GatePhase] = &[Return, Settle, Check, Between, End];

const COMMON_GATES: &[GateRow] = gates! {
    Api, ALWAYS, cluster::check_api_servers;
    ApiEndpoints, ALWAYS, cluster::check_endpoints;
    Leaders, ALWAYS, cluster::check_leaders;
    Permissions, &[Before, Loss], cluster::check_permissions;
    Locks, &[Before, Loss, Check], locks::check_locks;
    Cordons, &[Check, End], locks::check_cordons;
    Node, &[Before, Return, Settle], nodes::check_target;
    NodeLost, &[Loss], loss::check_node_lost;
    BootId, &[Return], host::check_rebooted;
    ControlPlanes, ALWAYS, nodes::check_control_planes;
    Provisioner, &[Loss], loss::check_provisioner;
    Workers, AFTER, nodes::check_workers;
    Steady, AFTER, nodes::check_stability;
    NodeConditions, &[Check], node_state::check_conditions;
    NodeRestored, &[Return, Settle], node_state::check_restored;
    StaticPods, &[Before, Return, Settle, Check, Between, End], pods::check_static_pods;
    CriticalPods, AFTER, pods::check_critical_pods;
    Applications, &[Check], apps::check_applications: "every application has enough Ready pods";
    Network, &[Return, Check, Between, End], network::check_network;
    Dns, &[Return, Settle, Check, Between, End], network::check_dns;
    Budgets, &[Check], budgets::check_budgets;
    Claims, &[Check], claims::check_claims;
    HostIdentity, &[Before], host::check_identity;
    HostReady, &[Before], host::check_can_reboot;
    NextBoot, &[Before], next_boot::check;
};

/// Checks that run only for a control-plane or etcd node, or for the whole cluster.
const ETCD_GATES: &[GateRow] = gates! {
    EtcdMember, &[Return], etcd::check_member_returned;
    EtcdQuorum, &[Before], etcd::check_quorum: "etcd keeps quorum without this node";
    EtcdQuorum, &[Loss], loss::check_quorum_after_removal: "etcd keeps quorum after this node's member is removed";
    EtcdQuorum, &[Check, Between, End], etcd::check_quorum;
    EtcdHealthy, ALWAYS, etcd::check_health;
    EtcdRead, &[Before, Loss, Return], etcd::check_quorum_read;
    EtcdHash, &[Return], etcd::check_hashes;
    EtcdBackup, &[Before, Check, End], backups::check_backups;
};

fn rows_for_phase(phase: GatePhase, is_control_plane: bool) -> impl Iterator<Item = &'static GateRow> {
    let with_etcd = is_control_plane || matches!(phase, Check | Between | End);
    let etcd_rows = ETCD_GATES.iter().filter(move |_| with_etcd);
    COMMON_GATES.iter().chain(etcd_rows).filter(move |(_, _, phases, _)| phases.contains(&phase))
}

/// Returns the names of the checks that run in `phase`.
pub fn gate_names(phase: GatePhase, is_control_plane: bool) -> Vec<GateId> {
    rows_for_phase(phase, is_control_plane).map(|(name, ..)| name.clone()).collect()
}

fn evaluate_gate((name, description, _, rule): &GateRow, input: &GateInput) -> Gate {
    let (name, description) = (name.clone(), description.unwrap_or(name.description()));
    let (verdict, evidence) = match rule(input) {
        Ok(RuleOutcome::Failed(offenders)) => return Gate::failed(name, description, offenders, input.at),
        Ok(RuleOutcome::Passed(evidence)) => (Verdict::Passed, evidence),
        Ok(RuleOutcome::NotApplicable(why)) => (Verdict::NotApplicable, why),
        Ok(RuleOutcome::Accepted(reason, evidence)) => (Verdict::Accepted(reason), evidence),
        Err(failure) => (Verdict::Unknown, failure.to_line()),
    };
    Gate::new(name, description, verdict, evidence, input.at)
}

pub(super) fn evaluate_named(input: &GateInput, names: &[GateId]) -> Vec<Gate> {
    let rows = COMMON_GATES.iter().filter(|(name, ..)| names.contains(name));
    rows.map(|row| evaluate_gate(row, input)).collect()
}

/// Evaluates the checks of other nodes and system pods before anything is changed, reporting problems as
/// `pitstop check` does.
pub fn preexisting_problems(input: &GateInput) -> Vec<Gate> {
    let names = [GateId::Workers, GateId::Steady, GateId::NodeConditions, GateId::CriticalPods];
    let mut gates = evaluate_named(input, &names);
    if let Some(lost) = input.lost_node() {
        // Everything on the lost node went down with it.
        for gate in &mut gates {
            gate.offenders.retain(|offender| offender.node.as_ref() != Some(&lost.name));
        }
    }
    gates
}

/// Returns whether `gate` is unknown because of missing credentials, permissions or configuration, which a
/// retry cannot fix.
pub fn is_misconfigured(gate: &Gate, input: &GateInput) -> bool {
    use FailureKind::{Denied, Forbidden, Identity, Unauthorized};
    let row = rows_for_phase(GatePhase::from_purpose(&input.purpose), input.is_control_plane)
        .find(|(name, ..)| *name == gate.name);
    let Some(Err(failure)) = row.map(|(.., rule)| rule(input)) else { return false };
    let is_about_etcd = ETCD_GATES.iter().any(|(name, ..)| *name == gate.name);
    let is_unseen = |samples: &Samples| samples.second.as_ref().is_ok_and(|view| view.unseen.is_some());
    matches!(failure.kind, Denied | Forbidden | Identity | Unauthorized)
        || failure.no_login == Some(LoginFailure::NotAccepted)
        || is_about_etcd && input.etcd.as_ref().is_none_or(is_unseen)
}

/// Evaluates all checks that apply to the input's purpose.
pub fn evaluate_checks(input: &GateInput) -> Vec<Gate> {
    let rows = rows_for_phase(GatePhase::from_purpose(&input.purpose), input.is_control_plane);
    let mut gates: Vec<Gate> = rows.map(|row| evaluate_gate(row, input)).collect();
    if matches!(input.purpose, CheckPurpose::Return { .. }) {
        super::elsewhere::leave_to_final_check(&mut gates, input);
    }
    for gate in &mut gates {
        if gate.name == GateId::NextBoot {
            gate.warnings = super::NextBoots::of_target(input).warnings();
        } else if gate.name == GateId::Api {
            gate.warnings.extend(input.endpoint_warning());
        }
    }

    let offenders = gates.iter_mut().flat_map(|gate| &mut gate.offenders);
    for hint in offenders.filter_map(|offender| offender.hint.as_mut()) {
        *hint = expand_etcdctl(hint, input.etcdctl.as_deref());
    }
    gates
}
