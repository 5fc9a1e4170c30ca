//! Reads whether the workloads on a node may run extra pods, and whether a surge would help their drain.

use super::forecast::DrainForecast;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use pitstop_backend::clock::{now, rfc3339};
use pitstop_backend::{Cluster, Error};
use pitstop_domain::cluster::inspection::Scaling;
use pitstop_domain::cluster::pod::Owner;
use pitstop_domain::forecast::drain::{ForecastInput, Forecaster, SurgeSummary};
use pitstop_domain::forecast::surge::{Surge, candidates};
use pitstop_domain::remedy::facts::Workload;
use pitstop_domain::{ClusterState, DrainOptions, Failure, FailureKind, NodeName, Text};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::OnceCell;

const MAX_CONCURRENT_READS: usize = 32;

/// What a plan or a dialog knows about `--surge`.
#[derive(Debug, Clone, Default)]
pub struct SurgePreview {
    /// The workloads that were read, by the UID of their pods' owner.
    pub scaling: BTreeMap<Text, Scaling>,
    /// Names the workloads whose downtime or block the option would avoid, if it is off.
    pub would_help: Option<String>,
    /// Those workloads, as `namespace/name`.
    pub covered: BTreeSet<String>,
    /// Those among them whose readiness probe shows when a successor serves.
    pub probed: BTreeSet<String>,
    /// Warns of those among them that have no readiness probe.
    pub unprobed: Option<String>,
}

/// Reviews the permissions for the workloads of one decision. A rule that holds for every object is reviewed once.
#[derive(Default)]
pub(crate) struct Permissions(Mutex<BTreeMap<String, Arc<OnceCell<bool>>>>);

impl Permissions {
    /// Returns `None` if `rule` is allowed for this object, or a description of the missing rule.
    async fn review(
        &self,
        cluster: &Cluster,
        rule: (&str, &str, &str),
        namespace: &str,
        name: &str,
    ) -> Result<Option<String>, Error> {
        let everywhere = self.0.lock().entry(format!("{rule:?}")).or_default().clone();
        let review = || async { matches!(cluster.review_object_access(rule, "", "").await, Ok(None)) };
        if *everywhere.get_or_init(review).await {
            return Ok(None);
        }
        cluster.review_object_access(rule, namespace, name).await
    }
}

/// The API group, resource and name of the object that a surge of `workload` edits.
pub(crate) async fn edited_object(
    cluster: &Cluster,
    workload: &Workload,
) -> Result<(String, String, String), Error> {
    if let Ok(Some(autoscaler)) = &workload.autoscaler {
        return Ok((
            "autoscaling".to_owned(),
            "horizontalpodautoscalers".to_owned(),
            autoscaler.key.name.clone(),
        ));
    }
    let key = &workload.key;
    Ok((key.group().to_owned(), cluster.scale_resource(key).await?, key.name.clone()))
}

/// Reads the workload of the pods of `owner`, which is `None` if it is gone or forbidden, and judges it.
pub(crate) async fn read_one(
    cluster: &Cluster,
    namespace: &str,
    owner: &Owner,
    permissions: &Permissions,
) -> Result<(Option<Workload>, Scaling), Error> {
    let denied = |denial: String| Scaling { denial: Some(denial), ..Scaling::default() };
    let workload = match cluster.fetch_workload(namespace, owner).await {
        Ok(workload) => workload,
        Err(error) if error.kind == FailureKind::Forbidden => return Ok((None, denied(error.to_string()))),
        Err(error) if error.kind == FailureKind::NotFound => {
            let obstacle = Some("its owner no longer exists".to_owned());
            return Ok((None, Scaling { obstacle, ..Scaling::default() }));
        }
        Err(error) => return Err(error),
    };

    let autoscaler = match &workload.autoscaler {
        Ok(autoscaler) => autoscaler.as_ref(),
        // An unseen autoscaler would take the extra pod away again.
        Err(why) => {
            let rule = ("list", "autoscaling", "horizontalpodautoscalers");
            return match cluster.review_object_access(rule, namespace, "").await? {
                Some(denial) => Ok((None, denied(denial))),
                None => Err(Failure::new(FailureKind::Unreachable, why).into()),
            };
        }
    };

    let mut scaling = workload.scaling(autoscaler);
    if scaling.choose(0, false).is_ok() {
        scaling.denial = Box::pin(find_denial(cluster, &workload, permissions)).await?;
    }
    // A dry run that fails is no denial. The surge repeats it just before its edit.
    if scaling.denial.is_none() && scaling.choose(1, false).is_ok() {
        scaling.raise_denial = cluster.try_change(&workload.surge_change(1)).await.unwrap_or_default();
    }
    if scaling.may_restart() {
        let rule = ("patch", "apps", "deployments");
        if Box::pin(permissions.review(cluster, rule, namespace, &workload.key.name)).await?.is_some() {
            scaling.no_restart = Some("your role may not patch Deployments".to_owned());
        } else {
            let restart = workload.restart_change(rfc3339(now()));
            scaling.restart_denial = cluster.try_change(&restart).await.unwrap_or_default();
        }
    }
    Ok((Some(workload), scaling))
}

/// Returns the first permission that the user lacks to surge `workload`.
async fn find_denial(
    cluster: &Cluster,
    workload: &Workload,
    permissions: &Permissions,
) -> Result<Option<String>, Error> {
    let key = &workload.key;
    let scale = cluster.scale_resource(key).await?;
    let (group, resource, name) = edited_object(cluster, workload).await?;
    let rules = BTreeSet::from([
        (("get", key.group(), scale.as_str()), key.name.as_str()),
        (("get", group.as_str(), resource.as_str()), name.as_str()),
        (("patch", group.as_str(), resource.as_str()), name.as_str()),
        (("list", "discovery.k8s.io", "endpointslices"), ""),
    ]);

    let mut reviews = Vec::new();
    for (rule, name) in rules {
        reviews.push(permissions.review(cluster, rule, &key.namespace, name));
    }
    Ok(try_join_all(reviews).await?.into_iter().flatten().next())
}

/// Reads the workloads on `nodes` that may need a surge.
pub(crate) async fn read_all(
    cluster: &Cluster,
    state: &ClusterState,
    nodes: &[NodeName],
    options: &DrainOptions,
) -> Result<BTreeMap<Text, Scaling>, Error> {
    let permissions = &Permissions::default();
    let mut reads = Vec::new();
    for pod in candidates(state, nodes, options, now()) {
        let Some(owner) = &pod.owner else { continue };
        reads.push(async move {
            let (_, scaling) = Box::pin(read_one(cluster, &pod.key.namespace, owner, permissions)).await?;
            Ok((owner.uid.clone(), scaling))
        });
    }
    futures::stream::iter(reads).buffer_unordered(MAX_CONCURRENT_READS).try_collect().await
}

/// Reads the workloads for [`preview`]. A failed read only costs the hint.
pub(crate) async fn read_for_hint(
    cluster: &Cluster,
    state: &ClusterState,
    nodes: &[NodeName],
    options: &DrainOptions,
) -> BTreeMap<Text, Scaling> {
    let mut scaling = read_all(cluster, state, nodes, options).await.unwrap_or_default();
    // The hint offers only what this user can do.
    scaling.retain(|_, it| it.denial.is_none());
    scaling
}

/// Forecasts the drain of `waves` as if `--surge` were on.
pub(crate) fn preview(
    scaling: BTreeMap<Text, Scaling>,
    mut input: ForecastInput<'_>,
    waves: &[Vec<NodeName>],
    options: &DrainOptions,
) -> SurgePreview {
    if scaling.values().all(|it| it.obstacle.is_some()) {
        return SurgePreview { scaling, ..SurgePreview::default() };
    }

    input.inspection.scaling = scaling;
    let forecast =
        Forecaster::new(&input).forecast_in_waves(waves, &DrainOptions { surge: true, ..options.clone() });
    let pods = forecast.iter().flat_map(|node| &node.pods);
    let scaled_up = pods.filter(|pod| matches!(pod.surge, Some(Surge::Planned { extra: 1.., .. })));
    let summary = SurgeSummary::of(scaled_up, input.cluster);
    SurgePreview {
        scaling: input.inspection.scaling,
        would_help: summary.name_covered(),
        unprobed: summary.describe_unprobed(),
        probed: &summary.covered - &summary.unprobed,
        covered: summary.covered,
    }
}

impl SurgePreview {
    /// Says what the option would do, if it would help.
    pub fn hint(&self) -> Option<String> {
        let names = self.would_help.as_ref()?;
        Some(match &self.unprobed {
            Some(warning) => format!("--surge starts a successor first for {names}; {warning}"),
            None => format!("--surge moves {names} without downtime or a block"),
        })
    }
}

/// Fails if the user may not make a surge that the forecast has planned.
pub(crate) fn ensure_permitted(forecast: &DrainForecast) -> Result<(), Failure> {
    for pod in forecast.pods() {
        if !pod.surge.as_ref().is_some_and(Surge::raises_count) {
            continue;
        }
        let owner = forecast.cluster.pods().rows().get(&pod.pod).and_then(|row| row.owner.as_ref());
        let scaling = owner.and_then(|owner| forecast.inspection.scaling.get(&owner.uid));
        if let Some(denial) = scaling.and_then(|scaling| scaling.denial.as_ref()) {
            return Err(forbidden(&pod.pod.to_string(), denial));
        }
    }
    Ok(())
}

pub(crate) fn forbidden(subject: &str, denial: &str) -> Failure {
    failure!(Forbidden, "missing RBAC permissions for --surge of {subject}: {denial}").with_hint(
        "bind the pitstop-oncall role (rbac.yaml), set rbac.surge in a Job's chart, or add --surge=false",
    )
}
