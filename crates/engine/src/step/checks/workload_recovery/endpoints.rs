//! Records the Services of the applications on a node, and compares them later.

use crate::context::StepContext;
use crate::setup::backoff::backoff_delay;
use futures::{StreamExt, TryStreamExt};
use pitstop_backend::Error;
use pitstop_backend::kube::ReadyEndpoint;
use pitstop_domain::cluster::workload::apps::{AppPods, Application};
use pitstop_domain::health::endpoints::{Reduction, ServiceBefore, selects_removed_member};
use pitstop_domain::health::record::{ServiceKey, Trend};
use pitstop_domain::{FailureKind, NodeName, Offender, Text, cmd};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const MAX_CONCURRENT_REQUESTS: usize = 32;
const MAX_RETRIES: u32 = 4;

type Apps<'a> = BTreeMap<Application, AppPods<'a>>;
/// The endpoints of a namespace, by the name of their Service.
type ReadyEndpoints = BTreeMap<String, Vec<ReadyEndpoint>>;

/// Adds the Services that have an endpoint on `node` to `services`. `apps` has all pods of the namespaces of the
/// `touched` applications. The counts of an earlier attempt or node are kept.
pub(super) async fn record(
    ctx: &StepContext,
    node: &NodeName,
    touched: &Apps<'_>,
    apps: &Apps<'_>,
    services: &mut Vec<ServiceBefore>,
) {
    // The Services of DaemonSets are large, so they alone are not worth a request.
    let movable = touched.keys().filter(|app| app.kind != "DaemonSet");
    let namespaces = match read_with_retries(ctx, movable.map(|app| app.namespace.clone()).collect()).await {
        Ok(namespaces) => namespaces,
        Err(error) => return ctx.note(format!("endpoints not checked: {error}")).await,
    };

    for (namespace, endpoints) in &namespaces {
        let on_node = endpoints.iter().filter(|(_, ready)| ready.iter().any(|it| it.node == *node));
        for (name, ready) in on_node {
            let key = ServiceKey { namespace: namespace.clone(), name: name.as_str().into() };
            if let Some(known) = services.iter_mut().find(|known| known.service == key) {
                for workload in &mut known.workloads {
                    workload.is_touched |= touched.contains_key(&workload.app);
                }
                continue;
            }

            let service =
                ServiceBefore::record(key, &pod_names(ready), apps, |app| touched.contains_key(app));
            if service.workloads.iter().any(|workload| workload.is_touched) {
                services.push(service);
            }
        }
    }
}

async fn read_with_retries(
    ctx: &StepContext,
    namespaces: BTreeSet<Text>,
) -> Result<Vec<(Text, ReadyEndpoints)>, Error> {
    let read = |namespace: Text| async move {
        let endpoints = ctx.cluster().list_ready_endpoints(&namespace).await?;
        Ok::<_, Error>((namespace, endpoints))
    };

    let mut tries = 0;
    loop {
        let requests = futures::stream::iter(namespaces.clone()).map(read).buffered(MAX_CONCURRENT_REQUESTS);
        match requests.try_collect().await {
            Err(error) if error.kind.is_transient() && tries < MAX_RETRIES => {
                tokio::time::sleep(error.retry_after.unwrap_or_else(|| backoff_delay(tries))).await;
                tries += 1;
            }
            result => return result,
        }
    }
}

/// A pod with an address of each IP family has two endpoints, and counts once.
fn pod_names(endpoints: &[ReadyEndpoint]) -> BTreeSet<&Text> {
    endpoints.iter().filter_map(|endpoint| endpoint.pod.as_ref()).collect()
}

/// The applications of one namespace, all of which have the pods that they need.
pub(super) struct Recovered<'a> {
    pub namespace: &'a Text,
    pub apps: &'a Apps<'a>,
    pub reductions: BTreeMap<Application, Reduction>,
}

pub(super) enum Compared {
    Offenders(Vec<Offender>),
    /// Holds the cause.
    NotChecked(String),
}

impl Recovered<'_> {
    pub async fn compare_services(&self, ctx: &StepContext) -> Compared {
        let mut services = ctx.checkpoint().recovery.services;
        services.retain(|before| before.service.namespace == *self.namespace);

        // Other node runs take endpoints away, so nothing is compared while one is active.
        if services.is_empty() || !ctx.shared.siblings().is_empty() {
            return Compared::Offenders(Vec::new());
        }

        let endpoints = match ctx.cluster().list_ready_endpoints(self.namespace).await {
            Ok(endpoints) => endpoints,
            // The endpoints are optional for a role, and the baseline may be that of another user.
            Err(error) if error.kind == FailureKind::Forbidden && ctx.shared.is_resumed => {
                return Compared::NotChecked("the role may not list EndpointSlices".to_owned());
            }
            Err(error) => {
                let keys = services.iter().map(|it| &it.service);
                let problem = format!("has endpoints that could not be read ({error})");
                return Compared::Offenders(keys.map(|key| offender(key, problem.clone())).collect());
            }
        };
        let ready = |key: &ServiceKey| endpoints.get(key.name.as_str()).map_or(&[][..], Vec::as_slice);

        let mut offenders = Vec::new();
        for before in &services {
            let trend = before.trend(&pod_names(ready(&before.service)), self.apps, &self.reductions);
            let Some(offender) = self.judge(ctx, &before.service, trend).await else { continue };
            // A resumed roll must not take the reduced count for the normal state.
            if let Some(roll) = &ctx.shared.roll {
                roll.expect_endpoints(before);
            }
            offenders.push(offender);
        }
        Compared::Offenders(offenders)
    }

    async fn judge(&self, ctx: &StepContext, key: &ServiceKey, trend: Trend) -> Option<Offender> {
        let Trend::Worse(problem) = trend else { return None };
        match ctx.cluster().fetch_service_selector(&key.namespace, &key.name).await {
            Ok(None) => return None,
            Ok(Some(selector)) if selects_removed_member(&selector, self.apps) => return None,
            // A Service that cannot be read may still exist.
            Ok(Some(_)) | Err(_) => {}
        }

        let command = cmd!("kubectl -n {} describe service {}", key.namespace, key.name);
        Some(
            offender(key, problem).hint(format!("make sure that its selector matches Ready pods: {command}")),
        )
    }
}

fn offender(key: &ServiceKey, problem: String) -> Offender {
    Offender::new("Service", key.name.as_str(), problem).in_namespace(&key.namespace)
}
