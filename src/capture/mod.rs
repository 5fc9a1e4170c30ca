//! Implements `pitstop capture`, which saves a cluster's state as a scenario for the simulator.
//!
//! It only reads from the cluster. Resources that it may not list are recorded in the file, so that an incomplete
//! capture is recognizable.

mod pack;
mod timing;

use crate::backend::clock;
use crate::backend::kube::Cluster;
use crate::backend::kube::extract::{Extracted, ListSource, OF_EVENTS, OF_PODS, SOURCES};
use crate::backend::state_file::write_atomic;
use crate::domain::report::{FailureKind, Report};
use crate::domain::text::count;
use crate::headless::{Exit, line, notice};
use crate::sim::scenario::captured::{FORMAT, Header, Unknown};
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

/// Captures the cluster and writes it to a file or standard output.
pub async fn capture(
    cluster: &Cluster,
    args: &CaptureArgs,
    state_dir: Option<&Path>,
) -> Result<Exit, Report> {
    let copy = read(cluster, args.anonymous, state_dir).await?;
    for unknown in &copy.header.unknown {
        notice(&format!("not in it: {}: {}", unknown.what, unknown.why));
    }
    let Some(path) = args.to.as_ref().filter(|path| path.as_os_str() != "-") else {
        for text in copy.lines() {
            line(&text)?;
        }
        return Ok(Exit::Done);
    };
    write(&copy, path).map_err(|error| {
        Report::new(FailureKind::Local, format!("{} cannot be written: {error}", path.display()))
            .hint("name another file with --to")
    })?;
    let (nodes, pods) = (copy.nodes(), copy.pods());
    line(&format!("{}, {} in {}", count(nodes, "node"), count(pods, "pod"), path.display()))?;
    line(&format!("  {}", crate::cmd!("pitstop demo --scenario {}", path.display())))?;
    Ok(Exit::Done)
}

/// Reads the cluster's state. If `state_dir` is given, its journals supply pod termination times.
pub async fn read(cluster: &Cluster, anonymous: bool, state_dir: Option<&Path>) -> Result<Packer, Report> {
    let taken = clock::rfc3339(clock::now());
    let context = if anonymous { String::new() } else { cluster.context().to_owned() };
    let version = cluster.version().await?;
    let mut packer = Packer::new(Header {
        format: FORMAT,
        taken,
        context,
        version,
        anonymous,
        unknown: Vec::new(),
        lines: 0,
    });
    gather(cluster, &OF_PODS, &mut packer).await?;
    for source in SOURCES.iter().chain([&OF_EVENTS]) {
        let Err(report) = gather(cluster, source, &mut packer).await else { continue };
        // Nodes are essential, and any error other than Forbidden would likely affect the remaining lists too.
        if source.kind == "Node" || report.kind != FailureKind::Forbidden {
            return Err(report);
        }
        packer.header.unknown.push(Unknown { what: source.words().to_owned(), why: report.line() });
    }
    if let Some(state_dir) = state_dir {
        packer.recall(state_dir, cluster.context());
    }
    packer.finish();
    Ok(packer)
}

async fn gather(cluster: &Cluster, source: &ListSource, packer: &mut Packer) -> Result<(), Report> {
    let begun = packer.mark();
    let mut take = |part| match part {
        Extracted::Object(object) => packer.take(object),
        Extracted::Anew => packer.back_to(begun),
    };
    cluster.extract(source, &mut take).await.map_err(Report::from)
}

/// Writes the capture atomically with mode 0600, because its names can be sensitive.
fn write(copy: &Packer, path: &Path) -> std::io::Result<()> {
    write_atomic(path, |out| copy.lines().try_for_each(|text| writeln!(out, "{text}")))
}
