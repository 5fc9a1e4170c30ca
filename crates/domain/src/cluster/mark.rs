//! Recognizes the labels, annotations and taints that other maintenance tools put on nodes.
//!
//! A mark can mean that work is in progress, is wanted or has failed. To support another tool, add an entry
//! to `MARKS`.

use super::node::condition::{DRAINED, MAINTENANCE_IN_PROGRESS, NodeCondition};
use crate::base::labels::Labels;
use Indicator::{Annotation, Label, Taint, Value};
use Meaning::{AtWork, Failed, Noted, Surplus, ToCome, Wanted};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The meaning of a mark for its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Meaning {
    /// The tool is working on the node.
    AtWork,
    /// The node is being removed in a scale-down.
    Surplus,
    /// The node is part of an update that is in progress.
    ToCome,
    /// The node needs maintenance, but none has started.
    Wanted,
    Failed,
    /// The mark is informational and only affects how a tool treats the node.
    Noted,
}

impl Meaning {
    /// Returns `true` if another tool is working on the node or is about to.
    pub fn is_in_use(self) -> bool {
        matches!(self, Self::AtWork | Self::Surplus | Self::ToCome)
    }
}

/// A label, annotation or taint that a maintenance tool put on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredMark")]
pub struct NodeMark {
    /// The tool that set the mark. Empty if unknown.
    pub tool: String,
    /// The stored description, such as `reboot needed`. It identifies the mark; use `Display` to show it.
    pub what: String,
    pub meaning: Meaning,
    /// The command that removes the mark, with `NODE` as a placeholder. Empty if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    clear: String,
}

impl fmt::Display for NodeMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [tool, what] = [&self.tool, &self.what].map(|stored| display_text(stored));
        if tool.is_empty() { f.write_str(what) } else { write!(f, "{tool}: {what}") }
    }
}

/// Returns the display text for a stored tool name or description, which can never be reworded.
fn display_text(stored: &str) -> &str {
    match stored {
        "drains" => "draining",
        "reboots" => "rebooting",
        "leave it alone" => "excluded from remediation",
        "not initialised" => "not initialized",
        "upgrades the driver" => "upgrading the driver",
        "cordoned it for an upgrade or a reset" => "cordoned for upgrade or reset",
        "the machine may be taken away" => "instance may be terminated",
        TERMINATION_IMMINENT => "instance termination imminent",
        "somebody" => "another user or tool",
        "declared it out of service" => "marked out of service",
        other => other,
    }
}

impl NodeMark {
    /// Returns the command that removes the mark from `node`, if there is one.
    pub fn clear_command(&self, node: &str) -> Option<String> {
        let template = self.clear.replacen("NODE", "{}", 1);
        (!template.is_empty()).then(|| crate::base::command::render(&template, &[node.into()]))
    }

    /// Returns the mark for a node that a pitstop roll has tainted.
    pub(crate) fn scheduled_by_pitstop() -> Self {
        let tool = "pitstop".to_owned();
        let what = "scheduled for update".to_owned();
        Self { tool, what, meaning: ToCome, clear: String::new() }
    }

    /// Returns the mark for a node that still has pitstop's autoscaler annotations after someone else
    /// uncordoned it.
    pub fn leftover_autoscaler_guard() -> Self {
        Self {
            tool: "pitstop".to_owned(),
            what: "still excluded from autoscaling".to_owned(),
            meaning: Meaning::Noted,
            clear: "pitstop uncordon NODE".to_owned(),
        }
    }

    /// Returns the mark for a node that still has pitstop's load balancer label after someone else uncordoned
    /// it.
    pub fn leftover_load_balancer_label() -> Self {
        Self { what: "still excluded from load balancers".to_owned(), ..Self::leftover_autoscaler_guard() }
    }

    /// Returns the mark for a lifecycle condition that another tool has set to `True`. A stale one is only
    /// noted.
    pub fn from_condition(condition: &NodeCondition, is_stale: bool) -> Option<Self> {
        let (what, meaning) = match condition.kind.as_str() {
            _ if condition.status != Some(true) || condition.is_own() => return None,
            MAINTENANCE_IN_PROGRESS => ("maintenance in progress", AtWork),
            "DrainInProgress" => ("drain in progress", AtWork),
            "GracefulNodeShutdownInProgress" => ("shutting down", AtWork),
            "MaintenancePlanned" => ("maintenance planned", Wanted),
            DRAINED => ("drained", Noted),
            _ => return None,
        };

        let is_stale = is_stale && meaning == AtWork;
        let kind = &condition.kind;
        let patch = format!(r#"{{"status":{{"conditions":[{{"type":"{kind}","$patch":"delete"}}]}}}}"#);
        Some(Self {
            tool: "another tool".to_owned(),
            what: if is_stale { format!("stale condition {kind}") } else { what.to_owned() },
            meaning: if is_stale { Noted } else { meaning },
            clear: format!("kubectl patch node NODE --subresource=status -p '{patch}'"),
        })
    }
}

/// The serialized forms of `NodeMark`. Older versions wrote the string `tool: what`.
#[derive(Deserialize)]
#[serde(untagged)]
enum StoredMark {
    Legacy(String),
    Structured {
        tool: String,
        what: String,
        meaning: Meaning,
        #[serde(default)]
        clear: String,
    },
}

impl From<StoredMark> for NodeMark {
    fn from(stored: StoredMark) -> Self {
        match stored {
            StoredMark::Legacy(text) => Self::from(text.as_str()),
            StoredMark::Structured { tool, what, meaning, clear } => Self { tool, what, meaning, clear },
        }
    }
}

/// Parses the legacy string form. An unrecognized mark counts as work in progress.
impl From<&str> for NodeMark {
    fn from(text: &str) -> Self {
        let (tool, what) = text.split_once(": ").unwrap_or(("", text));
        match MARKS.iter().find(|known| known.0 == tool && known.1 == what) {
            Some(known) => known.to_node_mark(),
            None => {
                Self { tool: tool.into(), what: what.into(), meaning: Meaning::AtWork, clear: String::new() }
            }
        }
    }
}

/// The node metadata by which a mark is recognized.
enum Indicator {
    /// A label with this key and any value other than `false`.
    Label(&'static str),
    /// An annotation with this key and any value other than `false`.
    Annotation(&'static str),
    /// An annotation or label with this key and one of these values.
    Value(&'static str, &'static [&'static str]),
    Taint(&'static str),
}

/// The tool, description, meaning and indicator of a recognized mark.
struct KnownMark(&'static str, &'static str, Meaning, Indicator);

const MARKS: &[KnownMark] = &[
    // KubeOne's proposal and code use three spellings of this label.
    KnownMark("KubeOne", "upgrade in progress", AtWork, Label("kubeone.io/upgrade-in-progress")),
    KnownMark("KubeOne", "upgrade in progress", AtWork, Label("kubeone.io/upgrade-in-process")),
    KnownMark("KubeOne", "upgrade in progress", AtWork, Label("kubeone.io/upgrading-in-process")),
    // kured sets this when a reboot is needed, before it takes its lock. Only the lock indicates active work.
    KnownMark("kured", "reboot needed", Wanted, Annotation("weave.works/kured-reboot-in-progress")),
    KnownMark("kured", "reboot needed", Wanted, Annotation("kured.dev/kured-reboot-in-progress")),
    KnownMark("kops", "scheduled for update", ToCome, Taint("kops.k8s.io/scheduled-for-update")),
    KnownMark("kops", "needs update", Wanted, Annotation("kops.k8s.io/needs-update")),
    KnownMark(
        "machine-config operator",
        "working",
        AtWork,
        Value("machineconfiguration.openshift.io/state", &["Working"]),
    ),
    KnownMark(
        "machine-config operator",
        "degraded",
        Failed,
        Value("machineconfiguration.openshift.io/state", &["Degraded", "Unreconcilable"]),
    ),
    KnownMark("machine-config operator", "needs update", Wanted, Taint("UpdateInProgress")),
    KnownMark("cluster-autoscaler", "to be deleted", Surplus, Taint("ToBeDeletedByClusterAutoscaler")),
    // Set on every node that the autoscaler considers unneeded.
    KnownMark(
        "cluster-autoscaler",
        "candidate for deletion",
        Noted,
        Taint("DeletionCandidateOfClusterAutoscaler"),
    ),
    KnownMark("Karpenter", "disrupted", AtWork, Taint("karpenter.sh/disrupted")),
    KnownMark("Karpenter", "disrupted", AtWork, Taint("karpenter.sh/disruption")),
    KnownMark("Karpenter", "rebooting", AtWork, Taint("karpenter.sh/rebooting")),
    KnownMark("Cluster API", "outdated revision", Wanted, Taint("node.cluster.x-k8s.io/outdated-revision")),
    KnownMark("Cluster API", "not initialised", AtWork, Taint("node.cluster.x-k8s.io/uninitialized")),
    KnownMark("Cluster API", "paused", Noted, Annotation("cluster.x-k8s.io/paused")),
    KnownMark("node-maintenance operator", "drains", AtWork, Taint("medik8s.io/drain")),
    KnownMark(
        "node health checks",
        "leave it alone",
        Noted,
        Label("remediation.medik8s.io/exclude-from-remediation"),
    ),
    KnownMark(
        "Flatcar update operator",
        "reboots",
        AtWork,
        Annotation("flatcar-linux-update.v1.flatcar-linux.net/reboot-in-progress"),
    ),
    KnownMark(
        "Container Linux update operator",
        "reboots",
        AtWork,
        Annotation("container-linux-update.v1.coreos.com/reboot-in-progress"),
    ),
    KnownMark("Talos", "cordoned it for an upgrade or a reset", AtWork, Annotation("talos.dev/cordoned")),
    KnownMark(
        "NVIDIA GPU operator",
        "upgrades the driver",
        AtWork,
        Value(
            "nvidia.com/gpu-driver-upgrade-state",
            &[
                "cordon-required",
                "wait-for-jobs-required",
                "pod-deletion-required",
                "drain-required",
                "pod-restart-required",
                "validation-required",
                "uncordon-required",
            ],
        ),
    ),
    KnownMark(
        "NVIDIA GPU operator",
        "driver upgrade failed",
        Failed,
        Value("nvidia.com/gpu-driver-upgrade-state", &["upgrade-failed"]),
    ),
    KnownMark(NODE_TERMINATION, TERMINATION_IMMINENT, AtWork, Taint("aws-node-termination-handler/spot-itn")),
    KnownMark(
        NODE_TERMINATION,
        TERMINATION_IMMINENT,
        AtWork,
        Taint("aws-node-termination-handler/scheduled-maintenance"),
    ),
    KnownMark(
        NODE_TERMINATION,
        TERMINATION_IMMINENT,
        AtWork,
        Taint("aws-node-termination-handler/asg-lifecycle-termination"),
    ),
    KnownMark(
        NODE_TERMINATION,
        "the machine may be taken away",
        AtWork,
        Taint("aws-node-termination-handler/rebalance-recommendation"),
    ),
    KnownMark("GKE", TERMINATION_IMMINENT, AtWork, Taint("cloud.google.com/impending-node-termination")),
    KnownMark(
        "AKS",
        "quarantined by an upgrade",
        Failed,
        Value("kubernetes.azure.com/upgrade-status", &["Quarantined"]),
    ),
    KnownMark("somebody", "declared it out of service", Noted, Taint("node.kubernetes.io/out-of-service")),
];

const NODE_TERMINATION: &str = "AWS node termination handler";
const TERMINATION_IMMINENT: &str = "the machine is about to be taken away";

impl KnownMark {
    fn to_node_mark(&self) -> NodeMark {
        let clear = match self.3 {
            Label(key) | Value(key, _) => format!("kubectl label node NODE {key}-"),
            Annotation(key) => format!("kubectl annotate node NODE {key}-"),
            Taint(key) => format!("kubectl taint node NODE {key}-"),
        };
        // An active tool would restore its mark, so offer a command only for marks that can be left over.
        // Without the taint of an autoscaler, pods would start on a machine that is about to be terminated.
        let is_removal =
            self.2 == Surplus || matches!(self.3, Taint(key) if super::autoscaler::is_removal_taint(key));
        let clear = if matches!(self.3, Value(..)) || is_removal { String::new() } else { clear };
        NodeMark { tool: self.0.to_owned(), what: self.1.to_owned(), meaning: self.2, clear }
    }
}

/// Returns the recognized marks among a node's labels, annotations and taint keys, without duplicates.
pub fn detect_marks<'a>(
    labels: &Labels,
    annotations: &BTreeMap<String, String>,
    taints: impl IntoIterator<Item = &'a str> + Clone,
) -> Vec<NodeMark> {
    let mut marks: Vec<NodeMark> = Vec::new();
    let is_set = |value: Option<&str>| value.is_some_and(|value| value != "false");
    for known in MARKS {
        let is_present = match &known.3 {
            Label(key) => is_set(labels.get(key)),
            Annotation(key) => is_set(annotations.get(*key).map(String::as_str)),
            Value(key, values) => {
                let value = annotations.get(*key).map(String::as_str).or_else(|| labels.get(key));
                value.is_some_and(|value| values.contains(&value))
            }
            Taint(key) => taints.clone().into_iter().any(|taint| taint == *key),
        };
        if is_present && !marks.iter().any(|mark| mark.tool == known.0 && mark.what == known.1) {
            marks.push(known.to_node_mark());
        }
    }

    if let Some(desired_drain) = annotations.get("machineconfiguration.openshift.io/desiredDrain")
        && desired_drain.starts_with("drain-")
        && annotations.get("machineconfiguration.openshift.io/lastAppliedDrain") != Some(desired_drain)
    {
        marks.push(NodeMark::from("machine-config operator: drains"));
    }
    marks.shrink_to_fit();
    marks
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map<M: FromIterator<(String, String)>>(pairs: &[(&str, &str)]) -> M {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn descriptions(marks: &[NodeMark]) -> Vec<String> {
        marks.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn all_kubeone_spellings_yield_one_mark() {
        for spelling in ["upgrade-in-progress", "upgrade-in-process", "upgrading-in-process"] {
            let labels = map(&[(&format!("kubeone.io/{spelling}"), "true")]);
            let marks = detect_marks(&labels, &map(&[]), []);
            assert_eq!(descriptions(&marks), ["KubeOne: upgrade in progress"]);
            let clear = format!("kubectl label node cp-1 kubeone.io/{spelling}-");
            assert_eq!(marks[0].clear_command("cp-1"), Some(clear));
        }
        let both =
            map(&[("kubeone.io/upgrade-in-progress", "true"), ("kubeone.io/upgrade-in-process", "true")]);
        assert_eq!(detect_marks(&both, &map(&[]), []).len(), 1);
    }

    #[test]
    fn detects_active_drains_and_ignores_finished_ones() {
        let key = |name: &str| format!("machineconfiguration.openshift.io/{name}");
        let desired_drain =
            map(&[(&key("desiredDrain"), "drain-abc"), (&key("lastAppliedDrain"), "uncordon-abc")]);
        assert_eq!(
            descriptions(&detect_marks(&map(&[]), &desired_drain, [])),
            ["machine-config operator: draining"]
        );
        let done = map(&[(&key("desiredDrain"), "uncordon-abc"), (&key("state"), "Done")]);
        assert!(detect_marks(&map(&[]), &done, []).is_empty());
        let off = map(&[("flatcar-linux-update.v1.flatcar-linux.net/reboot-in-progress", "false")]);
        assert!(detect_marks(&map(&[]), &off, []).is_empty());
    }

    #[test]
    fn taint_of_a_node_that_is_being_removed_is_never_offered_for_removal() {
        for (key, is_offered) in
            [("karpenter.sh/disrupted", false), ("kops.k8s.io/scheduled-for-update", true)]
        {
            let marks = detect_marks(&map(&[]), &map(&[]), [key]);
            assert_eq!(marks[0].clear_command("w").is_some(), is_offered, "{key}");
        }
    }

    #[test]
    fn only_active_marks_put_node_in_use() {
        let by_taint = |key: &str| detect_marks(&map(&[]), &map(&[]), [key]);
        for key in [
            "ToBeDeletedByClusterAutoscaler",
            "karpenter.sh/disrupted",
            "karpenter.sh/rebooting",
            "kops.k8s.io/scheduled-for-update",
            "aws-node-termination-handler/spot-itn",
            "aws-node-termination-handler/rebalance-recommendation",
        ] {
            assert!(by_taint(key)[0].meaning.is_in_use(), "{key}");
        }

        for key in ["DeletionCandidateOfClusterAutoscaler", "node.cluster.x-k8s.io/outdated-revision"] {
            assert!(!by_taint(key)[0].meaning.is_in_use(), "{key}");
        }

        for key in
            ["kops.k8s.io/needs-update", "weave.works/kured-reboot-in-progress", "cluster.x-k8s.io/paused"]
        {
            let mark = detect_marks(&map(&[]), &map(&[(key, "")]), []).remove(0);
            assert!(!mark.meaning.is_in_use(), "{key}");
            assert_eq!(mark.clear_command("cp-1"), Some(format!("kubectl annotate node cp-1 {key}-")));
        }

        let gpu = |state: &str| {
            detect_marks(&map(&[("nvidia.com/gpu-driver-upgrade-state", state)]), &map(&[]), [])
        };
        assert!(gpu("upgrade-done").is_empty() && gpu("drain-required")[0].meaning.is_in_use());
    }

    #[test]
    fn display_text_does_not_change_the_stored_form() {
        let mark = NodeMark::from("somebody: declared it out of service");
        assert_eq!(mark.meaning, Meaning::Noted);
        assert_eq!(mark.to_string(), "another user or tool: marked out of service");
        assert_eq!(serde_json::to_value(&mark).unwrap()["what"], "declared it out of service");
    }

    #[test]
    fn deserializes_legacy_string_marks() {
        let old: Vec<NodeMark> = serde_json::from_str(r#"["kops: needs update", "out of service"]"#).unwrap();
        assert_eq!((old[0].meaning, old[1].meaning), (Meaning::Wanted, Meaning::AtWork));
        let text = serde_json::to_string(&old).unwrap();
        assert_eq!(serde_json::from_str::<Vec<NodeMark>>(&text).unwrap(), old);
    }
}
