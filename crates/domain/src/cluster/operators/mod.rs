//! Operators that manage PDBs: when each allows an eviction, its own commands, and what bypassing its PDB
//! would risk.
//!
//! Known operators are listed in the `table` module. Others are inferred from the owners of their pods.

mod table;

use super::pod::PodRow;
use super::workload::member::Membership;
use crate::base::command::{self, Argument};
use crate::base::labels::Labels;
use crate::base::time::Stamp;

/// How an operator allows the eviction of a pod whose PDB allows no disruptions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// The operator allows the eviction after the node is cordoned.
    AfterCordon,
    /// Like `AfterCordon`, but for a single instance only after the command `allow_downtime`.
    ToReplica { allow_downtime: &'static str, undo: &'static str },
    /// The operator adjusts the PDB when the data is safe without the pod.
    WhenDataIsSafe,
    /// The operator refuses every eviction regardless of the PDB, and moves the pod itself when it can.
    OnRequest,
    /// Like `OnRequest` if pods with this `app` label are running. Otherwise only the PDB applies.
    OnRequestTo(&'static str),
    /// The eviction is accepted immediately, but the pod stops only when the operator allows it, which can
    /// take hours.
    WhileStopping,
    /// The eviction requires a manual step.
    Manual,
}

impl Release {
    pub fn is_switchover(self) -> bool {
        matches!(self, Self::AfterCordon | Self::ToReplica { .. })
    }

    /// Returns `true` if the operator itself acts to unblock the eviction.
    pub fn is_automatic(self) -> bool {
        !matches!(self, Self::WhileStopping | Self::Manual)
    }
}

/// The local volumes of one pod in which its operator keeps no state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stateless {
    pub empty_dirs: bool,
    /// This excludes claims.
    pub host_paths: bool,
}

impl Stateless {
    /// Returns what the table of operators says about a pod with these labels.
    pub fn of(labels: &Labels, has_claim: bool) -> Self {
        table::stateless(labels, has_claim)
    }
}

/// A known operator and its eviction behavior.
#[derive(Debug)]
pub struct Operator {
    pub name: &'static str,
    /// The labels that all of its pods have. An empty value matches any value.
    labels: &'static [(&'static str, &'static str)],
    /// The label whose value names the custom resource that the pod belongs to. Empty if there is none.
    cluster_label: &'static str,
    pub release: Release,
    /// The condition that it waits for, phrased to follow `allows the eviction`.
    pub when: &'static str,
    /// The consequence of bypassing its PDB.
    pub loss: &'static str,
    /// Whether its pods can run again only on the same node, or only once that node is schedulable.
    pub is_node_bound: bool,
    /// Command templates, with the placeholders `{namespace}`, `{pod}`, `{node}`, `{cluster}` and
    /// `{standby}`.
    commands: &'static [&'static str],
}

impl Operator {
    /// Returns the first known operator that matches a pod's labels.
    pub fn from_labels(labels: &Labels) -> Option<&'static Self> {
        let has = |(key, value): &(&str, &str)| {
            labels.get(key).is_some_and(|found| value.is_empty() || found == *value)
        };
        table::OPERATORS.iter().find(|operator| operator.labels.iter().all(has))
    }

    /// Returns whether `webhook` is an operator's component whose only job is to move each pod that it refuses.
    pub fn moves_refused_pods(webhook: &str) -> bool {
        let mut with_component =
            table::OPERATORS.iter().filter(|it| matches!(it.release, Release::OnRequestTo(_)));
        with_component.any(|operator| {
            // An operator names its webhooks and its labels in the same domain.
            let Some((domain, _)) = operator.cluster_label.split_once('/') else { return false };
            webhook.ends_with(&format!(".{domain}"))
        })
    }

    /// Returns the operator's commands for `pod`, omitting any with a placeholder that cannot be filled.
    pub fn commands(&self, pod: &PodRow, standby: Option<&PodRow>) -> Vec<String> {
        self.fill(self.commands, pod, standby)
    }

    /// Returns the command that lets the only instance go, and then the one that protects it again.
    pub fn downtime_commands(&self, pod: &PodRow) -> Vec<String> {
        let Release::ToReplica { allow_downtime, undo } = self.release else { return Vec::new() };
        self.fill(&[allow_downtime, undo], pod, None)
    }

    fn fill(&self, templates: &[&str], pod: &PodRow, standby: Option<&PodRow>) -> Vec<String> {
        let values = [
            ("{namespace}", Some(pod.key.namespace.as_str())),
            ("{pod}", Some(pod.key.name.as_str())),
            ("{node}", pod.node.as_ref().map(|node| node.as_str())),
            ("{cluster}", pod.labels.get(self.cluster_label)),
            ("{standby}", standby.map(|standby| standby.key.name.as_str())),
        ];

        let fill = |template: &&str| {
            let value_at = |at: usize| values.iter().find(|(name, _)| template[at..].starts_with(name));
            let used = template.match_indices('{').filter_map(|(at, _)| value_at(at));
            let arguments: Vec<Argument> =
                used.map(|(_, value)| value.map(Argument::from)).collect::<Option<_>>()?;
            let positional =
                values.iter().fold((*template).to_owned(), |text, (name, _)| text.replace(name, "{}"));
            Some(command::render(&positional, &arguments))
        };
        templates.iter().filter_map(fill).collect()
    }

    /// Returns `true` if the operator decides on evictions in addition to PDBs, based on state that is not
    /// observed.
    pub fn intercepts_evictions<'a>(&self, mut pods: impl Iterator<Item = &'a PodRow>) -> bool {
        match self.release {
            Release::OnRequest => true,
            Release::OnRequestTo(app) => {
                pods.any(|pod| pod.labels.get("app").is_some_and(|found| found == app))
            }
            _ => false,
        }
    }

    /// Returns `true` if the operator may allow the node's remaining evictions after the first, even though
    /// the PDB status does not show it.
    pub fn may_release_whole_node(&self) -> bool {
        self.is_node_bound && self.release == Release::WhenDataIsSafe
    }

    /// Returns `true` if the operator has a safer way to move a pod than a plain eviction.
    pub fn has_procedure(&self) -> bool {
        self.release != Release::WhileStopping
    }

    /// Describes the operator's condition, such as `Longhorn allows the eviction when …`.
    pub fn describe(&self) -> String {
        format!("{} allows the eviction {}", self.name, self.when)
    }
}

/// Whether an operator will allow an eviction that the PDB normally forbids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AllowsEviction {
    Automatically,
    /// The eviction depends on a condition that is not observed.
    Conditionally,
    Never,
    /// The operator does not intervene, so the PDB decides.
    PerBudget,
}

/// An operator that may unblock a PDB that allows no disruptions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BudgetManager {
    pub description: String,
    pub allows: AllowsEviction,
    /// Whether the operator is a known one, rather than inferred from the pod's owner.
    pub is_known: bool,
}

/// Describes what a blocked eviction is waiting for if an operator may still allow it.
pub fn awaited_condition(pod: &PodRow) -> Option<String> {
    if let Some(operator) = Operator::from_labels(&pod.labels) {
        return operator.release.is_automatic().then(|| operator.describe());
    }
    let owner = pod.owner.as_ref().filter(|owner| !owner.is_builtin())?;
    Some(format!("the operator of {} {} may allow the eviction after the cordon", owner.kind, owner.name))
}

/// Finds the operator that manages `pod`. `neighbors` are the pods in its namespace.
///
/// Returns `None` if only built-in controllers manage the pod, in which case its PDB will not be adjusted.
pub fn find_budget_manager<'a>(
    pod: &PodRow,
    neighbors: impl IntoIterator<Item = &'a PodRow>,
    now: Stamp,
) -> Option<BudgetManager> {
    if let Some(operator) = Operator::from_labels(&pod.labels) {
        let others: Vec<&PodRow> =
            neighbors.into_iter().filter(|other| Membership::default().relates(pod, other, false)).collect();
        // A switchover requires all other instances to be Ready and on other nodes.
        let can_switch_over = others.iter().all(|other| other.is_spare(now) && other.node != pod.node);
        let allows = match operator.release {
            Release::ToReplica { .. } if others.is_empty() => AllowsEviction::Never,
            Release::AfterCordon | Release::ToReplica { .. } if can_switch_over => {
                AllowsEviction::Automatically
            }
            release if release.is_automatic() => AllowsEviction::Conditionally,
            _ => AllowsEviction::PerBudget,
        };

        let description = match allows {
            AllowsEviction::Never => {
                let command = operator.downtime_commands(pod).into_iter().next().unwrap_or_default();
                format!("{} never allows evicting its only instance: {command}", operator.name)
            }
            _ => operator.describe(),
        };
        return Some(BudgetManager { description, allows, is_known: true });
    }

    let description = awaited_condition(pod)?;
    Some(BudgetManager { description, allows: AllowsEviction::Conditionally, is_known: false })
}

/// Returns the labels that select each row of the table.
#[cfg(test)]
pub(crate) fn sample_labels() -> impl Iterator<Item = &'static [(&'static str, &'static str)]> {
    table::OPERATORS.iter().map(|operator| operator.labels)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod::{Owner, sample};
    use crate::cluster::workload::crash::Crash;
    use std::time::Duration;

    fn labelled(labels: &[(&str, &str)]) -> PodRow {
        PodRow { labels: labels.iter().copied().collect::<Labels>().into(), ..sample("data", "db-0") }
    }

    #[test]
    fn finds_each_operator_by_its_labels() {
        for operator in table::OPERATORS {
            let value = |value: &'static str| if value.is_empty() { "x" } else { value };
            let labels: Vec<_> = operator.labels.iter().map(|(key, text)| (*key, value(text))).collect();
            let found = Operator::from_labels(&labelled(&labels).labels).map(|found| found.name);
            assert_eq!(found, Some(operator.name), "an earlier entry matches its pods");
            assert!(
                !operator.labels.is_empty() && !operator.when.ends_with('.') && !operator.loss.is_empty()
            );
        }
        assert!(Operator::from_labels(&labelled(&[("app", "web")]).labels).is_none());
    }

    #[test]
    fn omits_commands_with_unfilled_placeholders() {
        for operator in table::OPERATORS {
            let mut pod = labelled(&[(operator.cluster_label, "orders db")]);
            for command in operator.commands(&pod, None) {
                assert!(!command.contains(['{', '}']) || command.contains("jsonpath"), "{command}");
            }
            pod.labels = Labels::default().into();
            pod.node = None;
            assert!(operator.commands(&pod, None).iter().all(|command| !command.contains("{cluster}")));
        }

        let pod = labelled(&[("cnpg.io/cluster", "orders")]);
        let commands = Operator::from_labels(&pod.labels)
            .map(|operator| operator.commands(&pod, None))
            .unwrap_or_default();
        assert!(
            commands.iter().any(|command| command.contains("cnpg status -n data orders")),
            "{commands:?}"
        );
    }

    #[test]
    fn infers_unknown_operator_from_pod_owner() {
        let mut pod = sample("data", "db-0");
        assert_eq!(find_budget_manager(&pod, [], Stamp(0)), None, "a ReplicaSet does not manage a PDB");

        let owner = Owner {
            api_version: "example.net/v1".into(),
            kind: "Broker".into(),
            name: "b".into(),
            uid: "u".into(),
        };
        pod.owner = Some(owner.into());

        let manager = find_budget_manager(&pod, [], Stamp(0)).expect("a PDB manager");
        assert!(
            manager.allows == AllowsEviction::Conditionally && manager.description.contains("Broker b"),
            "{manager:?}"
        );
    }

    #[test]
    fn rook_keeps_no_state_in_its_own_operator() {
        for (app, expected) in [("rook-ceph-operator", true), ("rook-ceph-tools", true), ("operator", false)]
        {
            assert_eq!(Stateless::of(&labelled(&[("app", app)]).labels, false).empty_dirs, expected, "{app}");
        }
    }

    #[test]
    fn pooler_is_no_standby() {
        let primary = labelled(&[("cnpg.io/cluster", "orders")]);
        let mut pooler = PodRow { owner: None, node: Some("another".into()), ..primary.clone() };
        pooler.key.name = "pooler".into();
        assert_eq!(
            find_budget_manager(&primary, [&pooler], Stamp(0)).map(|it| it.allows),
            Some(AllowsEviction::Never)
        );
    }

    #[test]
    fn instance_between_two_crashes_is_no_standby() {
        let primary = labelled(&[("cnpg.io/cluster", "orders")]);
        let mut standby = PodRow { node: Some("another".into()), ..primary.clone() };
        standby.key.name = "db-1".into();
        let allows =
            |standby: &PodRow| find_budget_manager(&primary, [standby], Stamp(0)).map(|it| it.allows);
        assert_eq!(allows(&standby), Some(AllowsEviction::Automatically));

        let crash = Crash { ran: Duration::from_secs(4), restarted: Some(Stamp(0)), restarts: 9 };
        (standby.restarts, standby.crash) = (9, Some(Box::new(crash)));
        assert_eq!(allows(&standby), Some(AllowsEviction::Conditionally));
    }

    #[test]
    fn switchover_requires_another_ready_instance() {
        let allows_for = |labels: &[(&str, &str)], others: &[(&str, bool)]| {
            let neighbors = others.iter().map(|(cluster, ready)| {
                let mut other = labelled(labels);
                other.key.name = format!("{cluster}-{ready}").into();
                other.has_ready_condition = *ready;
                other.node = Some("another".into());
                if *cluster != "orders" {
                    other.owner.as_mut().unwrap().name = (*cluster).into();
                }
                other
            });
            let neighbors: Vec<PodRow> = neighbors.collect();
            find_budget_manager(&labelled(labels), &neighbors, Stamp(0)).map(|manager| manager.allows)
        };

        let cnpg = [("cnpg.io/cluster", "orders")];
        assert_eq!(allows_for(&cnpg, &[("orders", true)]), Some(AllowsEviction::Automatically));
        assert_eq!(allows_for(&cnpg, &[("orders", false)]), Some(AllowsEviction::Conditionally));
        assert_eq!(allows_for(&cnpg, &[("another", true)]), Some(AllowsEviction::Never));
        assert_eq!(
            allows_for(&[("application", "spilo"), ("cluster-name", "orders")], &[]),
            Some(AllowsEviction::Automatically)
        );
        assert_eq!(
            allows_for(&[("kubevirt.io", "virt-launcher")], &[]),
            Some(AllowsEviction::Conditionally),
            "it may not migrate live"
        );
    }
}
