//! Operators that keep disruption budgets: what each waits for before it lets a pod go, its own command, and what a way past its
//! budget would lose.
//!
//! [`table`] has one entry for each; an operator that is not in it is placed by the owner of its pods (see [`keeper`]).

mod table;

use super::command::{self, Argument};
use super::pod::PodRow;
use std::collections::BTreeMap;

/// How an operator lets go of a pod whose budget allows nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    AfterCordon,
    /// As [`Self::AfterCordon`], and never for an only instance.
    ToReplica,
    WhenDataIsSafe,
    /// It refuses every eviction, whatever the budget says, and moves the pod when it can.
    OnRequest,
    /// As [`Self::OnRequest`] where pods with this label `app` run; else the budget alone decides.
    OnRequestTo(&'static str),
    /// One pod at a time: the budget has room again when the last one is Ready.
    OneByOne,
    /// The eviction is accepted at once, and the pod stops when the operator allows it: that may take hours.
    WhileStopping,
    /// Not before somebody has done a step by hand.
    ByHand,
}

impl Release {
    pub fn is_by_itself(self) -> bool {
        !matches!(self, Self::OneByOne | Self::WhileStopping | Self::ByHand)
    }
}

#[derive(Debug)]
pub struct Operator {
    pub name: &'static str,
    /// Labels of its pods, each with its value; empty = any value. All of them have to be there.
    labels: &'static [(&'static str, &'static str)],
    /// The label that names the resource of which the pod is a part; empty = none.
    cluster: &'static str,
    pub release: Release,
    /// What it waits for: the end of `it allows the eviction …`.
    pub when: &'static str,
    pub loss: &'static str,
    /// Its pods come back on the same node, or not before that takes pods again.
    pub is_bound: bool,
    /// Its own commands, with `{namespace}`, `{pod}`, `{node}` and `{cluster}`.
    commands: &'static [&'static str],
}

impl Operator {
    pub fn of(labels: &BTreeMap<String, String>) -> Option<&'static Self> {
        let has = |(key, value): &(&str, &str)| {
            labels.get(*key).is_some_and(|found| value.is_empty() || found == value)
        };
        table::OPERATORS.iter().find(|operator| operator.labels.iter().all(has))
    }

    /// Its own commands for one pod. One that needs something which the pod does not tell is left out.
    pub fn commands(&self, pod: &PodRow) -> Vec<String> {
        let known = [
            ("{namespace}", Some(pod.key.namespace.as_str())),
            ("{pod}", Some(pod.key.name.as_str())),
            ("{node}", pod.node.as_ref().map(|node| node.as_str())),
            ("{cluster}", pod.labels.get(self.cluster).map(String::as_str)),
        ];
        let fill = |template: &&str| {
            let used = template
                .match_indices('{')
                .filter_map(|(at, _)| known.iter().find(|(name, _)| template[at..].starts_with(name)));
            let arguments: Vec<Argument> =
                used.map(|(_, value)| value.map(Argument::from)).collect::<Option<_>>()?;
            let positional =
                known.iter().fold((*template).to_owned(), |text, (name, _)| text.replace(name, "{}"));
            Some(command::render(&positional, &arguments))
        };
        self.commands.iter().filter_map(fill).collect()
    }

    /// Whether it answers evictions itself, beside the budgets: by what is not read here.
    pub fn is_asked<'a>(&self, mut pods: impl Iterator<Item = &'a PodRow>) -> bool {
        match self.release {
            Release::OnRequest => true,
            Release::OnRequestTo(app) => {
                pods.any(|pod| pod.labels.get("app").is_some_and(|found| found == app))
            }
            _ => false,
        }
    }

    /// Whether a budget without room may get some that its figures do not tell: the rest of the node may follow the first pod.
    pub fn frees_node(&self) -> bool {
        self.is_bound && self.release == Release::WhenDataIsSafe
    }

    /// `Longhorn allows the eviction when …`.
    pub fn words(&self) -> String {
        format!("{} allows the eviction {}", self.name, self.when)
    }
}

/// Whether a budget that allows nothing at rest lets a pod go after all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AllowsEviction {
    ByItself,
    /// On a condition that is not read here.
    Perhaps,
    Never,
    /// Nobody releases it: what the budget says holds.
    AsTheBudget,
}

/// Who may release a budget that allows nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BudgetKeeper {
    pub words: String,
    pub lets: AllowsEviction,
    /// It is one of those that are known; else all that is known is that there is one.
    pub is_known: bool,
}

/// What is waited for while a budget refuses a pod, whose operator may still let it go; `None` = nobody does.
pub fn awaited(pod: &PodRow) -> Option<String> {
    if let Some(operator) = Operator::of(&pod.labels) {
        return operator.release.is_by_itself().then(|| operator.words());
    }
    let owner = pod.owner.as_ref().filter(|owner| !owner.is_builtin())?;
    Some(format!("the operator of {} {} may allow the eviction after the cordon", owner.kind, owner.name))
}

/// Who keeps a pod besides the API server's own controllers; `None` = nobody, and what its budget says now it says for ever.
/// `near` are the pods of its namespace.
pub fn keeper<'a>(pod: &PodRow, near: impl IntoIterator<Item = &'a PodRow>) -> Option<BudgetKeeper> {
    if let Some(operator) = Operator::of(&pod.labels) {
        let of = |pod: &PodRow| pod.labels.get(operator.cluster).cloned();
        let is_member = |other: &&PodRow| {
            other.key != pod.key
                && !other.is_finished()
                && of(other) == of(pod)
                && other.labels.contains_key(operator.cluster)
        };
        let others: Vec<&PodRow> = near.into_iter().filter(is_member).collect();
        // the role is handed over when all instances are well, and to another node
        let is_well = others.iter().all(|other| other.ready && other.node != pod.node);
        let lets = match operator.release {
            Release::ToReplica if others.is_empty() => AllowsEviction::Never,
            Release::AfterCordon | Release::ToReplica if is_well => AllowsEviction::ByItself,
            release if release.is_by_itself() => AllowsEviction::Perhaps,
            _ => AllowsEviction::AsTheBudget,
        };
        let words = match lets {
            AllowsEviction::Never => {
                let way = operator.commands(pod).pop().unwrap_or_default();
                format!("{} never lets its only instance go: {way}", operator.name)
            }
            _ => operator.words(),
        };
        return Some(BudgetKeeper { words, lets, is_known: true });
    }
    Some(BudgetKeeper { words: awaited(pod)?, lets: AllowsEviction::Perhaps, is_known: false })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::{Owner, sample};

    fn labelled(labels: &[(&str, &str)]) -> PodRow {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        PodRow { labels: labels.collect::<BTreeMap<_, _>>().into(), ..sample("data", "db-0") }
    }

    #[test]
    fn each_operator_is_found_by_its_own_labels() {
        for operator in table::OPERATORS {
            let value = |value: &'static str| if value.is_empty() { "x" } else { value };
            let labels: Vec<_> = operator.labels.iter().map(|(key, text)| (*key, value(text))).collect();
            let found = Operator::of(&labelled(&labels).labels).map(|found| found.name);
            assert_eq!(found, Some(operator.name), "an entry before it takes its pods");
            assert!(
                !operator.labels.is_empty() && !operator.when.ends_with('.') && !operator.loss.is_empty()
            );
        }
        assert!(Operator::of(&labelled(&[("app", "web")]).labels).is_none());
    }

    #[test]
    fn commands_are_complete_or_left_out() {
        for operator in table::OPERATORS {
            let mut pod = labelled(&[(operator.cluster, "orders db")]);
            for command in operator.commands(&pod) {
                assert!(!command.contains(['{', '}']) || command.contains("jsonpath"), "{command}");
            }
            pod.labels.clear();
            pod.node = None;
            assert!(operator.commands(&pod).iter().all(|command| !command.contains("{cluster}")));
        }
        let pod = labelled(&[("cnpg.io/cluster", "orders")]);
        let commands = Operator::of(&pod.labels).map(|operator| operator.commands(&pod)).unwrap_or_default();
        assert!(
            commands.iter().any(|command| command.contains("cnpg status -n data orders")),
            "{commands:?}"
        );
    }

    #[test]
    fn an_unknown_operator_is_told_by_the_owner_of_its_pods() {
        let mut pod = sample("data", "db-0");
        assert_eq!(keeper(&pod, []), None, "a ReplicaSet lets nobody go");
        let owner = Owner {
            api_version: "example.net/v1".into(),
            kind: "Broker".into(),
            name: "b".into(),
            uid: "u".into(),
        };
        pod.owner = Some(owner.into());
        let keeper = keeper(&pod, []).expect("a keeper");
        assert!(keeper.lets == AllowsEviction::Perhaps && keeper.words.contains("Broker b"), "{keeper:?}");
    }

    #[test]
    fn a_role_is_handed_over_only_to_another_instance_that_is_ready() {
        let of = |labels: &[(&str, &str)], others: &[(&str, bool)]| {
            let near = others.iter().map(|(cluster, ready)| {
                let mut other = labelled(labels);
                other.key.name = format!("{cluster}-{ready}").into();
                (other.ready, other.node) = (*ready, Some("another".into()));
                other.labels.values_mut().last().expect("its cluster").clone_from(&(*cluster).to_owned());
                other
            });
            let near: Vec<PodRow> = near.collect();
            keeper(&labelled(labels), &near).map(|keeper| keeper.lets)
        };
        let cnpg = [("cnpg.io/cluster", "orders")];
        assert_eq!(of(&cnpg, &[("orders", true)]), Some(AllowsEviction::ByItself));
        assert_eq!(of(&cnpg, &[("orders", false)]), Some(AllowsEviction::Perhaps));
        assert_eq!(of(&cnpg, &[("another", true)]), Some(AllowsEviction::Never));
        assert_eq!(
            of(&[("application", "spilo"), ("cluster-name", "orders")], &[]),
            Some(AllowsEviction::ByItself)
        );
        assert_eq!(
            of(&[("kubevirt.io", "virt-launcher")], &[]),
            Some(AllowsEviction::Perhaps),
            "it may not migrate live"
        );
    }
}
