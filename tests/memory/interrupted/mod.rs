//! Runs that are resumed, aborted or repeated.

pub(super) mod reconfigured;
pub(super) mod repeated;
pub(super) mod resume;
pub(super) mod stop_reason;
