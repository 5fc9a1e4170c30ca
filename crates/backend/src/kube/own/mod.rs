//! pitstop's own objects: the lock, journal copies, the status, Jobs and host pods.

pub(super) mod aborts;
pub(super) mod brakes;
pub(super) mod host_pod;
pub(super) mod job_config;
pub(super) mod jobs;
pub(super) mod journal_copies;
pub(super) mod lease;
pub(super) mod run_status;
pub(super) mod watchdog;
