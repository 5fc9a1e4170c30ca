//! Settings that domain rules depend on, as plain data. The configuration file is parsed elsewhere.

use serde::{Deserialize, Serialize};

/// Defines which contexts are protected and whether changes are allowed at all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    pub read_only: bool,
    /// Glob patterns for the names of protected contexts.
    pub protected: Vec<String>,
    pub context: String,
}

impl Policy {
    /// Returns `true` if the context matches a protected pattern, ignoring case.
    pub fn is_protected(&self) -> bool {
        let context = self.context.to_lowercase();
        self.protected.iter().any(|glob| crate::base::text::matches_glob(&glob.to_lowercase(), &context))
    }
}

/// The steps that wait for confirmation in an interactive run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConfirmMode {
    /// Only actions, such as a drain or a reboot, and the first change after a warning.
    #[default]
    Actions,
    /// Every step, including those of an abort.
    Steps,
}
