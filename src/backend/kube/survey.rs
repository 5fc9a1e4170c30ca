//! Cluster-wide queries for the checks: the server's clock, leader elections, DNS, DaemonSets and flapping nodes.

use super::answer::decode;
use super::request::{ApiRequest, path};
use super::rows::{Annotations, EventWire, LeaseWire, tidy};
use super::shapes::{EndpointWire, Items, KubeObject, Slice, WorkloadObject};
use super::{Cluster, kured, lease};
use crate::backend::clock;
use crate::backend::error::{Error, ignore_not_found};
use crate::domain::actor::{Actor, DaemonRow, Leader};
use crate::domain::ids::NodeName;
use crate::domain::time::Stamp;
use std::collections::BTreeMap;
use std::time::Duration;

const ELECTED: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];
const HOME: &str = "kube-system";
const DNS: &str = "kube-dns";
const DNS_LABELS: [&str; 2] = ["k8s-app=kube-dns", "dns.operator.openshift.io/owning-dns=default"];

impl Cluster {
    /// Returns the API server's time from the `Date` header, in whole seconds. Falls back to the local clock.
    ///
    /// Compare timestamps written by servers and kubelets against this rather than the local clock.
    pub async fn server_time(&self) -> Result<Stamp, Error> {
        let ask =
            ApiRequest::get("read the server's time", "", "/version".into()).within(Duration::from_secs(10));
        let answer = self.inner.ask(&ask).await?;
        Ok(answer.date.unwrap_or_else(clock::now))
    }

    /// Fetches the leaders of the controller manager and the scheduler. A component without a Lease is omitted.
    pub async fn leaders(&self) -> Result<Vec<Leader>, Error> {
        let (one, two) = futures::join!(self.leader(ELECTED[0]), self.leader(ELECTED[1]));
        Ok([one?, two?].into_iter().flatten().collect())
    }

    /// Fetches a component's leader from its Lease in `kube-system`, or else from the newest Lease of that name in any
    /// namespace. OpenShift's scheduler uses its own namespace.
    async fn leader(&self, component: &'static str) -> Result<Option<Leader>, Error> {
        let ask = |to| ApiRequest::get("read the leader's lease", component, to);
        let usual = self.inner.fetch::<LeaseWire>(&ask(format!("{}/{component}", lease::leases(HOME)))).await;
        if let Some(wire) = ignore_not_found(usual)? {
            return Ok(Some(wire.leader(component)));
        }
        let all = path(&["apis", "coordination.k8s.io", "v1", "leases"]);
        let ask = ask(all).query("fieldSelector", &format!("metadata.name={component}"));
        let found: Items<LeaseWire> = self.inner.fetch(&ask).await?;
        let named = found.items.iter().filter(|wire| wire.metadata.name == component);
        Ok(named.map(|wire| wire.leader(component)).max_by_key(|leader| leader.renewed))
    }

    /// Returns the ready and total endpoint counts of the cluster DNS, or `None` if no DNS Service is found.
    pub async fn dns_endpoints(&self) -> Result<Option<(usize, usize)>, Error> {
        if let Some(found) = self.addresses_of(HOME, DNS).await? {
            return Ok(Some(found));
        }
        for labels in DNS_LABELS {
            let ask = ApiRequest::get("find the name service", "", path(&["api", "v1", "services"]));
            let found: Items<KubeObject> = self.inner.fetch(&ask.query("labelSelector", labels)).await?;
            if let Some(service) = found.items.first() {
                let (namespace, name) = (&service.metadata.namespace, &service.metadata.name);
                return Ok(Some(self.addresses_of(namespace, name).await?.unwrap_or_default()));
            }
        }
        Ok(None)
    }

    /// Returns the ready and total endpoint counts of a Service, or `None` if it has no EndpointSlices.
    async fn addresses_of(&self, namespace: &str, name: &str) -> Result<Option<(usize, usize)>, Error> {
        let slices = path(&["apis", "discovery.k8s.io", "v1", "namespaces", namespace, "endpointslices"]);
        let ask = ApiRequest::get("read the name service's endpoints", name, slices)
            .query("labelSelector", &format!("kubernetes.io/service-name={name}"));
        let found: Items<Slice> = self.inner.fetch(&ask).await?;
        let all: Vec<&EndpointWire> = found.items.iter().flat_map(|slice| &slice.endpoints).collect();
        let ready = all.iter().filter(|endpoint| endpoint.conditions.ready != Some(false)).count();
        Ok((!found.items.is_empty()).then_some((ready, all.len())))
    }

    /// Returns the node of each ready endpoint in a namespace, by Service name.
    pub async fn ready_endpoints(&self, namespace: &str) -> Result<BTreeMap<String, Vec<NodeName>>, Error> {
        let slices = path(&["apis", "discovery.k8s.io", "v1", "namespaces", namespace, "endpointslices"]);
        let found: Items<Slice> = self.inner.fetch(&ApiRequest::list("list endpoints", slices)).await?;
        let mut ready: BTreeMap<String, Vec<NodeName>> = BTreeMap::new();
        for slice in &found.items {
            let Some(service) = slice.metadata.labels.get("kubernetes.io/service-name") else { continue };
            let endpoints = slice.endpoints.iter();
            let here = endpoints.filter(|endpoint| endpoint.conditions.ready != Some(false));
            let nodes = here.map(|endpoint| tidy(endpoint.node_name.clone()));
            ready.entry(tidy(service.clone())).or_default().extend(nodes);
        }
        Ok(ready)
    }

    /// Lists all DaemonSets, and the holders of any kured locks on them.
    pub async fn daemons(&self) -> Result<(Vec<DaemonRow>, Vec<Actor>), Error> {
        let ask = ApiRequest::get("list daemonsets", "", path(&["apis", "apps", "v1", "daemonsets"]));
        let answer = self.inner.ask(&ask).await?;
        let found: Items<DaemonWire> = decode(&ask, &answer.body)?;
        let now = answer.date.unwrap_or_else(clock::now);
        let locks = found.items.iter().flat_map(|set| kured::holders(&set.metadata, now)).collect();
        Ok((found.items.into_iter().map(DaemonWire::row).collect(), locks))
    }

    /// Counts how often each node became NotReady according to the retained Events, in total and after `since`.
    pub async fn times_not_ready(&self, since: Stamp) -> Result<BTreeMap<NodeName, NotReadyCount>, Error> {
        let ask = ApiRequest::get("list events of nodes", "", "/api/v1/events".into())
            .query("fieldSelector", "involvedObject.kind=Node,reason=NodeNotReady");
        let found: Items<EventWire> = self.inner.fetch(&ask).await?;
        Ok(stops(&found.items, since))
    }
}

/// Counts the NotReady transitions of each node.
///
/// A transition may be reported by the node controller, the kubelet or, for a reboot, both. The highest count from any
/// one source is used.
fn stops(events: &[EventWire], since: Stamp) -> BTreeMap<NodeName, NotReadyCount> {
    let mut told: BTreeMap<(NodeName, &str), NotReadyCount> = BTreeMap::new();
    for event in events.iter().filter(|event| event.reason == "NodeNotReady") {
        let Some(last) = event.at() else { continue };
        let count = event.count();
        // A repeated Event only records its first and last occurrence.
        let has_begun_before = event.first_timestamp.is_some_and(|first| first < since);
        let recent = if last < since { 0 } else { count.saturating_sub(u32::from(has_begun_before)).max(1) };
        let by = (tidy(event.involved_object.name.clone()), event.source.component.as_str());
        let known = told.entry(by).or_insert(NotReadyCount { total: 0, recent: 0, last });
        known.total += count;
        known.recent += recent;
        known.last = known.last.max(last);
    }
    let mut all: BTreeMap<NodeName, NotReadyCount> = BTreeMap::new();
    for ((node, _), stops) in told {
        let known = all.entry(node).or_insert(stops);
        known.total = known.total.max(stops.total);
        known.recent = known.recent.max(stops.recent);
        known.last = known.last.max(stops.last);
    }
    all
}

/// How often a node became NotReady.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotReadyCount {
    /// The count over all retained Events, which usually cover one hour.
    pub total: u32,
    /// The count since the requested time.
    pub recent: u32,
    /// The time of the latest transition.
    pub last: Stamp,
}

type DaemonWire = WorkloadObject<Annotations>;

impl DaemonWire {
    fn row(self) -> DaemonRow {
        let KubeObject { metadata, spec, .. } = self.spec.template;
        let app =
            ["k8s-app", "app.kubernetes.io/name", "app"].iter().find_map(|key| metadata.labels.get(*key));
        DaemonRow {
            app: app.cloned().map(tidy).unwrap_or_default(),
            namespace: tidy(self.metadata.namespace),
            desired: self.status.desired_number_scheduled,
            name: tidy(self.metadata.name),
            host_network: spec.host_network,
            priority_class: tidy(spec.priority_class_name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn event(by: &str, count: u32, first: &str, last: &str) -> EventWire {
        let time = |minute: &str| format!("2026-12-18T00:{minute}Z");
        let event = json!({
            "reason": "NodeNotReady", "count": count, "firstTimestamp": time(first), "lastTimestamp": time(last),
            "involvedObject": {"name": "worker-2"}, "source": {"component": by},
        });
        serde_json::from_value(event).unwrap()
    }

    #[test]
    fn a_reboot_that_two_tell_of_is_one_end_of_ready() {
        // Two reboots as a real cluster reports them. The first precedes `since`.
        let events = [
            event("node-controller", 2, "47:02", "52:11"),
            event("kubelet", 1, "47:25", "47:25"),
            event("kubelet", 1, "52:14", "52:14"),
        ];
        let since = crate::domain::time::Stamp::parse("2026-12-18T00:50:00Z").unwrap();
        let stops = stops(&events, since)[&NodeName::from("worker-2")];
        assert_eq!((stops.total, stops.recent), (2, 1));
        assert_eq!(Some(stops.last), crate::domain::time::Stamp::parse("2026-12-18T00:52:14Z"));
    }
}
