//! Begins, resumes and aborts runs. The console, the command line, the runner, `rehearse` and the tests have
//! no other way.
//!
//! 1. A [`Proposal`] says what has to be confirmed, and turns the confirmation into an [`Admitted`].
//! 2. [`begin`], [`resume`] or [`abort`] takes that value and spawns the run.
//! 3. An [`Attendant`] follows the run, makes the decisions of `--yes` or of a Job, and determines the exit
//!    status.

pub mod assistant;
mod attendant;
pub mod job;
mod proposal;
pub mod publisher;

pub use attendant::Attendant;
pub use proposal::{Admitted, Proposal};

use crate::plan::id::run_id;
use crate::run::driver::Run;
use crate::run::driver::{Takeover, start_run, take_over_run};
use crate::setup::settings::Backends;
use crate::store::journal::Record;
use pitstop_domain::{Failure, Mode, OpId, Plan, RunId};

/// How a run is spawned.
#[derive(Debug, Clone)]
pub struct Launch {
    op: OpId,
    id: Option<RunId>,
    mode: Option<Mode>,
}

impl Launch {
    /// Tags the run's events with `op`. Unless [`Self::automatic`] is called, the policy chooses the mode.
    pub fn new(op: OpId) -> Self {
        Self { op, id: None, mode: None }
    }

    /// Sets whether the run starts in automatic mode.
    #[must_use]
    pub fn automatic(self, is_automatic: bool) -> Self {
        Self { mode: Some(if is_automatic { Mode::Automatic } else { Mode::Stepwise }), ..self }
    }

    /// Gives a new run an ID that was chosen in advance.
    #[must_use]
    pub fn with_id(self, id: Option<RunId>) -> Self {
        Self { id, ..self }
    }
}

/// The launch of a process that drives only one run.
impl Default for Launch {
    fn default() -> Self {
        Self::new(OpId(1))
    }
}

/// Spawns a new run. It continues even if its events are not received, until it finishes, is aborted or is
/// cancelled.
pub fn begin(backends: Backends, admitted: Admitted<Plan>, launch: Launch) -> Run {
    let (plan, permit) = admitted.into_parts();
    let id = launch.id.unwrap_or_else(|| run_id(&plan));
    let mode = launch.mode.unwrap_or(Mode::initial(backends.settings.attendance(&permit), plan.kind));
    start_run(backends, plan, permit, launch.op, id, mode)
}

/// Resumes the run in `record`. Fails if its journal cannot be opened or the run cannot be resumed here.
pub fn resume(
    backends: Backends,
    record: &Record,
    admitted: Admitted<RunId>,
    launch: Launch,
) -> Result<Run, Failure> {
    let permit = admitted.redeem(record, false)?;
    let mode =
        launch.mode.unwrap_or(Mode::initial(backends.settings.attendance(&permit), record.header.kind));
    take_over_run(backends, record, permit, Takeover { op: launch.op, mode, aborts: false, wrap_up: None })
}

/// Undoes the changes of the unfinished run in `record`.
pub fn abort(
    backends: Backends,
    record: &Record,
    admitted: Admitted<RunId>,
    launch: Launch,
) -> Result<Run, Failure> {
    let permit = admitted.redeem(record, true)?;
    let mode = launch.mode.unwrap_or(Mode::of_abort(backends.settings.attendance(&permit)));
    take_over_run(backends, record, permit, Takeover { op: launch.op, mode, aborts: true, wrap_up: None })
}
