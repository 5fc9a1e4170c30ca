//! The `pitstop` binary's own code: the command line, configuration, commands and the terminal runtime.
//!
//! The library target exists for the integration tests and benchmarks, and has no stable API.
//! `docs/architecture.md` describes the crates and how a key press becomes an API call.

pub mod cli;
pub mod commands;
pub mod config;
pub mod logging;
pub mod output;
pub mod panic;
pub mod setup;
mod signals;
#[cfg(test)]
mod tests;
pub mod tui;

pub use pitstop_backend as backend;
pub use pitstop_console as console;
pub use pitstop_domain as domain;
pub use pitstop_domain::cmd;
pub use pitstop_engine as engine;
pub use pitstop_etcd_api as proto;
pub use pitstop_sim as sim;
