//! Reads the desired replica counts of workloads, and why they fail to create pods.

use super::custom::CustomLocation;
use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::denial::without_preambles;
use crate::kube::client::request::{ApiRequest, core_path, path};
use crate::kube::client::shapes::{KubeObject, ObjectStatus};
use crate::kube::rows::sanitize_owned;
use pitstop_domain::Labels;
use pitstop_domain::cluster::pod::TEMPLATE_HASH_LABELS;
use pitstop_domain::cluster::workload::apps::{AppSize, Application};
use pitstop_domain::observe::impact::{AppQuery, AppReading};
use serde::Deserialize;
use serde_json::Value;

type SizeWire = KubeObject<WorkloadSpec, ObjectStatus>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct WorkloadSpec {
    replicas: Option<usize>,
    template: KubeObject,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ServiceSpec {
    selector: Labels,
}

/// Adds up the desired replicas of the objects that make up `app`. Those that are being deleted need none.
fn total_size(app: Application, objects: &[SizeWire]) -> AppSize {
    let live = || objects.iter().filter(|object| object.metadata.deletion_timestamp.is_none());
    let desired =
        |object: &SizeWire| object.status.desired_number_scheduled.or(object.spec.replicas).unwrap_or(1);
    let failure = live().find_map(|object| object.status.true_condition("ReplicaFailure"));
    AppSize {
        app,
        desired: live().map(desired).sum(),
        failure: failure.map(|condition| sanitize_owned(without_preambles(&condition.message))),
    }
}

/// Returns the name of the Deployment or Rollout that a ReplicaSet is a revision of, as its pods imply it.
fn revision_of(set: &SizeWire) -> Option<&str> {
    let hash = TEMPLATE_HASH_LABELS.iter().find_map(|key| set.spec.template.metadata.labels.get(key))?;
    set.metadata.name.as_str().strip_suffix(hash)?.strip_suffix('-')
}

/// Returns the size of a listed object of `kind`, or `None` for a revision of a Deployment.
fn listed_size(kind: &str, object: SizeWire) -> Option<AppSize> {
    let rollout = revision_of(&object).filter(|_| kind == "ReplicaSet");
    if rollout.is_some() && object.spec.template.metadata.labels.contains_key("pod-template-hash") {
        return None;
    }
    let app = Application {
        namespace: sanitize_owned(object.metadata.namespace.clone()),
        kind: rollout.map_or(kind, |_| "Rollout").into(),
        name: sanitize_owned(rollout.unwrap_or(object.metadata.name.as_str())),
    };
    Some(total_size(app, &[object]))
}

impl Cluster {
    /// Lists the desired replicas and any `ReplicaFailure` of each Deployment, StatefulSet, Rollout and
    /// standalone ReplicaSet, in one namespace or in all.
    pub async fn list_app_sizes(&self, namespace: Option<&str>) -> Result<Vec<AppSize>> {
        let list = |kind: &'static str, selector: &'static str| {
            let scope = namespace.map(|namespace| path(&["namespaces", namespace])).unwrap_or_default();
            let url = format!("/apis/apps/v1{scope}/{}s", kind.to_lowercase());
            let request = ApiRequest::list("list workloads", url).query_if_set("labelSelector", selector);
            async move { self.fetch_reduced(&request, |object| listed_size(kind, object)).await }
        };

        // Most ReplicaSets are revisions of Deployments, which are not needed.
        let (deployments, stateful_sets, replica_sets) = futures::join!(
            list("Deployment", ""),
            list("StatefulSet", ""),
            list("ReplicaSet", "!pod-template-hash")
        );
        let mut sizes: Vec<AppSize> =
            [deployments?, stateful_sets?].into_iter().chain(replica_sets.ok()).flatten().collect();
        sizes.sort_by(|first, second| first.app.cmp(&second.app));

        // A Rollout has one ReplicaSet per revision.
        sizes.dedup_by(|revision, total| {
            let is_same = revision.app == total.app;
            if is_same {
                total.desired += revision.desired;
                total.failure = total.failure.take().or(revision.failure.take());
            }
            is_same
        });
        Ok(sizes)
    }

    /// Fetches the desired size of any application. It is zero if the application no longer exists, and
    /// `None` if its kind has no size. `api_version` is required for a custom resource that controls its pods
    /// directly.
    pub async fn fetch_app_size(
        &self,
        app: &Application,
        api_version: Option<&str>,
    ) -> Result<Option<AppSize>> {
        let plural = format!("{}s", app.kind.to_lowercase());
        let url = match (api_version, app.kind.as_str()) {
            (Some(api_version), _) => {
                let desired = self.fetch_custom_size(app, api_version).await?;
                return Ok(desired.map(|desired| AppSize { app: app.clone(), desired, failure: None }));
            }
            (None, "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet") => {
                path(&["apis", "apps", "v1", "namespaces", &app.namespace, &plural, &app.name])
            }
            (None, "ReplicationController") => core_path(&app.namespace, &[&plural, &app.name]),
            (None, "Rollout") => return self.fetch_size_of_replica_sets(app).await.map(Some),
            (None, _) => return Ok(None),
        };

        match self.get_opt::<SizeWire>("read the size of", app, url).await? {
            // The name was inferred from the pods, whose ReplicaSets may have another owner or none.
            None if app.kind == "Deployment" => self.fetch_size_of_replica_sets(app).await.map(Some),
            object => Ok(Some(total_size(app.clone(), object.as_slice()))),
        }
    }

    /// Reads what the record of impact needs to know about an application. What cannot be read is left out.
    pub async fn read_app(&self, query: AppQuery) -> AppReading {
        let event = async { self.explain_unready(query.pod.as_ref()?, query.origin.as_ref()).await };
        let own_restart = async {
            if query.wants_own_restart {
                Box::pin(self.fetch_own_restart(&query.app)).await.ok()
            } else {
                None
            }
        };
        let (size, event, own_restart) =
            futures::join!(self.fetch_app_size(&query.app, query.api_version.as_deref()), event, own_restart);

        let size = size.ok().flatten();
        AppReading {
            query,
            desired: size.as_ref().map(|size| size.desired),
            failure: size.and_then(|size| size.failure),
            event,
            own_restart: own_restart.unwrap_or_default(),
        }
    }

    async fn fetch_size_of_replica_sets(&self, app: &Application) -> Result<AppSize> {
        let url = path(&["apis", "apps", "v1", "namespaces", &app.namespace, "replicasets"]);
        let mut sets: Vec<SizeWire> = self.fetch_items(&ApiRequest::list("list ReplicaSets", url)).await?;
        sets.retain(|set| revision_of(set) == Some(app.name.as_str()));
        Ok(total_size(app.clone(), &sets))
    }

    /// Reads the `scale` subresource of a custom resource, or else its `spec.replicas`.
    async fn fetch_custom_size(&self, app: &Application, api_version: &str) -> Result<Option<usize>> {
        let found = self.locate_custom(api_version, &app.kind, &app.namespace, &app.name).await?;
        let Some(CustomLocation { url, has_scale }) = found else { return Ok(None) };
        let replicas = |object: &Value| usize::try_from(object["spec"]["replicas"].as_u64()?).ok();
        if has_scale
            && let Ok(scale) = self.get_opt::<Value>("read the size of", app, format!("{url}/scale")).await
        {
            // A Scale omits zero replicas.
            return Ok(Some(scale.as_ref().and_then(replicas).unwrap_or(0)));
        }
        let object = self.get_opt::<Value>("read the size of", app, url).await?;
        let live = object.filter(|object| object["metadata"]["deletionTimestamp"].is_null());
        Ok(live.as_ref().map_or(Some(0), replicas))
    }

    /// Fetches the selector of a Service, or `None` if it does not exist.
    pub async fn fetch_service_selector(&self, namespace: &str, name: &str) -> Result<Option<Labels>> {
        let url = core_path(namespace, &["services", name]);
        let service = self.get_opt::<KubeObject<ServiceSpec>>("read Service", name, url).await?;
        Ok(service.map(|service| service.spec.selector))
    }
}
