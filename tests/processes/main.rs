//! Tests that run the real binary as a separate process: non-interactively, in a terminal, and killed at
//! arbitrary points.

#![expect(clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod certificates;
mod cluster_data;
mod headless;
mod inputs;
mod kills;
mod kubectl;
mod large_lists;
mod output;
mod panics;
mod pasted;
mod power_kills;
mod preflight;
mod pty;
mod released;
mod roll_kills;
mod runner;
mod runner_outputs;
mod safeguards;
mod upgrade_kills;
mod watch;
