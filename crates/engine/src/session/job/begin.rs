//! Decides whether a pod starts a run, resumes one or has nothing to do.

use super::ending::has_abort;
use super::scheduled::Earlier;
use super::{Ending, Pod, Resumption, wrap_up};
use crate::plan::prepare::{Caller, prepare};
use crate::plan::restore;
use crate::run::driver::Run;
use crate::session::{self, Launch, Proposal};
use crate::store::journal::Record;
use crate::store::remote_runs;
use pitstop_domain::run::result::Departure;
use pitstop_domain::{
    Change, Confirmation, Exit, Failure, FailureKind, Kind, LeaseRow, LockChoice, NodeRow, Request,
    RollAction, RunCommand, RunState,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// What a pod does after reading the lock and the in-cluster journals.
pub(super) enum Beginning {
    Follow(Run),
    /// Follow the run of an earlier Job, and then look again.
    WrapUp(Run),
    End(Ending),
    /// Look again, for example because an earlier pod of this Job is still driving the run.
    Wait,
}

impl Beginning {
    /// Ends the pod successfully without a run.
    pub(super) fn skip(reason: impl Into<String>) -> Self {
        Self::End(Ending::new(Exit::Done, reason))
    }
}

/// The options of a run that are compared with the arguments of a Job.
#[derive(Debug, Clone, Copy)]
pub(super) enum Scope {
    Run,
    /// Only those that decide what happens to a node once it has started.
    Node,
}

/// Returns whether the request is for a reboot or a roll of reboots.
pub(super) fn is_of_reboots(request: &Request) -> bool {
    request.kind == Kind::Reboot
        || request.roll.as_ref().is_some_and(|roll| roll.action == RollAction::Reboot)
}

impl Pod<'_> {
    /// Decides what the pod does next. Waits out an API outage, which the run may have caused.
    pub(super) async fn begin(&self, earlier: &mut Earlier) -> Beginning {
        let deadline = Instant::now() + self.backends.settings.timing.boot_timeout;
        loop {
            match Box::pin(self.try_begin(earlier)).await {
                Ok(beginning) => return beginning,
                Err(failure) if failure.kind.is_transient() && Instant::now() < deadline => {
                    self.arguments.notify(&format!("{failure}; retrying"));
                }
                Err(failure) => return Beginning::End(failure.into()),
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn try_begin(&self, earlier: &mut Earlier) -> Result<Beginning, Failure> {
        let cluster = &self.backends.cluster;
        let settings = &self.backends.settings;
        // The Service address may lead to an API server that is rebooting. This enables failover to the
        // others.
        let _ = cluster.discover_endpoints().await;
        let lock = cluster.fetch_lease(&settings.lease_namespace).await?;
        let lock = lock.filter(|lock| lock.holder == settings.holder);

        let mut records = Vec::new();
        for record in remote_runs::list_runs(self.backends).await? {
            match record {
                Ok(record) => records.push(record),
                Err(failure) => self.arguments.notify(&format!("ignored: {}", failure.message)),
            }
        }

        if let Some(own) = records.iter().find(|record| self.is_own_run(record)) {
            return match self.resumption.filter(|_| !self.has_driven(own)) {
                Some(resumption) => Box::pin(self.adopt(own, resumption)).await,
                None => Box::pin(self.rejoin(own)).await,
            };
        }

        let is_stored =
            |lock: &LeaseRow| records.iter().any(|record| lock.run.as_ref() == Some(&record.header.run));
        if let Some(run) = lock.as_ref().filter(|lock| !is_stored(lock)).and_then(|lock| lock.run.as_ref()) {
            // Starting over could reboot nodes a second time.
            let message = format!("this Job started run {run}, but its journal is missing from the cluster");
            let check = crate::cmd!("pitstop check");
            let unlock = crate::cmd!("pitstop runs unlock");
            return Err(Failure::new(FailureKind::Denied, message)
                .with_hint(format!("find its remaining changes with {check}, then run {unlock}")));
        }

        if self.identity.is_scheduled {
            return Box::pin(self.begin_scheduled(&records, lock.is_some(), earlier)).await;
        }
        Box::pin(self.start_run(LockChoice::Take)).await
    }

    /// Returns whether the run is the one that this Job was created for, or one that it has driven.
    fn is_own_run(&self, record: &Record) -> bool {
        self.run.as_ref() == Some(&record.header.run) || self.has_driven(record)
    }

    /// Returns whether a pod of this Job has driven the run.
    fn has_driven(&self, record: &Record) -> bool {
        let mut headers = std::iter::once(&record.header).chain(&record.later_headers);
        // A scheduled Job also takes the lock of a run that it only wraps up.
        headers.any(|header| header.job.as_ref() == Some(&self.identity.job_uid) && !header.wraps_up)
            || self.holds_lock(record) && !self.identity.is_scheduled
    }

    /// A pod that takes over a run acquires the lock before it updates the copy.
    fn holds_lock(&self, record: &Record) -> bool {
        record.lock.as_ref().is_some_and(|lock| lock.holder == self.backends.settings.holder)
    }

    /// Returns how the pod ends if its Job's run has ended or belongs to someone else now.
    fn find_ending(&self, record: &Record) -> Option<Ending> {
        let last = record.last_driver();
        if record.is_aborted_on_lock && !self.holds_lock(record) {
            let abort = crate::cmd!("pitstop runs abort {}", last.run);
            let summary = format!("run {} was aborted; to record that in its journal, run {abort}", last.run);
            return Some(Ending::new(Exit::Done, summary));
        }
        if last.job.as_ref() != Some(&self.identity.job_uid) && !self.holds_lock(record) {
            let run = &last.run;
            let state = record.state().label();
            return Some(Ending::new(
                Exit::Done,
                format!("run {run} was taken over by {} (now {state})", last.holder),
            ));
        }
        let view = record.view.as_ref().filter(|view| view.ended.is_some())?;
        let is_over = matches!(view.state, RunState::Done | RunState::Aborted);
        is_over.then(|| Ending::of_run(view, self.identity.attendance(), Departure::Ended, ""))
    }

    /// Continues the run of an earlier pod of this Job, once that pod can no longer change anything.
    async fn rejoin(&self, record: &Record) -> Result<Beginning, Failure> {
        if let Some(ending) = self.find_ending(record) {
            return Ok(Beginning::End(ending));
        }
        let Some(record) = self.claim(record).await? else { return Ok(Beginning::Wait) };
        if let Some(ending) = self.find_ending(&record) {
            return Ok(Beginning::End(ending));
        }

        let (failure, returned) = match self.find_objection(&record).await? {
            Some(failure) => (failure, Box::pin(self.return_undrained_nodes(&record)).await),
            None => match self.resume_run(&record).await {
                Ok(beginning) => return Ok(beginning),
                Err(failure) => (failure, Vec::new()),
            },
        };

        let mut leftovers = record.leftovers();
        leftovers
            .retain(|left| !matches!(&left.change, Some(Change::Cordon(node)) if returned.contains(node)));

        let id = &record.header.run;
        let resume = crate::cmd!("pitstop runs resume {}", id);
        let abort = crate::cmd!("pitstop runs abort {}", id);
        Err(failure
            .with_causes(
                returned.iter().map(|node| format!("{node} was not drained, and is schedulable again")),
            )
            .with_causes(leftovers.iter().map(|left| format!("not reverted: {}", left.description)))
            .with_hint(format!("resume with {resume}, or undo with {abort}")))
    }

    /// Takes up the stopped run that a user has handed to this Job.
    async fn adopt(&self, record: &Record, resumption: &Resumption) -> Result<Beginning, Failure> {
        resumption.ensure_current(record)?;
        let Some(record) = self.claim(record).await? else { return Ok(Beginning::Wait) };
        resumption.ensure_current(&record)?;

        let id = &record.header.run;
        let abort = crate::cmd!("pitstop runs abort {}", record.header.run);
        let hint = format!("resume it without --detach, or run {abort} and start a new run");
        if let Some(failure) = self.find_objection(&record).await? {
            return Err(failure.with_hint(hint));
        }

        if restore::restore(self.backends, &record, false, BTreeSet::new())?.ignores_local {
            return Err(failure!(
                Denied,
                "the Job's configuration has a hook, check or wait that run {id} lacks"
            )
            .with_hint(hint));
        }

        let beginning = self.resume_run(&record).await?;
        // A successor keeps a pause, but this pod acts for a user who has resumed the run.
        if let Beginning::Follow(run) = &beginning
            && record.view.as_ref().is_some_and(|view| view.paused_by.is_some())
        {
            let _ = run.commands.send(RunCommand::Resume { accept: BTreeMap::new() }).await;
        }
        Ok(beginning)
    }

    /// Returns why this Job must not continue the run: its journal differs from the Job's arguments or
    /// configuration.
    async fn find_objection(&self, record: &Record) -> Result<Option<Failure>, Failure> {
        if let Some(difference) = self.find_mismatch(record, Scope::Run).await? {
            return Ok(Some(failure!(
                Denied,
                "the in-cluster journal does not match this Job's arguments: {difference}"
            )));
        }
        Ok(match restore::review(self.backends, record, has_abort(record)) {
            Ok(review) if review.unapproved.is_empty() => None,
            Ok(review) => Some(restore::approval_required(record, &review)),
            Err(failure) => Some(failure),
        })
    }

    pub(super) async fn claim(&self, record: &Record) -> Result<Option<Record>, Failure> {
        wrap_up::claim(self.backends, record, |text| self.arguments.notify(&text)).await
    }

    /// Describes how the run differs from what this Job's arguments request. Anyone who can edit the
    /// ConfigMap can forge a journal, so it must not add nodes or options. Commands and destinations are
    /// compared when the run is resumed.
    pub(super) async fn find_mismatch(
        &self,
        record: &Record,
        scope: Scope,
    ) -> Result<Option<String>, Failure> {
        if let Some(resumption) = self.resumption {
            return Ok(
                (!resumption.matches(record)).then(|| "it has changed since it was confirmed".to_owned())
            );
        }

        let stored = record.request();
        let backends = self.backends;
        let Some(first) = stored.nodes.first() else { return Ok(Some("it has no nodes".to_owned())) };
        let mut wanted = self.arguments.request(LockChoice::Take, Some(first)).await?;
        if let (Some(wanted), Some(stored)) = (&mut wanted.roll, &stored.roll) {
            wanted.is_selected = wanted.if_needed && stored.is_selected;
            wanted.adopt_default_pause(stored);
        }

        // Compare the stored form, in which durations are rounded.
        let options = |request: &Request| match scope {
            Scope::Run => serde_json::json!([request.kind, request.drain, request.roll]),
            Scope::Node => serde_json::json!([is_of_reboots(request), request.drain]),
        };

        let mut accepted = record.plan().into_iter().flat_map(|plan| plan.accept.keys());
        if options(&stored) != options(&wanted)
            || stored.outage && !wanted.outage
            || !matches!(stored.lock, LockChoice::Take | LockChoice::Adopt)
            || accepted.any(|name| !wanted.accept.contains_key(name))
        {
            return Ok(Some("its options differ".to_owned()));
        }

        let selected = match self.arguments.request(LockChoice::Take, None).await {
            Err(failure) if failure.kind == FailureKind::NotFound => Vec::new(),
            request => request?.nodes,
        };

        // Servicing a node may remove the label that selected it.
        let Some(view) = &record.view else { return Ok(Some("it has no plan".to_owned())) };
        let runs = view.run_ids();
        let is_started = |row: &NodeRow| {
            let mut node_runs = view.roll.iter().flat_map(|roll| &roll.node_runs);
            let is_done =
                |step: usize| view.steps.get(step).is_some_and(|step| step.state.is_done_or_skipped());
            node_runs.any(|node_run| node_run.node == row.name && is_done(node_run.step))
                || row
                    .cordon
                    .as_ref()
                    .and_then(|note| note.run.as_ref())
                    .is_some_and(|run| runs.contains(run))
        };

        let rows = backends.cluster.list_node_objects().await?;
        let mut unselected =
            rows.iter().filter(|row| stored.nodes.contains(&row.name) && !selected.contains(&row.name));
        Ok(unselected.find(|row| !is_started(row)).map(|row| format!("{} is not selected", row.name)))
    }

    /// Resumes a claimed run, or completes its undo if someone has aborted it.
    pub(super) async fn resume_run(&self, record: &Record) -> Result<Beginning, Failure> {
        let Self { backends, policy, .. } = *self;
        if has_abort(record) {
            let admitted = Proposal::abort(backends, record)?.grant(policy, self.confirmation())?;
            return session::abort(backends.clone(), record, admitted, Launch::default())
                .map(Beginning::Follow);
        }

        let accept = self.resumption.map(|resumption| resumption.accept.clone()).unwrap_or_default();
        let proposal =
            Box::pin(Proposal::resume(backends, record, accept, |text| self.arguments.notify(text))).await?;
        if let Some(holder) = proposal.lock.as_ref().filter(|_| self.identity.is_scheduled) {
            return Ok(Beginning::skip(format!("the maintenance lock is held by {holder}")));
        }

        // The cluster may still be recovering from whatever ended the previous pod, so a denial is retried.
        let admitted = proposal
            .grant(policy, self.confirmation())
            .map_err(|failure| Failure { kind: FailureKind::Conflict, ..failure })?;
        session::resume(backends.clone(), record, admitted, Launch::default()).map(Beginning::Follow)
    }

    /// Starts a new run.
    pub(super) async fn start_run(&self, lock: LockChoice) -> Result<Beginning, Failure> {
        let Self { backends, policy, .. } = *self;
        let request = self.arguments.request(lock, None).await?;
        let prepared = Box::pin(prepare(backends, policy, &request, &Caller::Unattended)).await?;
        self.arguments.verify(&prepared).await?;
        if let Some(refusal) = prepared.refusals.first()
            && self.identity.is_scheduled
            && prepared.plan.roll.as_ref().is_some_and(|roll| roll.is_all_excluded())
        {
            return Ok(Beginning::skip(format!("nothing started: {}", refusal.message)));
        }
        let admitted = Proposal::begin(&prepared)?.grant(policy, self.confirmation())?;
        let launch = Launch::default().with_id(self.run.clone());
        Ok(Beginning::Follow(session::begin(backends.clone(), admitted, launch)))
    }

    /// A Job is bound to its cluster, so it counts as naming a protected context.
    pub(super) fn confirmation(&self) -> Confirmation {
        Confirmation::Flag { context: Some(self.policy.context.clone()) }
    }
}
