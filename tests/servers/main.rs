//! Tests against real servers on loopback: etcd, OpenSSH, BMCs and object stores. `tests/run` installs them.

#![expect(clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod ended;
mod etcd;
#[path = "../support/ports.rs"]
mod ports;
mod power;
#[path = "../support/rows.rs"]
mod rows;
mod secrets;
#[path = "../support/served.rs"]
mod served;
mod ssh;
#[path = "../support/stage.rs"]
#[expect(dead_code, reason = "stories are played in memory")]
mod stage;
mod stores;
#[path = "../support/story.rs"]
mod story;
#[path = "../support/terminal.rs"]
#[expect(dead_code, reason = "the tests of the terminal need more of it")]
mod terminal;
