//! Plans and executes runs: steps, checks, drains, the maintenance lock and the journal. Has no user interface.
//!
//! [`prepare()`] builds the plan and checks whether it can start, and [`session::begin`] runs it as one task. The [`driver`] handles
//! ordering, confirmations, timeouts and undo. Each [`step`] makes its changes through [`context::StepContext`], which
//! writes them to the [`journal`] first.

#[macro_use]
mod macros;

pub mod attach;
pub mod brakes;
mod cancel;
pub mod change_status;
pub mod checklist;
pub mod checkpoint;
pub mod context;
pub mod copier;
pub mod datastore;
pub mod drain;
pub mod driver;
pub mod event_log;
pub mod forecast;
pub mod gate;
pub mod handover;
pub mod health;
pub mod host_access;
pub mod journal;
pub mod kinds;
pub mod leftovers;
pub mod locate;
pub mod lock;
pub mod needed;
pub mod node_cache;
pub mod observed_state;
pub mod outage;
mod output;
pub mod overrides;
pub mod plan_input;
pub mod platform;
pub mod prepare;
pub mod probe;
pub mod remote_runs;
pub mod report;
pub mod reservations;
pub mod resolve;
pub mod roll;
mod roll_context;
pub mod rolling_updates;
pub mod runner;
pub mod safeguards;
pub mod service;
pub mod session;
pub mod settings;
pub mod simulations;
pub mod spec;
pub mod step;
mod system_pods;

#[cfg(test)]
mod testing;
mod text;
mod untrusted;

pub use checkpoint::Checkpoint;
pub use context::{StepContext, StepResult};
pub(crate) use driver::Driver;
pub use driver::{Run, run_id, verified_plan};
pub use forecast::DrainForecast;
pub use gate::{CheckPurpose, DetailCache, GateInput};
pub use journal::Record;
pub use kinds::plan;
pub use locate::locate_etcd;
pub use plan_input::PlanInput;
pub use prepare::{Caller, Prepared, prepare};
pub use reservations::Reservations;
pub use runner::RunnerIdentity;
pub use service::{CommandSpec, RebootMethod};
pub use settings::{Backends, Settings, Timing};
pub use spec::RunSpec;
pub use step::upgrade::{UpgradePlan, check_version_skew, fetch_available_upgrades, plan_upgrade};

use pitstop_domain::cmd;
