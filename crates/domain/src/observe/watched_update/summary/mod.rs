//! The description of an update: its timeline, its end and its result.

pub(super) mod describe;
pub(super) mod ending;
pub(super) mod outcome;
pub(super) mod report;
pub(super) mod timeline;
