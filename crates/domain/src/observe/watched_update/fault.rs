//! What the comparison of the cluster before and after has found, besides the outages of applications.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    Node,
    Workload,
    /// A group of system pods, such as `kube-scheduler`.
    Component,
}

/// How a fault relates to the update, which decides its effect on the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Link {
    /// The update has caused it, or is not finished because of it. The update fails.
    Update,
    /// It began while the update was not observed. The result is unknown.
    Suspected,
    Unrelated,
    /// It is no worse than before the update.
    Earlier,
}

/// Something that is unhealthy now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    pub kind: FaultKind,
    pub link: Link,
    /// A sentence, such as `worker-3 is not Ready`.
    pub text: String,
}

impl Fault {
    /// Returns whether the first line of the result has to mention it.
    pub fn is_prominent(&self) -> bool {
        match self.link {
            Link::Update | Link::Suspected => true,
            // System pods come and go.
            Link::Unrelated => self.kind != FaultKind::Component,
            Link::Earlier => false,
        }
    }
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let remark = match self.link {
            Link::Update => "",
            Link::Suspected => " (the start was missed)",
            Link::Unrelated => " (not attributed to the update)",
            Link::Earlier => " (as before the update)",
        };
        write!(f, "{}{remark}", self.text)
    }
}
