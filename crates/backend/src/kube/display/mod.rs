//! What is read in order to be shown or watched.

pub(super) mod describe;
pub(super) mod diagnostics;
pub(super) mod events;
pub(super) mod health;
mod images;
pub(super) mod inspect;
pub(super) mod manifest;
pub(super) mod observe;
pub(super) mod probe;
pub(super) mod usage;
