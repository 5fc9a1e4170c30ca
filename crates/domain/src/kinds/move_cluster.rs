//! The `move` run, a manual checklist for migrating to another cluster.

use super::{KindRules, PLAIN};

/// The rules for `move`.
pub(super) static RULES: KindRules = KindRules {
    name: "move",
    about: "To another cluster in the place of this one, by its context: what can be looked at is, the rest you do and confirm; the journal keeps it",
    asks: "Move to another cluster",
    command: "pitstop run move",
    result: |_| "each of its parts was confirmed or skipped".to_owned(),
    goes_in_steps: true,
    needs_api: false,
    ..PLAIN
};
