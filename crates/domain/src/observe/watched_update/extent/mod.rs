//! Whether there is an update, who drives it, what it aims at, and which nodes it includes.

pub(super) mod driver;
pub(super) mod evidence;
pub(super) mod facts;
pub(super) mod fleet;
pub(super) mod missed;
pub(super) mod queue;
pub(super) mod scope;
pub(super) mod target;
