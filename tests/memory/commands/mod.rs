//! Single commands, their flags and their settings.

pub(super) mod backups;
pub(super) mod captured;
pub(super) mod compared;
pub(super) mod defrag;
pub(super) mod flags;
pub(super) mod nodes;
pub(super) mod rehearsed;
pub(super) mod service;
