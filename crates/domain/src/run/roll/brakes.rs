//! The marks with which anyone who has kubectl can hold back a roll. A pause or an exclusion is a label or an
//! annotation.

use super::RollAction;
use crate::base::ids::{NodeName, RunId};
use crate::base::text::prefixed;
use crate::base::version::Version;
use crate::cluster::node::NodeRow;
use crate::cmd;
use serde::{Deserialize, Serialize};

/// Pauses every roll and upgrade if it is set on the maintenance namespace or on the Lease in it.
pub const PAUSE_ANNOTATION: &str = "pitstop.dev/paused";
/// Pauses only the roll that holds the Lease, and names the user who paused it. It is removed with the lock.
pub const RUN_PAUSE_ANNOTATION: &str = "pitstop.dev/paused-by";
/// Approves the control-plane node that it names, if it is set on the Lease while a roll waits for that node.
pub const APPROVE_ANNOTATION: &str = "pitstop.dev/approve";
/// Excludes a node from every roll and upgrade.
pub const EXCLUDE_LABEL: &str = "pitstop.dev/exclude";

/// What keeps a roll from starting its next node until a person acts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Brake {
    /// The pause annotation is set, and no node is in progress.
    Paused,
    /// A control-plane node awaits approval.
    Approval,
}

/// Returns whether a value of the pause annotation or the exclude label turns it on. A typo must not release
/// a brake, so every value but `false` does.
pub fn is_engaged(value: &str) -> bool {
    !value.trim().eq_ignore_ascii_case("false")
}

/// How a pause or an exclusion is set. The two are easily confused in an incident, so both work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Label,
    Annotation,
}

impl Form {
    fn kubectl_verb(self) -> &'static str {
        match self {
            Self::Label => "label",
            Self::Annotation => "annotate",
        }
    }
}

/// A pause that is set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pause {
    pub namespace: String,
    /// Whether the annotation is on the Lease, as opposed to the namespace.
    pub is_on_lease: bool,
    pub form: Form,
    /// The annotation's value.
    pub reason: String,
    /// The roll that `pitstop runs pause` paused, if the pause is not for all rolls. `reason` is then the
    /// user.
    pub run: Option<RunId>,
}

impl Pause {
    /// Describes where the annotation is and what it says.
    pub fn summary(&self) -> String {
        if self.run.is_some() {
            return format!("the roll was paused by {:.200}", self.reason);
        }
        let namespace = &self.namespace;
        let object = if self.is_on_lease {
            format!("Lease {namespace}/pitstop")
        } else {
            format!("namespace {namespace}")
        };
        let reason =
            (!matches!(self.reason.as_str(), "" | "true")).then(|| format!("({:.200})", self.reason));
        format!("rolls are paused by {PAUSE_ANNOTATION} on {object}{}", prefixed(" ", reason))
    }

    /// Returns the instruction that ends the pause.
    pub fn hint(&self) -> String {
        let removal = format!("{PAUSE_ANNOTATION}-");
        let command = if let Some(run) = &self.run {
            cmd!("pitstop runs resume {}", run)
        } else if self.is_on_lease {
            cmd!("kubectl -n {} {} lease pitstop {}", self.namespace, self.form.kubectl_verb(), removal)
        } else {
            cmd!("kubectl {} namespace {} {}", self.form.kubectl_verb(), self.namespace, removal)
        };
        format!("to continue, run {command}")
    }

    /// Describes the pause and how to end it.
    pub fn describe(&self) -> String {
        format!("{}; {}", self.summary(), self.hint())
    }
}

/// Returns the command that approves `node`.
pub fn approve_command(namespace: &str, node: &NodeName) -> String {
    cmd!(
        "kubectl -n {} annotate lease pitstop {} --overwrite",
        namespace,
        format!("{APPROVE_ANNOTATION}={node}")
    )
}

/// Returns the command that ends the exclusion of `row`.
pub fn include_command(row: &NodeRow) -> String {
    let form = if row.has_exclude_annotation { Form::Annotation } else { Form::Label };
    cmd!("kubectl {} node {} {}", form.kubectl_verb(), row.name, format!("{EXCLUDE_LABEL}-"))
}
/// Explains why the workers must not follow if `action` skips the control-plane node `row`. Returns `None` if
/// they may.
pub fn skew_reason(action: &RollAction, row: &NodeRow) -> Option<String> {
    let RollAction::Upgrade(upgrade) = action else { return None };
    Version::parse_lenient(&row.version).is_none_or(|current| current < upgrade.to).then(|| {
        format!(
            "control-plane node {} has {}, but must be upgraded before any worker",
            row.name,
            row.exclusion_mark()
        )
    })
}

impl NodeRow {
    /// Returns whether a label or an annotation keeps the node out of rolls and upgrades.
    pub fn is_excluded(&self) -> bool {
        self.has_exclude_annotation || self.labels.get(EXCLUDE_LABEL).is_some_and(is_engaged)
    }

    /// Names the label or annotation of an excluded node.
    pub fn exclusion_mark(&self) -> String {
        format!("the {} {EXCLUDE_LABEL}", if self.has_exclude_annotation { "annotation" } else { "label" })
    }
}
