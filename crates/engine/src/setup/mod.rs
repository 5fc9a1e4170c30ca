//! What a run works with: its settings, its clients and helpers that know nothing about runs.

pub(crate) mod backoff;
pub(crate) mod cancel;
pub mod datastore;
pub(crate) mod early_reading;
pub mod health_options;
pub mod hosts;
mod known_cluster;
pub mod locate;
pub mod node_cache;
pub mod overrides;
pub(crate) mod pending;
pub mod plan_input;
pub mod platform;
pub mod probe;
pub(crate) mod remedy_queue;
pub mod reservations;
pub mod runner_identity;
pub mod service;
pub mod settings;
pub(crate) mod since;
pub(crate) mod system_pods;
pub mod watched_updates;
pub(crate) mod webhook_turns;
