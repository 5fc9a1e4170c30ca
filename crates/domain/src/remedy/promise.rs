//! The promise that a remedy causes no downtime. Each variant is the evidence for it.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoDowntime {
    /// The remedy evicts a pod only after it has seen an additional one become Ready.
    SuccessorFirst,
    /// The workload's rolling update removes no pod before its successor is Ready.
    RollingRestart,
    /// The table of operators says that this one allows the eviction only when that is safe.
    OperatorDecides,
    /// The remedy edits a PDB, and removes no pod.
    OnlyPdbChanges,
}

impl NoDowntime {
    /// Returns the effect of a remedy that does `action`.
    pub fn describe(self, action: &str) -> String {
        match self {
            Self::SuccessorFirst => format!("{action}; no downtime"),
            Self::RollingRestart => format!("{action}; no downtime if readiness probes work"),
            Self::OperatorDecides | Self::OnlyPdbChanges => format!("No downtime; {action}"),
        }
    }
}
