//! The `move` run, a manual checklist for migrating to another cluster.

use super::{DEFAULT_RULES, KindRules};

/// The rules for `move`.
pub(super) static RULES: KindRules = KindRules {
    name: "move",
    about: "Migrate to another cluster, specified by context. Runs the automated checks, prompts for the manual steps \
         and records both in the journal",
    prompt: "Migrate to another cluster",
    command: "pitstop move",
    result: |_| "all steps were confirmed or skipped".to_owned(),
    confirms_each_step: true,
    needs_api: false,
    ..DEFAULT_RULES
};
