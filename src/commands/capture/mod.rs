//! Implements `pitstop capture`, which saves a cluster's state as a scenario for the simulator.
//!
//! It only reads from the cluster. Resources that it may not list are recorded in the file, so that an
//! incomplete capture is recognizable.

mod pack;
mod timing;

use super::connect;
use crate::backend::kube::read::extract::{EVENT_SOURCE, Extracted, ListSource, POD_SOURCE, SOURCES};
use crate::backend::state_file::write_atomic;
use crate::backend::{Cluster, clock};
use crate::cli::GlobalFlags;
use crate::domain::base::text::pluralize;
use crate::domain::{Exit, Failure, FailureKind};
use crate::output::{print_line, print_notice};
use crate::setup::Environment;
use crate::sim::scenario::captured::{FORMAT_VERSION, Header, Unknown};
use pack::Packer;
use std::path::{Path, PathBuf};

/// Options for `pitstop capture`.
#[derive(Debug, Clone)]
pub struct CaptureArgs {
    /// The output file, or `None` for standard output.
    pub to: Option<PathBuf>,
    /// Whether to anonymize names.
    pub anonymous: bool,
}

/// Implements `pitstop capture`.
pub(super) async fn execute(global: &GlobalFlags, args: &CaptureArgs) -> Result<Exit, Failure> {
    let environment = Environment::new(global)?;
    // A capture only reads, so give it a client that cannot write.
    let cluster = connect(&environment).await?.cluster.read_only();
    capture(&cluster, args, Some(&environment.state_dir)).await
}

/// Captures the cluster and writes it to a file or standard output.
pub async fn capture(
    cluster: &Cluster,
    args: &CaptureArgs,
    state_dir: Option<&Path>,
) -> Result<Exit, Failure> {
    let packer = read_cluster(cluster, args.anonymous, state_dir).await?;
    for unknown in &packer.header.unknown {
        print_notice(&format!("could not capture {}: {}", unknown.what, unknown.why));
    }

    let Some(path) = args.to.as_ref().filter(|path| path.as_os_str() != "-") else {
        packer.lines().try_for_each(|text| print_line(&text))?;
        return Ok(Exit::Done);
    };

    write_file(&packer, path).map_err(|error| {
        Failure::new(FailureKind::Local, format!("could not write {}: {error}", path.display()))
            .with_hint("specify another file with --to")
    })?;

    let nodes = pluralize(packer.node_count(), "node");
    let pods = pluralize(packer.pod_count(), "pod");
    print_line(&format!("saved {nodes} and {pods} to {}", path.display()))?;
    print_line(&format!("  {}", crate::cmd!("pitstop demo --scenario {}", path.display())))?;
    Ok(Exit::Done)
}

/// Reads the cluster's state. If `state_dir` is given, its journals supply pod termination times.
pub async fn read_cluster(
    cluster: &Cluster,
    anonymous: bool,
    state_dir: Option<&Path>,
) -> Result<Packer, Failure> {
    let taken = clock::rfc3339(clock::now());
    let context = if anonymous { String::new() } else { cluster.context().to_owned() };
    let version = cluster.version().await?;
    let header = Header { format: FORMAT_VERSION, taken, context, version, anonymous, ..Header::default() };
    let mut packer = Packer::new(header);
    list_into(cluster, &POD_SOURCE, &mut packer).await?;

    for source in SOURCES.iter().chain([&EVENT_SOURCE]) {
        let Err(failure) = list_into(cluster, source, &mut packer).await else { continue };
        // Nodes are essential, and any error other than Forbidden would likely affect the remaining lists
        // too.
        if source.kind == "Node" || failure.kind != FailureKind::Forbidden {
            return Err(failure);
        }
        packer.header.unknown.push(Unknown { what: source.label().to_owned(), why: failure.to_line() });
    }

    if let Some(state_dir) = state_dir {
        packer.load_stop_times(state_dir, cluster.context());
    }
    packer.finish();
    Ok(packer)
}

async fn list_into(cluster: &Cluster, source: &ListSource, packer: &mut Packer) -> Result<(), Failure> {
    let checkpoint = packer.checkpoint();
    let mut on_item = |item| match item {
        Extracted::Object(object) => packer.add(object),
        Extracted::Restart => packer.rollback(checkpoint),
    };
    cluster.extract(source, &mut on_item).await.map_err(Failure::from)
}

/// Writes the capture atomically with mode 0600, because its names can be sensitive.
fn write_file(packer: &Packer, path: &Path) -> std::io::Result<()> {
    write_atomic(path, |out| packer.lines().try_for_each(|text| writeln!(out, "{text}")))
}
