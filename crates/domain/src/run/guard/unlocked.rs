//! The confirmation level for a run without the maintenance lock.

use super::ConfirmLevel;

/// Requires the user to also type `unlocked`, because another console could start maintenance concurrently.
pub(super) fn without_lock(level: ConfirmLevel) -> ConfirmLevel {
    match level {
        ConfirmLevel::TypeName(name) => ConfirmLevel::TypeName(format!("{name} unlocked")),
        ConfirmLevel::TypeContext(context) => ConfirmLevel::TypeContext(format!("{context} unlocked")),
        ConfirmLevel::Key => ConfirmLevel::TypeName("unlocked".to_owned()),
    }
}
