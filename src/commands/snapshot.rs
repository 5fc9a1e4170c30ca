//! `pitstop snapshot`: takes and verifies an etcd snapshot.

use super::connect;
use super::run::{self, request, run_options};
use crate::backend::store::Location;
use crate::cli::{GlobalFlags, Output};
use crate::config;
use crate::domain::{DrainOptions, Exit, Failure, Kind, LockChoice};
use crate::engine::node_cache;
use crate::setup::Environment;

/// Implements `pitstop snapshot`.
pub(super) async fn execute(
    global: &GlobalFlags,
    hosts: &[String],
    to: Option<Location>,
    output: Output,
) -> Result<Exit, Failure> {
    let cwd = std::env::current_dir().unwrap_or_default();
    let absolute = |to| match to {
        Location::Directory(dir) => Location::Directory(config::resolve_path(&dir, &cwd)),
        bucket @ Location::Bucket(_) => bucket,
    };
    let environment = Environment { snapshot_to: to.map(absolute), ..Environment::new(global)? };
    let options = run_options(global, &environment, true, false, output)?;
    let request = request::new_request(Kind::Snapshot, &[], DrainOptions::default(), LockChoice::Take);
    let backends = connect(&environment).await?;
    node_cache::set_control_plane_hosts(&backends, &request::parse_node_names(hosts)?);
    let policy = environment.policy(&backends.cluster);
    run::run(backends, &policy, request, &options).await
}
