//! What has to be confirmed before a run begins, resumes or is aborted.

use crate::plan::added_safeguards::find_unapplied;
use crate::plan::history;
use crate::plan::prepare::{Prepared, lock_holder};
use crate::run::driver::check_takeover;
use crate::setup::plan_input::PlanInput;
use crate::setup::settings::Backends;
use crate::store::change_status::is_same_cluster;
use crate::store::journal::Record;
use pitstop_domain::run::guard::{grant_for, required_level_for};
use pitstop_domain::{
    ClusterState, ConfirmLevel, Confirmation, Failure, GuardInput, Kind, NodeName, Permit, PermitPurpose,
    Plan, Policy, Request, RunId, StepKind,
};

/// Proof that a run has passed admission and was confirmed. Only a [`Proposal`] can produce it.
#[derive(Debug)]
pub struct Admitted<Subject> {
    subject: Subject,
    purpose: PermitPurpose,
    permit: Permit,
}

impl<Subject> Admitted<Subject> {
    /// Returns the permit, for a run that another process drives and admits again.
    pub fn into_permit(self) -> Permit {
        self.permit
    }
}

impl Admitted<Plan> {
    pub(super) fn into_parts(self) -> (Plan, Permit) {
        (self.subject, self.permit)
    }
}

impl Admitted<RunId> {
    /// Returns the permit if this admits exactly that takeover. An abort passes fewer checks than a resume.
    pub(super) fn redeem(self, record: &Record, aborts: bool) -> Result<Permit, Failure> {
        if self.subject != record.header.run || aborts != (self.purpose == PermitPurpose::Undo) {
            bail!(Denied, "the confirmation does not cover this takeover of run {}", record.header.run);
        }
        Ok(self.permit)
    }
}

/// A request that has passed the checks which precede its confirmation.
///
/// Its subject is the [`Plan`] of a new run, or the ID of the run to take over.
#[derive(Debug)]
pub struct Proposal<Subject = RunId> {
    subject: Subject,
    pub(super) purpose: PermitPurpose,
    request: Request,
    /// Describes another holder of the maintenance lock, if there is one.
    pub(super) lock: Option<String>,
    cluster: Option<ClusterState>,
    /// Why only a person can confirm the run, and no flag.
    pub(super) needs_person: Option<Failure>,
}

fn find_manual_step(plan: &Plan) -> Option<Failure> {
    plan.steps.iter().any(|step| step.kind == StepKind::ByHand).then(|| {
        failure!(Local, "--yes cannot confirm the steps that you perform by hand")
            .with_hint("remove --yes, and run the command in a terminal")
    })
}

fn find_missing_safeguard(backends: &Backends, record: &Record) -> Option<Failure> {
    let mut unapplied = find_unapplied(backends, record);
    unapplied.retain(|it| it.is_ahead);
    if unapplied.is_empty() {
        return None;
    }
    let failure = failure!(Denied, "run {} cannot apply all configured safeguards", record.header.run);
    Some(
        failure
            .with_causes(unapplied.into_iter().map(|it| it.text))
            .with_hint("start a new run; to resume without them, remove --yes and confirm in a terminal"),
    )
}

impl Proposal<Plan> {
    /// Proposes a new run. Fails with its first refusal, if it has one.
    pub fn begin(prepared: &Prepared) -> Result<Self, Failure> {
        if let Some(refusal) = prepared.refusals.first() {
            return Err(refusal.clone());
        }
        Ok(Self {
            subject: prepared.plan.clone(),
            purpose: PermitPurpose::Begin,
            request: prepared.request.clone(),
            lock: prepared.lock.clone(),
            cluster: Some(prepared.facts.cluster.clone()),
            needs_person: find_manual_step(&prepared.plan),
        })
    }
}

impl Proposal<RunId> {
    /// Proposes to resume the run in `record`, accepting the findings in `accept` as well. `notify` is called
    /// if that has to wait for the API server.
    pub async fn resume(
        backends: &Backends,
        record: &Record,
        accept: Vec<(String, String)>,
        notify: impl FnOnce(&str),
    ) -> Result<Self, Failure> {
        ensure_inactive(record)?;
        check_takeover(record, &backends.settings, false)?;
        let mut request = record.request();
        request.accept.extend(accept);

        let input = match PlanInput::fetch(backends).await {
            Err(failure) if failure.kind.is_transient() => {
                notify(&format!(
                    "{}; retrying because a node in this run may be rebooting",
                    failure.to_line()
                ));
                let input = PlanInput::fetch_with_retry(backends.clone()).await?;
                // Until now, only the address could be compared.
                if !Box::pin(is_same_cluster(&backends.cluster, record)).await {
                    return Err(failure!(
                        Identity,
                        "run {} belongs to a different cluster at this address",
                        record.header.run
                    )
                    .with_hint("start a new run"));
                }
                input
            }
            input => input?,
        };
        history::check_against_cluster(record, backends, &input.cluster)?;

        Ok(Self {
            subject: record.header.run.clone(),
            purpose: PermitPurpose::Resume { request_sent: record.may_have_sent_request() },
            lock: lock_holder(backends, &request, std::slice::from_ref(&record.header.run)).await,
            request,
            cluster: Some(input.cluster),
            needs_person: record
                .plan()
                .and_then(find_manual_step)
                .or_else(|| find_missing_safeguard(backends, record)),
        })
    }

    /// Proposes to undo the run in `record`. That must be possible in any state of the cluster, so nothing is
    /// read.
    pub fn abort(backends: &Backends, record: &Record) -> Result<Self, Failure> {
        ensure_inactive(record)?;
        check_takeover(record, &backends.settings, true)?;
        Ok(Self {
            subject: record.header.run.clone(),
            purpose: PermitPurpose::Undo,
            request: record.request(),
            lock: None,
            cluster: None,
            needs_person: None,
        })
    }
}

impl Proposal<()> {
    /// Proposes to approve a control-plane node for the roll of another process, which repeats the checks
    /// itself.
    pub fn approve(node: &NodeName) -> Self {
        let request = Request::new(Kind::Roll, vec![node.clone()]);
        Self {
            subject: (),
            purpose: PermitPurpose::Resume { request_sent: true },
            request,
            lock: None,
            cluster: None,
            needs_person: None,
        }
    }
}

impl<Subject> Proposal<Subject> {
    pub fn purpose(&self) -> PermitPurpose {
        self.purpose
    }

    pub fn kind(&self) -> Kind {
        self.request.kind
    }

    /// Returns how the request must be confirmed. Fails if `policy` denies it, or if it is unsafe.
    pub fn level(&self, policy: &Policy) -> Result<ConfirmLevel, Failure> {
        required_level_for(self.purpose, policy, &self.request, self.guard_input())
    }

    /// Admits the run if `confirmation` is sufficient. The cluster state is dropped, because it can be large.
    pub fn grant(self, policy: &Policy, confirmation: Confirmation) -> Result<Admitted<Subject>, Failure> {
        if let (Some(failure), Confirmation::Flag { .. }) = (&self.needs_person, &confirmation) {
            return Err(failure.clone());
        }
        let permit = grant_for(self.purpose, policy, &self.request, self.guard_input(), confirmation)?;
        Ok(Admitted { subject: self.subject, purpose: self.purpose, permit })
    }

    /// Admits a run that the console's dialog has confirmed, if that confirmation is still sufficient.
    pub fn grant_confirmed(self, policy: &Policy, permit: Permit) -> Result<Admitted<Subject>, Failure> {
        if self.request.resolve.is_none() {
            return self.grant(policy, permit.confirmation().clone());
        }
        // One confirmation can cover several remedies, and is then not the text that each would need alone.
        self.level(policy)?;
        Ok(Admitted { subject: self.subject, purpose: self.purpose, permit })
    }

    fn guard_input(&self) -> GuardInput<'_> {
        GuardInput { cluster: self.cluster.as_ref(), lock: self.lock.as_deref() }
    }
}

fn ensure_inactive(record: &Record) -> Result<(), Failure> {
    if !record.is_alive {
        return Ok(());
    }
    let header = record.last_header();
    Err(failure!(
        Denied,
        "run {} is active in another process ({}, PID {})",
        header.run,
        header.holder,
        header.pid
    )
    .with_hint("use that process, or stop it first if it is stuck"))
}
