//! What is stored about runs, on disk and in the cluster: the journal, its copy, the lock and the published
//! status.

pub mod attach;
pub mod change_status;
pub mod checkpoint;
pub mod copier;
pub mod event_log;
pub mod handover;
pub mod journal;
pub mod leftovers;
pub mod lock;
pub mod observed_state;
pub mod outage;
pub mod remote_runs;
pub mod report;
pub mod simulations;
pub mod snapshots;
pub mod spec;
pub mod surge_records;
pub mod unfinished;
pub(crate) mod untrusted;
