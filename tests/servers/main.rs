//! Tests against real servers on loopback: etcd, OpenSSH, BMCs and object stores. `tests/run` installs them.

#![expect(clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod etcd;
mod outcomes;
#[path = "../support/ports.rs"]
mod ports;
mod power;
#[path = "../support/rows.rs"]
mod rows;
mod secrets;
#[path = "../support/served.rs"]
mod served;
mod ssh;
mod stores;
#[path = "../support/terminal.rs"]
#[expect(dead_code, reason = "the tests of the terminal need more of it")]
mod terminal;
#[path = "../support/test_case.rs"]
mod test_case;
#[path = "../support/test_env.rs"]
#[expect(dead_code, reason = "stories are played in memory")]
mod test_env;
