//! Fixtures shared by the engine's unit tests.

use crate::setup::settings::{BackupOptions, Settings, Timing};
use pitstop_domain::{NodeName, NodeRow, Step, StepKind};
use std::path::PathBuf;
use std::time::Duration;

/// Returns a sample node with the given name and role.
pub(crate) fn node(name: &str, role: &str) -> NodeRow {
    NodeRow {
        name: name.into(),
        uid: format!("uid-{name}"),
        roles: vec![role.into()],
        boot_id: "boot-1".into(),
        machine_id: "machine-1".into(),
        address: Some("10.0.0.11".into()),
        ..pitstop_domain::cluster::node::sample()
    }
}

/// Returns default settings for the `sim` context.
pub(crate) fn settings() -> Settings {
    Settings {
        context: "sim".into(),
        holder: "ann@desk".into(),
        lease_namespace: "kube-system".into(),
        snapshot_dir: PathBuf::from("/snaps"),
        backup: BackupOptions::default(),
        state_dir: PathBuf::from("/state"),
        timing: Timing::default(),
        service: crate::setup::service::ServiceOptions::default(),
        components: Vec::new(),
        confirm: pitstop_domain::run::config::ConfirmMode::default(),
        runner: None,
    }
}

/// Returns a step of the given kind on `node`, with a one-minute timeout.
pub(crate) fn step(kind: StepKind, node: &str) -> Step {
    Step {
        node: Some(NodeName::from(node)),
        timeout: Duration::from_mins(1),
        ..Step::new(kind, kind.name().to_owned(), String::new())
    }
}
