//! `pitstop capture`: the state of a cluster as a file that is a scenario of the simulated one.
//!
//! Lists are read and nothing else is asked. What may not be read is named in the file, so that nobody takes a copy for more
//! than it is.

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

#[derive(Debug, Clone)]
pub struct CaptureArgs {
    /// The file; `None` = standard output.
    pub to: Option<PathBuf>,
    pub anonymous: bool,
}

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

/// Reads a copy of the cluster. `state_dir` = where earlier runs have their journals, which tell how long pods take to stop.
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
        // without nodes there is no copy; a connection that is gone would leave out all the rest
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

/// A file that is whole or not there, and that only its owner reads: names tell much about a company.
fn write(copy: &Packer, path: &Path) -> std::io::Result<()> {
    write_atomic(path, |out| copy.lines().try_for_each(|text| writeln!(out, "{text}")))
}
