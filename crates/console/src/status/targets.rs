//! The objects behind a problem, which its keys act on and its evidence is read from.

use super::cause::unhealthy_pod;
use crate::model::Model;
use pitstop_domain::cluster::detail::ObjectRef;
use pitstop_domain::health::assessment::Problem;
use pitstop_domain::health::startup::{HostLog, StartupChain};
use pitstop_domain::{BudgetKey, NodeName, Offender, OffenderKind, PodKey, PodRow, Text};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Targets {
    pub node: Option<NodeName>,
    pub pod: Option<PodKey>,
    pub budget: Option<BudgetKey>,
    /// The control-plane component, such as `kube-scheduler`.
    pub component: Option<String>,
    /// The log on the node's host, if it explains more than the pod's.
    pub host_log: Option<HostLog>,
}

impl Targets {
    pub fn of(model: &Model, problem: &Problem) -> Self {
        let cluster = &model.known.cluster;
        let offender = problem.offender.as_ref();
        let pod = offender.and_then(|offender| offending_pod(model, offender));

        let broken = problem.nodes.iter().find(|node| model.known.startups.broken(node).is_some());
        let node = broken.or(problem.nodes.first()).or_else(|| pod?.node.as_ref()).cloned();
        let node = node.or_else(|| offending_node(model, offender?));

        let budget = offender.filter(|it| it.kind == OffenderKind::Pdb).and_then(|it| {
            Some(BudgetKey { namespace: it.namespace.as_deref()?.into(), name: it.name.as_str().into() })
        });
        let mut targets = Self::of_node(model, node, budget);

        // A fault of the host explains a static pod, but need not be why an application fails.
        if let Some(pod) = pod {
            targets.pod = Some(pod.key.clone());
            targets.host_log.take_if(|_| !pod.mirror);
            // Only the kubelet's log says why it cannot create a sandbox.
            if pod.has_lost_sandbox && targets.host_log.is_none() {
                let chain = pod.node.as_ref().and_then(|node| readable_chain(model, node));
                targets.host_log = chain.and_then(|chain| chain.links.last()?.log.clone());
            }
            targets.component = component_of(pod).map(str::to_owned);
            return targets;
        }

        targets.component = targets.component.or_else(|| offending_component(offender?));

        // A lease is free for any instance, so one that runs shows why it was not taken.
        if offender.is_some_and(|it| it.kind == OffenderKind::Lease)
            && let Some(component) = &targets.component
        {
            let nodes = targets.node.iter().chain(cluster.control_planes().map(|row| &row.name));
            let mut pods = nodes.flat_map(|node| cluster.pods().on_node(node));
            let instance =
                pods.find(|pod| component_of(pod) == Some(component)).and_then(|pod| pod.node.clone());
            drop(pods);
            if instance.is_some() && instance != targets.node {
                targets = Self { node: instance, component: targets.component, ..Self::default() };
            }
        }

        if let (Some(node), Some(component)) = (&targets.node, &targets.component) {
            let mut pods = cluster.pods().on_node(node).iter();
            targets.pod = pods.find(|pod| component_of(pod) == Some(component)).map(|pod| pod.key.clone());

            // Only the kubelet's log can show why a static pod is missing.
            if targets.pod.is_none() && targets.host_log.is_none() {
                targets.host_log =
                    readable_chain(model, node).and_then(|chain| chain.links.last()?.log.clone());
            }
        }
        targets
    }

    /// Returns the targets of a problem of `node`, or of the PDB that blocks its drain.
    pub fn of_node(model: &Model, node: Option<NodeName>, budget: Option<BudgetKey>) -> Self {
        let chain = node.as_ref().and_then(|node| readable_chain(model, node));
        let host_log = chain.and_then(|chain| chain.focus()?.log.clone());
        let component = match &host_log {
            Some(HostLog::Container { container, .. }) => Some(container.clone()),
            Some(HostLog::Unit(_)) | None => None,
        };
        let pod = budget.as_ref().and_then(|budget| unhealthy_pod(model, budget)).map(|pod| pod.key.clone());
        Self { node, pod, budget, component, host_log }
    }

    /// Returns the objects to describe, the most specific first.
    pub fn objects(&self) -> Vec<ObjectRef> {
        let budget = self.budget.clone().map(ObjectRef::Budget);
        [budget, self.pod.clone().map(ObjectRef::Pod), self.node.clone().map(ObjectRef::Node)]
            .into_iter()
            .flatten()
            .collect()
    }

    pub fn has_log(&self) -> bool {
        self.pod.is_some() || self.host_log.is_some()
    }

    /// Returns the PDB whose remedies apply: the problem's own, or that of its pod.
    pub fn budget_to_resolve(&self, model: &Model) -> Option<BudgetKey> {
        let cluster = &model.known.cluster;
        self.budget.clone().or_else(|| {
            let pod = cluster.pods().rows().get(self.pod.as_ref()?)?;
            Some(cluster.budgets_covering(pod).next()?.key.clone())
        })
    }

    pub fn dead_node(&self, model: &Model) -> Option<NodeName> {
        self.node.clone().filter(|node| crate::dialogs::dead_node::is_dead(model, node))
    }
}

/// Hosts log refused commands, and some ban the client, so a log that could not be read is not requested again.
fn readable_chain<'m>(model: &'m Model, node: &NodeName) -> Option<&'m StartupChain> {
    model.known.startups.chains.get(node).filter(|chain| chain.unreadable.is_none())
}

/// Returns the pod that `offender` is or blames, if it still exists.
pub(super) fn offending_pod<'m>(model: &'m Model, offender: &Offender) -> Option<&'m PodRow> {
    let name =
        offender.pod.as_deref().or((offender.kind == OffenderKind::Pod).then_some(offender.name.as_str()))?;
    let first =
        PodKey { namespace: offender.namespace.as_deref()?.into(), name: name.into(), uid: Text::default() };
    let pod = model.known.cluster.pods().rows().starting_at(&first).next()?;
    (pod.key.namespace == first.namespace && pod.key.name == first.name).then_some(pod)
}

fn offending_node(model: &Model, offender: &Offender) -> Option<NodeName> {
    if offender.kind != OffenderKind::EtcdMember {
        return offender.node.clone();
    }
    let mut members = model.known.cluster.etcd.as_ref()?.all_members();
    members.find(|member| member.label() == offender.name)?.node.clone()
}

fn offending_component(offender: &Offender) -> Option<String> {
    match offender.kind {
        OffenderKind::EtcdMember => Some("etcd".to_owned()),
        OffenderKind::ApiServer => Some("kube-apiserver".to_owned()),
        OffenderKind::StaticPod => Some(offender.name.clone()),
        OffenderKind::Lease if offender.namespace.as_deref() == Some("kube-system") => {
            Some(offender.name.clone())
        }
        _ => None,
    }
}

fn component_of(pod: &PodRow) -> Option<&str> {
    let node = pod.node.as_ref().filter(|_| pod.mirror)?;
    pod.key.name.strip_suffix(node.as_str())?.strip_suffix('-')
}
