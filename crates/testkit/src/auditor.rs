//! Checks the safety invariants at the end of every test that uses a simulated cluster.

use crate::history::{Fact, Goal, History, ProcessNumber, RunNumber};
use crate::invariants;
use parking_lot::Mutex;
use pitstop::domain::RunId;
use pitstop::engine::Backends;
use pitstop::sim;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The audit of each test environment, by its directory. Tests derive the backends of several users from one
/// environment, and this leads from any of them to the history, so that no run goes unrecorded.
static AUDITS: Mutex<BTreeMap<PathBuf, Arc<Audit>>> = Mutex::new(BTreeMap::new());

/// The history of one cluster, and the numbering of its runs and processes.
pub(crate) struct Audit {
    pub history: History,
    pub control_planes: Vec<String>,
    runs: Mutex<Vec<Option<RunId>>>,
    processes: AtomicUsize,
}

impl Audit {
    pub fn of(backends: &Backends) -> Arc<Self> {
        let audits = AUDITS.lock();
        let settings = &backends.settings;
        let mut dirs = settings.state_dir.ancestors().chain(settings.snapshot_dir.ancestors());
        dirs.find_map(|dir| audits.get(dir).cloned()).expect("backends of a TestEnv")
    }

    pub fn confirm(&self, goal: Goal, nodes: Vec<String>, max_unavailable: Option<usize>) -> RunNumber {
        let mut runs = self.runs.lock();
        let run = runs.len();
        runs.push(None);
        self.history.add(Fact::Confirmed { run, goal, nodes, max_unavailable });
        run
    }

    pub fn name_run(&self, run: RunNumber, id: RunId) {
        self.runs.lock()[run] = Some(id);
    }

    pub fn find_run(&self, id: &RunId) -> Option<RunNumber> {
        self.runs.lock().iter().position(|known| known.as_ref() == Some(id))
    }

    pub fn start_process(&self, run: RunNumber) -> ProcessNumber {
        let process = self.processes.fetch_add(1, Ordering::Relaxed);
        self.history.add(Fact::Started { process, run });
        process
    }
}

/// Records the history of a cluster, and panics when dropped if that violates an invariant.
pub struct Auditor {
    dir: PathBuf,
    excused: Mutex<Vec<String>>,
}

impl Auditor {
    /// Starts the audit of the environment that keeps its files in `dir`.
    pub fn start(sim: &sim::Cluster, dir: &Path) -> Self {
        let control_planes = sim.machines().iter().filter(|machine| machine.is_control_plane());
        let audit = Audit {
            history: History::record(sim),
            control_planes: control_planes.map(|machine| machine.name().to_owned()).collect(),
            runs: Mutex::default(),
            processes: AtomicUsize::new(0),
        };
        AUDITS.lock().insert(dir.to_owned(), Arc::new(audit));
        Self { dir: dir.to_owned(), excused: Mutex::default() }
    }

    pub fn history(&self) -> History {
        AUDITS.lock()[&self.dir].history.clone()
    }

    /// Allows one class of violation, in a test whose user gives up that guarantee.
    pub fn excuse(&self, class: &str) {
        self.excused.lock().push(class.to_owned());
    }
}

impl Drop for Auditor {
    fn drop(&mut self) {
        let audit = AUDITS.lock().remove(&self.dir);
        if std::thread::panicking() {
            return;
        }
        let mut violations = invariants::check(&audit.expect("an audit").history.entries());
        violations.retain(|violation| !self.excused.lock().contains(&violation.class));
        assert_eq!(violations, [], "pitstop broke a safety guarantee");
    }
}
