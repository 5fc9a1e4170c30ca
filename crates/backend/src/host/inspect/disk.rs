//! Read-only queries about a host's file systems.

use crate::host::Hosts;
use crate::{Error, Result};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::{FailureKind, NodeRow};

impl Hosts {
    /// Returns the free bytes on the file system of the absolute `path`. Uses sudo only if the SSH user lacks
    /// access.
    pub(crate) async fn free_space(&self, node: &NodeRow, path: &str) -> Result<u64> {
        let target = self.target(node);
        let df = ["df", "-Pk", path];
        let table = match self.read_stdout(&target, &df).await {
            Err(error) if error.kind == FailureKind::Refused => {
                self.read_stdout(&target, &self.as_root(&target, &df).await?).await.map_err(|_| error)?
            }
            table => table?,
        };
        let available =
            table.lines().last().and_then(|row| row.split_whitespace().nth(3)?.parse::<u64>().ok());
        available.map(|kib| kib.saturating_mul(1024)).ok_or_else(|| {
            Error::unexpected("run `df` on", target.label(), "its output has no free space column")
        })
    }

    /// Lists, as root, the paths in the absolute directory `dir` whose names match the glob `pattern`.
    pub(crate) async fn find_files(&self, node: &NodeRow, dir: &str, pattern: &str) -> Result<Vec<String>> {
        let target = self.target(node);
        let find = self.as_root(&target, &["find", dir, "-maxdepth", "1", "-name", pattern]).await?;
        let output = self.read_stdout(&target, &find).await?;
        Ok(output.lines().filter(|line| line.starts_with(dir)).map(sanitize).collect())
    }
}
