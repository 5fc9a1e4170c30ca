//! Cluster-wide queries for the checks: the server's clock, leader elections, DNS, DaemonSets and flapping
//! nodes.

use super::kured;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, path};
use crate::kube::client::shapes::{EndpointWire, Items, KubeObject, Slice, WorkloadObject};
use crate::kube::client::transport::decode;
use crate::kube::own::lease;
use crate::kube::rows::{Annotations, EventWire, LeaseWire, daemon_placement, sanitize_owned};
use crate::{Result, clock};
use pitstop_domain::cluster::actor::{DaemonRow, Leader};
use pitstop_domain::health::closing::ServiceEndpoints;
use pitstop_domain::health::record::ServiceKey;
use pitstop_domain::{Actor, NodeName, Stamp};
use std::collections::BTreeMap;
use std::time::Duration;

const LEADER_ELECTED_COMPONENTS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];
const SYSTEM_NAMESPACE: &str = "kube-system";
const DNS_SERVICE: &str = "kube-dns";
pub(super) const DNS_SELECTORS: [&str; 2] =
    ["k8s-app=kube-dns", "dns.operator.openshift.io/owning-dns=default"];

/// A ready endpoint of a Service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReadyEndpoint {
    pub node: NodeName,
    /// The name of the pod behind the endpoint, if any.
    pub pod: Option<pitstop_domain::Text>,
}

impl Cluster {
    /// Returns the API server's time from the `Date` header, in whole seconds. Falls back to the local clock.
    ///
    /// Compare timestamps written by servers and kubelets against this rather than the local clock.
    pub async fn server_time(&self) -> Result<Stamp> {
        let request = ApiRequest::get("read the server time", "", "/version".into())
            .with_fixed_timeout(Duration::from_secs(10));
        let response = self.inner.execute(&request).await?;
        Ok(response.date.unwrap_or_else(clock::now))
    }

    /// Fetches the leaders of the controller manager and the scheduler. A component without a Lease is
    /// omitted.
    pub async fn fetch_leaders(&self) -> Result<Vec<Leader>> {
        let [controller_manager, scheduler] = LEADER_ELECTED_COMPONENTS.map(|name| self.fetch_leader(name));
        let (controller_manager, scheduler) = futures::join!(controller_manager, scheduler);
        Ok([controller_manager?, scheduler?].into_iter().flatten().collect())
    }

    /// Fetches a component's leader from its Lease in `kube-system`, or else from the newest Lease of that
    /// name in any namespace. OpenShift's scheduler uses its own namespace.
    async fn fetch_leader(&self, component: &'static str) -> Result<Option<Leader>> {
        let op = "read the leader Lease of";
        let usual = format!("{}/{component}", lease::leases_path(SYSTEM_NAMESPACE));
        if let Some(wire) = self.get_opt::<LeaseWire>(op, component, usual).await? {
            return Ok(Some(wire.leader(component)));
        }
        let all = ApiRequest::get(op, component, "/apis/coordination.k8s.io/v1/leases".into());
        let list: Vec<LeaseWire> =
            self.fetch_items(&all.query("fieldSelector", &format!("metadata.name={component}"))).await?;
        let matching = list.iter().filter(|wire| wire.metadata.name == component);
        Ok(matching.map(|wire| wire.leader(component)).max_by_key(|leader| leader.renewed))
    }

    /// Returns the ready and total endpoint counts of the cluster DNS, or `None` if no DNS Service is found.
    pub async fn count_dns_endpoints(&self) -> Result<Option<(usize, usize)>> {
        if let Some(list) = self.count_endpoints(SYSTEM_NAMESPACE, DNS_SERVICE).await? {
            return Ok(Some(list));
        }
        for labels in DNS_SELECTORS {
            let request = ApiRequest::get("find the cluster DNS Service", "", "/api/v1/services".into());
            let list: Items<KubeObject> = self.fetch(&request.query("labelSelector", labels)).await?;
            if let Some(service) = list.items.first() {
                let namespace = &service.metadata.namespace;
                let name = &service.metadata.name;
                return Ok(Some(self.count_endpoints(namespace, name).await?.unwrap_or_default()));
            }
        }
        Ok(None)
    }

    /// Returns the ready and total endpoint counts of a Service, or `None` if it has no EndpointSlices.
    async fn count_endpoints(&self, namespace: &str, name: &str) -> Result<Option<(usize, usize)>> {
        let slices = path(&["apis", "discovery.k8s.io", "v1", "namespaces", namespace, "endpointslices"]);
        let request = ApiRequest::get("read endpoints of DNS Service", name, slices)
            .query("labelSelector", &format!("kubernetes.io/service-name={name}"));
        let list: Items<Slice> = self.fetch(&request).await?;
        let endpoints: Vec<&EndpointWire> = list.items.iter().flat_map(|slice| &slice.endpoints).collect();
        let ready = endpoints.iter().filter(|endpoint| endpoint.conditions.ready != Some(false)).count();
        Ok((!list.items.is_empty()).then_some((ready, endpoints.len())))
    }

    /// Returns the ready endpoints in a namespace, by Service name.
    pub async fn list_ready_endpoints(
        &self,
        namespace: &str,
    ) -> Result<BTreeMap<String, Vec<ReadyEndpoint>>> {
        let slices = path(&["apis", "discovery.k8s.io", "v1", "namespaces", namespace, "endpointslices"]);
        let list: Items<Slice> = self.fetch(&ApiRequest::list("list endpoints", slices)).await?;
        let mut ready: BTreeMap<String, Vec<ReadyEndpoint>> = BTreeMap::new();
        for slice in &list.items {
            let Some(service) = slice.metadata.labels.get("kubernetes.io/service-name") else { continue };
            let endpoints = slice.endpoints.iter();
            let ready_endpoints = endpoints.filter(|endpoint| endpoint.conditions.ready != Some(false));
            let rows = ready_endpoints.map(|endpoint| ReadyEndpoint {
                node: sanitize_owned(endpoint.node_name.clone()),
                pod: endpoint.target_ref.as_ref().map(|target| target.name.clone()),
            });
            ready.entry(sanitize_owned(service)).or_default().extend(rows);
        }
        Ok(ready)
    }

    /// Lists the Services of all namespaces that have an EndpointSlice, with whether they have a ready endpoint.
    pub async fn list_service_endpoints(&self) -> Result<Vec<ServiceEndpoints>> {
        let reduce = |slice: Slice| {
            let name = slice.metadata.labels.get("kubernetes.io/service-name")?;
            let ready = slice.endpoints.iter().find(|endpoint| endpoint.conditions.ready != Some(false));
            Some(ServiceEndpoints {
                service: ServiceKey {
                    namespace: sanitize_owned(slice.metadata.namespace.clone()),
                    name: sanitize_owned(name),
                },
                is_empty: ready.is_none(),
                pod: ready.and_then(|endpoint| Some(endpoint.target_ref.as_ref()?.name.clone())),
            })
        };
        let request = ApiRequest::list("list endpoints", "/apis/discovery.k8s.io/v1/endpointslices".into());
        let mut slices = self.fetch_reduced(&request, reduce).await?;

        // A Service can have several slices, and one with an endpoint stands for it.
        slices.sort_by(|a, b| (&a.service, a.is_empty).cmp(&(&b.service, b.is_empty)));
        slices.dedup_by(|later, first| later.service == first.service);
        Ok(slices)
    }

    /// Lists all DaemonSets, and the holders of any kured locks on them.
    pub async fn list_daemonsets_and_locks(&self) -> Result<(Vec<DaemonRow>, Vec<Actor>)> {
        let request = ApiRequest::get("list DaemonSets", "", path(&["apis", "apps", "v1", "daemonsets"]));
        let response = self.inner.execute(&request).await?;
        let list: Items<DaemonWire> = decode(&request, &response.body)?;
        let now = response.date.unwrap_or_else(clock::now);
        let locks =
            list.items.iter().flat_map(|daemon_set| kured::lock_holders(&daemon_set.metadata, now)).collect();
        Ok((list.items.into_iter().map(DaemonWire::into_row).collect(), locks))
    }

    /// Counts how often each node became NotReady according to the retained Events, in total and after
    /// `since`.
    pub async fn count_not_ready_events(&self, since: Stamp) -> Result<BTreeMap<NodeName, NotReadyCount>> {
        let request = ApiRequest::get("list node events", "", "/api/v1/events".into())
            .query("fieldSelector", "involvedObject.kind=Node,reason=NodeNotReady");
        let list: Items<EventWire> = self.fetch(&request).await?;
        Ok(count_transitions(&list.items, since))
    }
}

/// Counts the NotReady transitions of each node.
///
/// A transition may be reported by the node controller, the kubelet or, for a reboot, both. The highest count
/// from any one source is used.
fn count_transitions(events: &[EventWire], since: Stamp) -> BTreeMap<NodeName, NotReadyCount> {
    let mut by_source: BTreeMap<(NodeName, &str), NotReadyCount> = BTreeMap::new();
    for event in events.iter().filter(|event| event.reason == "NodeNotReady") {
        let Some(last) = event.last_seen() else { continue };
        let count = event.count();
        // A repeated Event only records its first and last occurrence.
        let started_earlier = event.first_timestamp.is_some_and(|first| first < since);
        let recent = if last < since { 0 } else { count.saturating_sub(u32::from(started_earlier)).max(1) };
        let key = (sanitize_owned(event.involved_object.name.clone()), event.source.component.as_str());
        let entry = by_source.entry(key).or_insert(NotReadyCount { total: 0, recent: 0, last });
        entry.total += count;
        entry.recent += recent;
        entry.last = entry.last.max(last);
    }

    let mut by_node: BTreeMap<NodeName, NotReadyCount> = BTreeMap::new();
    for ((node, _), counts) in by_source {
        let entry = by_node.entry(node).or_insert(counts);
        entry.total = entry.total.max(counts.total);
        entry.recent = entry.recent.max(counts.recent);
        entry.last = entry.last.max(counts.last);
    }
    by_node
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
    fn into_row(self) -> DaemonRow {
        let KubeObject { metadata, spec, .. } = self.spec.template;
        let app =
            ["k8s-app", "app.kubernetes.io/name", "app"].iter().find_map(|key| metadata.labels.get(key));
        DaemonRow {
            app: app.map(sanitize_owned).unwrap_or_default(),
            namespace: sanitize_owned(self.metadata.namespace),
            desired: self.status.desired_number_scheduled,
            name: sanitize_owned(self.metadata.name),
            host_network: spec.host_network,
            priority_class: sanitize_owned(spec.priority_class_name),
            placement: daemon_placement(spec.node_selector, spec.tolerations, spec.affinity),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn event(source: &str, count: u32, first: &str, last: &str) -> EventWire {
        let time = |minute: &str| format!("2026-12-18T00:{minute}Z");
        let event = json!({
            "reason": "NodeNotReady", "count": count, "firstTimestamp": time(first), "lastTimestamp": time(last),
            "involvedObject": {"name": "worker-2"}, "source": {"component": source},
        });
        serde_json::from_value(event).unwrap()
    }

    #[test]
    fn counts_reboot_reported_by_two_sources_once() {
        // Two reboots as a real cluster reports them. The first precedes `since`.
        let events = [
            event("node-controller", 2, "47:02", "52:11"),
            event("kubelet", 1, "47:25", "47:25"),
            event("kubelet", 1, "52:14", "52:14"),
        ];
        let since = pitstop_domain::base::time::Stamp::parse("2026-12-18T00:50:00Z").unwrap();
        let counts = count_transitions(&events, since)[&NodeName::from("worker-2")];
        assert_eq!((counts.total, counts.recent), (2, 1));
        assert_eq!(Some(counts.last), pitstop_domain::base::time::Stamp::parse("2026-12-18T00:52:14Z"));
    }
}
