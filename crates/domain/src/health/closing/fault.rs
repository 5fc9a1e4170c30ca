//! What the comparison of the cluster before and after has found, besides the outages of applications.

use crate::base::ids::NodeName;
use crate::cluster::workload::apps::Application;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    Node,
    Workload,
    /// A group of system pods, such as `kube-scheduler`.
    Component,
    Service,
    /// A custom resource that pods belong to.
    Owner,
}

/// How a fault relates to the update, worst first. The worst one decides the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Link {
    /// The update has caused it, or is not finished because of it. The update fails.
    Update,
    /// The workload had a pod on an updated node, and nothing shows why it is worse. The result is unknown.
    Unexplained,
    /// It began while the update was not observed. The result is unknown.
    Suspected,
    /// It is reported, and not judged.
    Quoted,
    Unrelated,
    /// Someone has changed the workload's pod template.
    Released,
    /// It is no worse than before the update.
    Earlier,
}

impl Link {
    /// Returns whether an update with such a fault is no success.
    pub fn is_decisive(self) -> bool {
        matches!(self, Self::Update | Self::Unexplained | Self::Suspected)
    }
}

/// Something that is unhealthy now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    pub kind: FaultKind,
    pub link: Link,
    /// A sentence, such as `worker-3 is not Ready`.
    pub text: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<Application>,
    /// How to find the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

impl Fault {
    pub fn new(kind: FaultKind, link: Link, text: String) -> Self {
        Self { kind, link, text, app: None, next: None }
    }

    pub fn of_app(app: &Application, link: Link, text: String, next: Option<String>) -> Self {
        Self { kind: FaultKind::Workload, link, text, app: Some(app.clone()), next }
    }

    /// `text` is the whole sentence.
    pub fn of_node(node: &NodeName, link: Link, text: String) -> Self {
        let next = Some(crate::cmd!("kubectl describe node {}", node));
        Self { next, ..Self::new(FaultKind::Node, link, text) }
    }

    /// Returns whether the first line of the result has to mention it.
    pub fn is_prominent(&self) -> bool {
        // System pods come and go.
        self.link != Link::Earlier && (self.kind, self.link) != (FaultKind::Component, Link::Unrelated)
    }
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let remark = match self.link {
            Link::Update | Link::Quoted => "",
            Link::Unexplained => " (cause unknown)",
            Link::Released => " (its pod template has changed)",
            Link::Suspected => " (the start was missed)",
            Link::Unrelated => " (not attributed to the update)",
            Link::Earlier => " (as before the update)",
        };
        write!(f, "{}{remark}", self.text)
    }
}
