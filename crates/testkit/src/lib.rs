//! What the test suites and the benchmarks share: clusters to test against, drivers, and the safety
//! invariants.

#![expect(
    clippy::expect_used,
    clippy::panic,
    clippy::missing_panics_doc,
    reason = "a test fails by panicking"
)]

pub mod auditor;
pub mod bad_update;
pub mod console;
pub mod driver;
pub mod env;
pub mod etcd;
pub mod facts;
mod forecast;
pub mod history;
pub mod invariants;
pub mod large_roll;
pub mod link;
pub mod permits;
pub mod ports;
mod process;
pub mod recipes;
pub mod requirements;
pub mod rows;
pub mod scenario;
pub mod served;
pub mod steps;
pub mod terminal;
pub mod test_case;
pub mod user;
pub mod witness;

pub use driver::RunDriver;
pub use requirements::{sized, sweep};
pub use user::User;
