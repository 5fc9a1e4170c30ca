//! Remembers which runs need no attention, so that their journals are not opened again.
//!
//! The file is only a cache. Each line has a run's ID and the length of its journal, which changes if the run
//! is resumed.

use pitstop_backend::input_file;
use pitstop_backend::state_file::write_atomic;
use std::collections::HashSet;
use std::path::{Path, PathBuf};

pub(super) struct SettledRuns {
    path: PathBuf,
    stored: HashSet<String>,
    current: Vec<String>,
    has_additions: bool,
}

impl SettledRuns {
    pub(super) fn load(state_dir: &Path) -> Self {
        let path = state_dir.join("settled-runs.v1");
        let stored = input_file::read_text(&path, input_file::STATE)
            .unwrap_or_default()
            .lines()
            .map(str::to_owned)
            .collect();
        Self { path, stored, current: Vec::new(), has_additions: false }
    }

    /// Returns whether the run is known to be settled, and keeps its line if so.
    pub(super) fn confirm(&mut self, id: &str, length: u64) -> bool {
        let Some(line) = self.stored.take(&format!("{length} {id}")) else { return false };
        self.current.push(line);
        true
    }

    pub(super) fn add(&mut self, id: &str, length: u64) {
        self.current.push(format!("{length} {id}"));
        self.has_additions = true;
    }

    /// Stores the runs that were confirmed or added. A failure only costs time.
    pub(super) fn save(self) {
        if self.has_additions {
            drop(write_atomic(&self.path, |out| out.write_all(self.current.join("\n").as_bytes())));
        }
    }
}
