//! Contract tests for the API server behavior that pitstop relies on.
//!
//! The tests run against the in-memory simulator, or against a real cluster if `PITSTOP_TEST_KUBECONFIG`
//! points to its kubeconfig. A real cluster needs only an API server and etcd: the tests bind pods through
//! their spec, make them Ready through `/status` and delete them with a grace period of 0. If no controller
//! computes PDB status, a test writes it directly and prints what it could not check.
//!
//! Each test creates its own namespace and Node, and removes both afterwards.

#![expect(clippy::print_stdout, reason = "reports skipped assertions")]

mod budgets;
mod evictions;
mod fixture;
mod nodes;
mod reads;
mod watches;
mod writes;
