//! Begins, resumes and aborts runs as a user does: through admission and a confirmation.

use crate::auditor::Audit;
use crate::driver::RunDriver;
use crate::process::RecordedProcess;
use pitstop::domain::{Confirmation, Failure, OpId, Policy, Request};
use pitstop::engine::session::{self, Launch, Proposal};
use pitstop::engine::{Backends, Caller, Prepared, Record, prepare};

/// The confirmation of `--yes`.
pub const YES: Confirmation = Confirmation::Flag { context: None };

/// A user who passes `--yes` and runs in automatic mode, unless the test specifies otherwise.
#[must_use]
pub struct User {
    backends: Backends,
    confirmation: Confirmation,
    is_automatic: bool,
    op: Option<OpId>,
    accept: Vec<(String, String)>,
}

impl User {
    pub fn new(backends: &Backends) -> Self {
        Self {
            backends: backends.clone(),
            confirmation: YES,
            is_automatic: true,
            op: None,
            accept: Vec::new(),
        }
    }

    pub fn confirming(self, confirmation: Confirmation) -> Self {
        Self { confirmation, ..self }
    }

    pub fn automatic(self, is_automatic: bool) -> Self {
        Self { is_automatic, ..self }
    }

    /// Numbers the run, to distinguish it from the other runs of one console.
    pub fn op(self, number: u64) -> Self {
        Self { op: Some(OpId(number)), ..self }
    }

    /// Accepts findings when resuming, as `--accept` does.
    pub fn accepting(self, names: &[&str]) -> Self {
        Self { accept: names.iter().map(|name| ((*name).to_owned(), "known".to_owned())).collect(), ..self }
    }

    fn launch(&self, default: OpId) -> Launch {
        Launch::new(self.op.unwrap_or(default)).automatic(self.is_automatic)
    }

    /// Runs admission. A test can then change the cluster before it calls [`Self::begin_prepared`].
    pub async fn prepare(&self, request: &Request) -> Result<Prepared, Failure> {
        let caller = match self.confirmation {
            Confirmation::Flag { .. } => Caller::Unattended,
            Confirmation::Key | Confirmation::Typed(_) => Caller::Prompt,
        };
        Box::pin(prepare(&self.backends, &Policy::default(), request, &caller)).await
    }

    /// Begins a run that must be admitted.
    pub async fn begin(&self, request: &Request) -> RunDriver {
        self.try_begin(request).await.expect("an admitted run")
    }

    /// Begins a run as if every obstacle had appeared just after admission, to test that its steps notice
    /// them too.
    pub async fn begin_despite_refusals(&self, request: &Request) -> RunDriver {
        let mut prepared = self.prepare(request).await.expect("a plan");
        prepared.refusals.clear();
        prepared.lock = None;
        prepared.facts.cluster = pitstop::domain::ClusterState::default();
        self.begin_prepared(&prepared).await.expect("a confirmed run")
    }

    pub async fn try_begin(&self, request: &Request) -> Result<RunDriver, Failure> {
        self.begin_prepared(&self.prepare(request).await?).await
    }

    pub async fn begin_prepared(&self, prepared: &Prepared) -> Result<RunDriver, Failure> {
        let admitted = Proposal::begin(prepared)?.grant(&Policy::default(), self.confirmation.clone())?;
        let process = RecordedProcess::start(&self.backends, &prepared.request, None);
        let backends = process.connect(&self.backends).await;
        let run = session::begin(backends, admitted, self.launch(OpId(1)));
        Ok(RunDriver::new(process.follow(run)))
    }

    pub async fn resume(&self, record: &Record) -> Result<RunDriver, Failure> {
        self.take_over(record, false).await
    }

    pub async fn abort(&self, record: &Record) -> Result<RunDriver, Failure> {
        self.take_over(record, true).await
    }

    pub async fn take_over(&self, record: &Record, aborts: bool) -> Result<RunDriver, Failure> {
        let proposal = if aborts {
            Proposal::abort(&self.backends, record)?
        } else {
            Box::pin(Proposal::resume(&self.backends, record, self.accept.clone(), |_| {})).await?
        };
        let admitted = proposal.grant(&Policy::default(), self.confirmation.clone())?;
        let spawn = if aborts { session::abort } else { session::resume };
        // The history lacks the start of a run that a Job or a console began, so it cannot judge the rest.
        if Audit::of(&self.backends).find_run(&record.header.run).is_none() {
            return spawn(self.backends.clone(), record, admitted, self.launch(OpId(2))).map(RunDriver::new);
        }

        let process = RecordedProcess::start(&self.backends, &record.request(), Some(&record.header.run));
        let backends = process.connect(&self.backends).await;
        let run = spawn(backends, record, admitted, self.launch(OpId(2)))?;
        Ok(RunDriver::new(process.follow(run)))
    }
}
