//! Decides whether a run can start, without changing anything.
//!
//! [`prepare`] serves `plan`, `--dry-run`, the console's confirmation dialog and the start of a run. It has
//! two stages:
//!
//! 1. [`admission`]: maintenance windows, RBAC permissions, the lock, the confirmation policy and the local
//!    setup.
//! 2. [`checks`]: the read-only steps at the start of the plan, and the drain forecast. A run executes the
//!    same functions as its first steps, where their results are journaled and transient failures are
//!    retried.

mod admission;
pub(crate) mod checks;
mod detached;
mod first_node;
mod first_reads;
mod limits;
mod lost_memory;
mod rows;
mod stopped_pods;
mod summary;
mod way;

pub use admission::lock_holder;
pub use detached::find_later_obstacles;
pub use first_node::find_first_stop;
pub use first_reads::send_first_reads;
pub use rows::Occasion;
pub use way::{WayToStart, find_way, needs_outage};

use super::estimate::RollEstimate;
use super::roll_forecast::estimate_plan;
use crate::check::forecast::DrainForecast;
use crate::setup::plan_input::PlanInput;
use crate::setup::settings::Backends;
use crate::step::service::upgrade::UpgradePlan;
use futures::FutureExt;
use pitstop_domain::cluster::node::unknown::unknown_node;
use pitstop_domain::forecast::importance::Importance;
use pitstop_domain::health::owners::OwnerSurvey;
use pitstop_domain::run::guard::required_level;
use pitstop_domain::run::summary::RunSummary;
use pitstop_domain::{
    ClusterState, ConfirmLevel, DrainVerdict, Failure, Gate, GateId, GuardInput, NodeScope, Plan, Policy,
    Request, RunId,
};
use serde::Serialize;

/// Who is preparing the run. This decides how much is evaluated, and whether an operator can decide on
/// warnings.
#[derive(Debug, Clone)]
pub enum Caller {
    /// `plan` or `--dry-run`: evaluates everything as if the run were started with `--yes`.
    Plan,
    /// A run that will not prompt: evaluates admission only, because the run's first steps follow
    /// immediately.
    Unattended,
    /// A run that is about to prompt on a terminal.
    Prompt,
    /// A run that a Job will execute: evaluates what the API server shows, but nothing that depends on this
    /// machine's permissions, programs or access to hosts.
    Detached,
    /// The console's dialog, with the watched cluster state. The dialog keeps its own live forecast, except
    /// for a roll.
    Console(Box<ClusterState>),
    /// A run that the console's user has confirmed: evaluates admission only. It shares the lock of that
    /// console's `runs`.
    Confirmed { cluster: Box<ClusterState>, runs: Vec<RunId> },
}

impl Caller {
    pub(crate) fn has_operator(&self) -> bool {
        matches!(self, Self::Prompt | Self::Console(_) | Self::Confirmed { .. })
    }
}

/// The overall result of [`prepare`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Readiness {
    /// Nothing that is known prevents the run.
    Ready,
    /// The run would be refused before it touches a node.
    Refused,
    /// A finding stops `--yes` unless it is accepted.
    Stops,
    /// The forecast cannot determine whether a drain finishes.
    Unknown,
}

/// A plan and everything that is known about it before the run starts.
#[derive(Debug)]
pub struct Prepared {
    /// The request, adjusted for a blocked drain and for missing permissions on the lock.
    pub request: Request,
    /// The cluster state from which the plan was built.
    pub facts: PlanInput,
    pub plan: Plan,
    /// Describes the other holder of the maintenance lock, if there is one.
    pub lock: Option<String>,
    /// The confirmation that starts the run; `None` if the policy or a check refuses it.
    pub confirmation: Option<ConfirmLevel>,
    /// Why the run would be refused, in the order in which it would find out.
    pub refusals: Vec<Failure>,
    /// The refusals that are due to the caller's permissions, access to hosts or choice of time, and not to
    /// the cluster.
    pub limits: Vec<Failure>,
    /// The checks that could not be evaluated because of `limits`.
    pub unchecked: Vec<GateId>,
    /// The checks of a detached run that only its Job can evaluate.
    pub left_to_job: Vec<GateId>,
    /// The index in `refusals` of the one that lists the pods that the drain cannot move.
    pub pod_refusal: Option<usize>,
    /// Whether the console has found one cause for which the drain would keep every pod.
    pub moves_no_pod: bool,
    /// What webhooks responded to dry runs. The console's own forecast cannot ask them.
    pub evictions: pitstop_domain::cluster::inspection::EvictionAnswers,
    /// What the API server has reported about the pods to evict.
    pub pod_findings: pitstop_domain::cluster::inspection::PodFindings,
    pub surge: crate::check::scaling::SurgePreview,
    /// Failing health checks and findings of the forecast that stop `--yes` and have not been accepted.
    pub stops: Vec<Failure>,
    /// Risks that the operator should read before confirming.
    pub warnings: Vec<String>,
    /// One sentence for each thing that was not checked, apart from the forecast's. None is a sign of trouble.
    pub gaps: Vec<String>,
    /// What the operators of the pods on the nodes report.
    pub owners: OwnerSurvey,
    pub next_boots: crate::check::gate::NextBoots,
    /// What the run does about external load balancers, if anything.
    pub load_balancers: Option<String>,
    /// Every check that was evaluated, with accepted failures marked as such.
    pub checks: Vec<Gate>,
    pub forecast: Option<DrainForecast>,
    pub summary: RunSummary,
    /// The roles of the applications on the nodes, if they were read.
    pub importance: Importance,
    /// The refusals and stops that `summary` states as well, each with its finding.
    pub summarized: Vec<(GateId, Failure)>,
    /// Whether the forecast behind the `estimate` of a roll has a finding. It has inspected no pod.
    pub has_roll_findings: bool,
    /// The expected duration of a roll.
    pub estimate: Option<RollEstimate>,
    /// The version changes and rules of an upgrade.
    pub upgrade: Option<UpgradePlan>,
    /// The output of the `before` program of a roll's command.
    pub guard_output: Option<String>,
    /// For a roll with `--if-needed`, describes which nodes need a reboot, or when that is determined.
    pub selection: Vec<String>,
}

impl Prepared {
    /// Summarizes the refusals, the findings and the forecast.
    pub fn readiness(&self) -> Readiness {
        match self.forecast.as_ref().map(DrainForecast::verdict) {
            _ if !self.refusals.is_empty() => Readiness::Refused,
            _ if !self.stops.is_empty() => Readiness::Stops,
            Some(DrainVerdict::Unclear { .. }) => Readiness::Unknown,
            _ => Readiness::Ready,
        }
    }

    /// Returns the input for the confirmation policy.
    pub fn guard_input(&self) -> GuardInput<'_> {
        GuardInput { cluster: Some(&self.facts.cluster), lock: self.lock.as_deref() }
    }
}

/// Builds the plan for `request` and evaluates everything that can be known without a change.
///
/// Reasons against the run are part of the result. An error means that a node does not exist or that the
/// cluster could not be read.
pub async fn prepare(
    backends: &Backends,
    policy: &Policy,
    request: &Request,
    caller: &Caller,
) -> Result<Prepared, Failure> {
    let rules = request.kind.rules();
    let facts = match caller {
        Caller::Console(cluster) | Caller::Confirmed { cluster, .. } => {
            PlanInput::new(backends, (**cluster).clone())
        }
        // a snapshot must work while the API server is down
        _ if !rules.needs_api => PlanInput::new(backends, ClusterState::default()),
        // a cordon needs etcd's location only to choose its prompt
        Caller::Unattended if rules.only_schedulability => PlanInput::fetch_nodes(backends).await?,
        Caller::Detached => PlanInput { has_ssh: true, has_etcd: true, ..PlanInput::fetch(backends).await? },
        _ => PlanInput::fetch(backends).await?,
    };

    let unknown = request.nodes.iter().find(|node| !facts.cluster.nodes.contains_key(*node));
    let is_plan = matches!(caller, Caller::Plan) && rules.needs_api;
    if let Some(node) = unknown.filter(|_| rules.nodes != NodeScope::None || is_plan) {
        return Err(unknown_node(node, &facts.cluster.nodes));
    }

    let mut prepared = admission::admit(backends, policy, request.clone(), facts, caller).boxed().await;
    if matches!(caller, Caller::Confirmed { .. }) {
        // The dialog has shown the rest.
        return Ok(prepared);
    }

    let is_query = prepared.plan.is_query();
    prepared
        .selection
        .extend(prepared.plan.awaits_selection().then(|| crate::step::boot::needed::UNDETERMINED.to_owned()));

    if !matches!(caller, Caller::Unattended) && !is_query {
        checks::evaluate(backends, &mut prepared, caller).boxed().await?;
        note_unsteady_quorum(&mut prepared);
    }
    // No step of the run forecasts this, so an unattended one would stop only at its final check.
    if !is_query {
        lost_memory::record(backends, &mut prepared, caller).boxed().await?;
        stopped_pods::record(backends, &mut prepared, caller).boxed().await;
    }

    if prepared.confirmation.is_some() {
        // a blocked drain needs a stronger confirmation
        prepared.confirmation = required_level(policy, &prepared.request, prepared.guard_input()).ok();
    }
    if let (Some(roll), None, true) = (&prepared.plan.roll, &prepared.estimate, prepared.refusals.is_empty())
        && !is_query
    {
        let (estimate, owners, has_findings) = estimate_plan(backends, &prepared.plan, roll).boxed().await?;
        (prepared.estimate, prepared.owners, prepared.has_roll_findings) =
            (Some(estimate), owners, has_findings);
    }
    checks::record_owners(&mut prepared);
    Ok(prepared)
}

/// The policy and the checks read etcd at different times. If they differ, a plan must not state both as facts.
fn note_unsteady_quorum(prepared: &mut Prepared) {
    let etcd = prepared.facts.cluster.etcd.as_ref();
    let Some(quorum) = etcd.and_then(|etcd| etcd.quorum()) else { return };
    let Some(member) = etcd.zip(prepared.plan.nodes.first()).and_then(|(etcd, node)| etcd.member_on(node))
    else {
        return;
    };

    let has_passed =
        |gate: &&mut Gate| gate.name == GateId::EtcdQuorum && gate.verdict == pitstop_domain::Verdict::Passed;
    if let Some(gate) = prepared.checks.iter_mut().find(has_passed).filter(|_| !quorum.can_lose(member)) {
        gate.evidence = format!(
            "two readings differ, so the members may be overloaded; first {} of {} were healthy, and now {}",
            quorum.healthy, quorum.voters, gate.evidence
        );
    }
}
