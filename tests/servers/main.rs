//! Tests against real servers on loopback: etcd, OpenSSH, BMCs, object stores, Prometheus and Alertmanager. `tests/run` installs them.

#![expect(clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod etcd;
mod monitoring;
mod outcomes;
#[path = "../support/ports.rs"]
mod ports;
mod power;
#[path = "../support/recipes.rs"]
mod recipes;
#[path = "../support/rows.rs"]
mod rows;
mod secrets;
#[path = "../support/served.rs"]
mod served;
mod ssh;
mod stores;
#[path = "../support/terminal.rs"]
#[expect(dead_code, reason = "some helpers are only used by the terminal tests")]
mod terminal;
#[path = "../support/test_case.rs"]
mod test_case;
#[path = "../support/test_env.rs"]
#[expect(dead_code, reason = "scenarios only run in the in-memory tests")]
mod test_env;
