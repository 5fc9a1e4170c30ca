//! Whether something is up, down or not observable, and how that is known.

use super::feed::Source;
use crate::base::time::Stamp;
use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Presence {
    Up,
    /// Something that responds has reported the outage. Silence alone is no evidence.
    Down,
    /// It may be up or down. That refuses a reboot, but is not an outage.
    Unobservable,
}

/// A presence with its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Sighting {
    pub presence: Presence,
    /// The source that reported it or, if it is unobservable, that failed.
    pub source: Source,
    /// When it was last known to be up, if ever.
    pub last_up: Option<Stamp>,
}
