//! The reasons for which a run stops advancing automatically.
//!
//! To add one, add a variant to [`Hold`], give it a text and a [`HoldReason`], and pass it to the driver's
//! `hold`.

use super::RunChange;
use crate::base::ids::NodeName;
use crate::base::time::format_duration;
use crate::run::plan::StepKind;
use crate::run::window::WindowState;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// Why a run needs a decision before it continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hold {
    StepWarned {
        step: StepKind,
        message: String,
    },
    /// The final check of a node of a roll had a warning.
    NodeWarned {
        node: NodeName,
        message: String,
    },
    /// The run of a node has failed or is waiting. `reason` is that of its own hold, if it has one.
    NodeStopped {
        node: NodeName,
        cause: String,
        reason: Option<HoldReason>,
        has_failed: bool,
    },
    WindowClosed(WindowState),
    WindowTooShort {
        node: NodeName,
        estimate: String,
        closes: String,
        remaining: Duration,
    },
    /// The probes' error budget is exhausted, or they have no baseline.
    Probes(String),
    /// The canary is done, and someone has to verify it.
    Canary {
        node: NodeName,
        is_clean: bool,
    },
    /// Something outside the roll has kept the next node from starting for too long.
    Stalled {
        cause: String,
        lasted: Duration,
    },
    /// The findings from an earlier node still apply.
    NotRecovered(Vec<String>),
    HandoverFailed(String),
}

enum_table! {
    /// The stored form of a [`Hold`]. Decisions depend on this, and never on the text.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum HoldReason {
        Warning => true,
        NodeStopped => false,
        Window => false,
        Probes => true,
        Canary => false,
        Stalled => false,
        NotRecovered => true,
        HandoverFailed => false,
        /// Another version wrote the event.
        #[default]
        #[serde(other)]
        Unknown => false,
    }

    /// Returns whether the hold is a finding even if the run then completes.
    pub fn outlasts_run(self) -> bool;
}

impl Hold {
    pub fn reason(&self) -> HoldReason {
        match self {
            Self::StepWarned { .. } | Self::NodeWarned { .. } => HoldReason::Warning,
            // A window that stops one node stops the whole roll.
            Self::NodeStopped { reason: Some(HoldReason::Window), .. }
            | Self::WindowClosed(_)
            | Self::WindowTooShort { .. } => HoldReason::Window,
            Self::NodeStopped { .. } => HoldReason::NodeStopped,
            Self::Probes(_) => HoldReason::Probes,
            Self::Canary { .. } => HoldReason::Canary,
            Self::Stalled { .. } => HoldReason::Stalled,
            Self::NotRecovered(_) => HoldReason::NotRecovered,
            Self::HandoverFailed(_) => HoldReason::HandoverFailed,
        }
    }

    /// Returns the event that reports this hold at the step with index `step`.
    pub fn at(&self, step: usize) -> RunChange {
        let is_repeat = matches!(
            self,
            Self::StepWarned { .. } | Self::NodeWarned { .. } | Self::NodeStopped { has_failed: true, .. }
        );
        RunChange::Held { step, why: self.to_string(), reason: self.reason(), is_repeat }
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StepWarned { step, message } => {
                write!(f, "{} finished with a warning: {message}", step.label())
            }
            Self::NodeWarned { node, message } => write!(f, "{node} finished with a warning: {message}"),
            Self::NodeStopped { node, cause, .. } => write!(f, "{node}: {cause}"),
            Self::WindowClosed(window) => f.write_str(&window.describe()),
            Self::WindowTooShort { node, estimate, closes, remaining } => write!(
                f,
                "the node run for {node} would not finish within the maintenance window: it takes {estimate}, and the \
                 window closes at {closes} (in {})",
                format_duration(*remaining)
            ),
            Self::Probes(alarm) => f.write_str(alarm),
            Self::Canary { node, is_clean } => {
                let warning = if *is_clean { "" } else { ", but its final check had a warning" };
                write!(f, "canary {node} is done{warning}. Verify it before continuing")
            }
            Self::Stalled { cause, lasted } => {
                write!(f, "{cause}; unchanged for {}", format_duration(*lasted))
            }
            Self::NotRecovered(findings) => {
                write!(f, "the cluster has not recovered from an earlier node: {}", findings.join("; "))
            }
            Self::HandoverFailed(cause) => write!(f, "the handover failed: {cause}"),
        }
    }
}
