//! In-process integration tests of the engine and the console against the simulated cluster. Most use a
//! paused clock, which advances whenever all tasks are idle.

#![expect(clippy::expect_used, clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod animations;
mod autoscaler;
mod commands;
mod console;
mod contract;
mod detach;
mod display;
mod handover;
mod hazards;
mod hosts;
mod interrupted;
mod node_state;
mod prepare;
mod printed;
mod rbac;
mod render;
mod resolve;
mod roll;
mod runner;
mod runs;
mod safety;
mod scenarios;
mod screens;
mod stops;
mod summary;
mod watch;
mod workloads;
