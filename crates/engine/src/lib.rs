//! Plans and executes runs: steps, checks, drains, the maintenance lock and the journal. Has no user
//! interface.
//!
//! The modules are layers, and each imports only those that are listed before it. `tests/architecture`
//! enforces that.
//!
//! 1. [`setup`]: settings and clients.
//! 2. [`store`]: the journal, its in-cluster copy and the lock.
//! 3. [`context`]: what a step runs in. Every change goes through it.
//! 4. [`check`]: checks and the drain forecast.
//! 5. [`step`]: the steps.
//! 6. [`mod@plan`]: the steps of each kind of run, and whether a run can start.
//! 7. [`run`]: the driver and the roll.
//! 8. [`session`]: how front ends begin, resume, abort and follow a run.

#[macro_use]
mod macros;

pub mod check;
pub mod context;
pub mod plan;
pub mod run;
pub mod session;
pub mod setup;
pub mod step;
pub mod store;

#[cfg(test)]
mod testing;

// Shorter names for other crates. The engine itself always names the layer.
pub use check::checklist;
pub use check::forecast::{self, DrainForecast};
pub use check::gate::{self, CheckPurpose, DetailCache, GateInput};
pub use check::survey;
pub use context::{StepContext, StepResult, host_access};
pub use plan::id::run_id;
pub use plan::kinds::plan;
pub use plan::prepare::{self, Caller, Prepared, prepare};
pub use plan::{brakes, safeguards};
pub use run::driver::{Run, verified_plan};
pub use setup::early_reading::EarlyReading;
pub use setup::locate::locate_etcd;
pub use setup::plan_input::PlanInput;
pub use setup::reservations::{self, Reservations};
pub use setup::runner_identity::RunnerIdentity;
pub use setup::service::{self, CommandSpec, RebootMethod};
pub use setup::settings::{self, Backends, Settings, Timing};
pub use setup::{node_cache, platform, probe, watched_updates};
pub use step::boot::needed;
pub use step::checks::health;
pub use step::resolve;
pub use step::service::upgrade::{UpgradePlan, check_version_skew, fetch_available_upgrades, plan_upgrade};
pub use store::checkpoint::Checkpoint;
pub use store::journal::{self, Record};
pub use store::spec::{self, RunSpec};
pub use store::{
    attach, change_status, handover, leftovers, lock, outage, remote_runs, report, simulations, surge_records,
};

use pitstop_domain::cmd;
