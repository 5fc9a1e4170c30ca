//! Checks the safety invariants at the end of every test that uses a simulated cluster.

use crate::history::History;
use crate::invariants;
use parking_lot::Mutex;
use pitstop::sim;

/// Records the history of a cluster, and panics when dropped if that violates an invariant.
pub struct Auditor {
    history: History,
    excused: Mutex<Vec<&'static str>>,
}

impl Auditor {
    pub fn start(sim: &sim::Cluster) -> Self {
        Self { history: History::record(sim), excused: Mutex::default() }
    }

    /// Allows one class of violation, in a test whose user gives up that guarantee.
    pub fn excuse(&self, class: &'static str) {
        self.excused.lock().push(class);
    }
}

impl Drop for Auditor {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        let mut violations = invariants::check(&self.history.entries());
        violations.retain(|violation| !self.excused.lock().contains(&violation.class.as_str()));
        assert_eq!(violations, [], "pitstop broke a safety guarantee");
    }
}
