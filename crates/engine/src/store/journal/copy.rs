//! Reads the blob that [`JournalPacker`](super::JournalPacker) stores in the cluster, and installs its
//! journals on this machine.

use super::import::{Allowance, ImportedLine, MAX_COPY_MEMORY, import_lines};
use super::{Record, directory, io_failure, node_runs, record};
use crate::store::untrusted::Rejection;
use pitstop_backend::state_file::{create_private_dir, write_atomic};
use pitstop_domain::{Failure, RunId};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The journals of a run and its node runs, as read from the cluster. They consist only of [`ImportedLine`]s.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JournalCopy {
    /// The top-level run comes first.
    parts: Vec<(RunId, String)>,
    /// The index of each run in `parts`.
    positions: BTreeMap<RunId, usize>,
    /// The origin of the copy, for use in messages.
    origin: PathBuf,
}

/// Builds the failure for a copy that is rejected. Its kind is `Local` if a newer version may be able to read
/// it.
fn unreadable(origin: &str, rejection: Rejection) -> Failure {
    let hint = "resume or abort the run on the machine where it was started";
    match rejection {
        Rejection::Unsupported(_) => failure!(Local, "cannot read {origin}: {rejection}")
            .with_hint(format!("upgrade pitstop, or {hint}")),
        _ => failure!(Unexpected, "cannot read {origin}: {rejection}").with_hint(hint),
    }
}

impl JournalCopy {
    /// Decompresses and validates a copy. Context names differ between machines, so each header's context is
    /// replaced with `context`.
    pub fn unpack(bytes: &[u8], context: &str, origin: &str) -> Result<Arc<Self>, Failure> {
        Self::unpack_within(bytes, context, origin, &mut Allowance::new(MAX_COPY_MEMORY))
    }

    /// Like [`Self::unpack`], for a copy that shares the memory limit with others.
    pub(crate) fn unpack_within(
        bytes: &[u8],
        context: &str,
        origin: &str,
        allowance: &mut Allowance,
    ) -> Result<Arc<Self>, Failure> {
        let mut copy = Self { origin: origin.into(), ..Self::default() };
        import_lines(bytes, context, allowance, |line| copy.push(line))
            .map_err(|rejection| unreadable(origin, rejection))?;
        if copy.parts.is_empty() {
            return Err(unreadable(origin, Rejection::Damaged("it is empty".to_owned())));
        }
        for (_, text) in &mut copy.parts {
            text.shrink_to_fit();
        }
        Ok(Arc::new(copy))
    }

    fn push(&mut self, line: ImportedLine) -> Result<(), Rejection> {
        if let Some(run) = line.header_of.filter(|run| self.parts.last().is_none_or(|(last, _)| last != run))
        {
            if self.positions.insert(run.clone(), self.parts.len()).is_some() {
                return Err(Rejection::Damaged(format!("it contains run {run} twice")));
            }
            self.parts.push((run, String::new()));
        }
        let Some((_, text)) = self.parts.last_mut() else {
            return Err(Rejection::Damaged("not a pitstop journal".to_owned()));
        };
        text.push_str(&line.text);
        text.push('\n');
        Ok(())
    }

    fn parse(self: &Arc<Self>, position: usize) -> Result<Record, Failure> {
        let mut record = record::parse(&self.origin, self.parts[position].1.as_bytes(), false)?;
        if record.is_torn {
            let reason = Rejection::Damaged("its last line is invalid".to_owned());
            return Err(unreadable(&self.origin.to_string_lossy(), reason));
        }
        record.copy = Some(self.clone());
        Ok(record)
    }

    /// Parses the journal of the top-level run.
    pub fn record(self: &Arc<Self>) -> Result<Record, Failure> {
        self.parse(0).map(node_runs::attach)
    }

    /// Returns the IDs of the journals in this copy, starting with the top-level run.
    pub fn runs(&self) -> impl Iterator<Item = &RunId> {
        self.parts.iter().map(|(run, _)| run)
    }

    /// Parses the journal of a roll's node run. Returns `None` if this copy does not contain it.
    pub fn node_run(self: &Arc<Self>, run: &RunId) -> Result<Option<Record>, Failure> {
        self.positions.get(run).map(|position| self.parse(*position)).transpose()
    }

    /// Writes the journals to the state directory so that the run can be resumed here, and returns the path
    /// of the top-level one.
    ///
    /// An existing journal is replaced only if another process has resumed its run since. The old file is
    /// kept under another name.
    pub fn install(&self, state_dir: &Path) -> Result<PathBuf, Failure> {
        let directory = directory(state_dir);
        create_private_dir(&directory).map_err(io_failure(&directory, "created"))?;

        let path_of = |run: &RunId| directory.join(format!("{run}.jsonl"));
        for (run, text) in &self.parts {
            let path = path_of(run);
            if path.exists() {
                let copy = record::parse(&self.origin, text.as_bytes(), false)?;
                if super::read(&path).is_ok_and(|local| local.is_alive || !copy.is_ahead_of(&local)) {
                    continue;
                }
                let backup_path = path.with_extension(format!("{}.before", copy.last_header().at.0));
                std::fs::rename(&path, backup_path).map_err(io_failure(&path, "backed up"))?;
            }
            write_atomic(&path, |out| out.write_all(text.as_bytes()))
                .map_err(io_failure(&path, "written"))?;
        }
        Ok(path_of(&self.parts[0].0))
    }
}
