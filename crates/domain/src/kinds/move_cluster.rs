//! The `move` run, a manual checklist for migrating to another cluster.

use super::{DEFAULT_RULES, KindRules};

/// The rules for `move`.
pub(super) static RULES: KindRules = KindRules {
    name: "move",
    about: "To another cluster in the place of this one, by its context: what can be looked at is, the rest you do and confirm; the journal keeps it",
    prompt: "Move to another cluster",
    command: "pitstop run move",
    result: |_| "each of its parts was confirmed or skipped".to_owned(),
    confirms_each_step: true,
    needs_api: false,
    ..DEFAULT_RULES
};
