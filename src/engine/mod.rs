//! Carries out a plan: steps, gates, lock, journal, drain. No screen, no terminal.
//!
//! [`prepare()`] builds the plan and checks whether it can start, and [`start`] runs it as one task. The [`driver`] owns order, confirmations,
//! deadlines and undo; each [`step`] knows one thing; whatever changes the world goes through [`job::Job::change`],
//! which writes it to the [`journal`] first.

pub mod accepted;
pub mod account;
pub mod checklist;
pub mod checkpoint;
pub mod copier;
pub mod drain;
pub mod driver;
pub mod elsewhere;
pub mod event_log;
pub mod facts;
pub mod forecast;
pub mod found;
pub mod gate;
pub mod handover;
pub mod job;
pub mod journal;
pub mod kinds;
pub mod known;
pub mod leftovers;
pub mod locate;
pub mod lock;
pub mod open_changes;
pub mod outage;
pub mod prepare;
pub mod probe;
pub mod rehearsals;
pub mod reserved;
pub mod resolve;
pub mod roll;
mod roll_context;
pub mod rolling_updates;
pub mod service;
pub mod settings;
pub mod spec;
pub mod step;
mod system_pods;

#[cfg(test)]
mod testing;

pub use driver::{Run, may_take_over, put_back, resume, start, verified_plan};
pub use facts::PlanInput;
pub use kinds::plan;
pub use locate::locate;
pub use prepare::{Caller, Prepared, prepare};
pub use settings::{Backends, Settings, Timing};
pub use step::upgrade::{UpgradePlan, upgrade_offers, upgrade_plan, version_skew};
