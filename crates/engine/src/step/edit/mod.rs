//! Temporary edits and their undo, for surges and remedies.

pub(crate) mod ownership;
pub(crate) mod record;
pub(crate) mod restore;
pub(crate) mod rollout;
pub(crate) mod scale;
pub(crate) mod temporary;
