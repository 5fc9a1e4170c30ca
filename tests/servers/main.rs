//! Tests against real servers on loopback: etcd, OpenSSH, BMCs, object stores, Prometheus and Alertmanager.
//! `tests/run` installs them.

#![expect(clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod etcd;
mod monitoring;
mod outcomes;
mod power;
mod secrets;
mod ssh;
mod stores;
