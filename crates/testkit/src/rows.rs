//! Node rows and permits for backend tests.

pub use crate::permits::permit;
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::cluster::node::{NodeRow, Readiness};

/// Returns a Ready control-plane node with the given address.
pub fn node(name: &str, address: &str) -> NodeRow {
    NodeRow {
        uid: format!("uid-{name}"),
        roles: vec!["control-plane".to_owned()],
        readiness: Readiness::Ready,
        address: Some(address.to_owned()),
        ..NodeRow::placeholder(NodeName::from(name))
    }
}
