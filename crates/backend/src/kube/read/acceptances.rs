//! Reads the kept answers for pods: the configuration's, and the annotations of their workloads and Namespaces.

use super::hazards::concurrently;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, path};
use crate::kube::client::shapes::KubeObject;
use crate::{Error, Result};
use futures::FutureExt as _;
use futures::future::try_join_all;
use pitstop_domain::base::text::{abbreviate, sanitize};
use pitstop_domain::cluster::kept_answers::{ACCEPT, ConfiguredAnswers, KeptAnswers};
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::forecast::wave::Wave;
use pitstop_domain::{FailureKind, PodRow, Text, WebhookBackends};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// Above this many objects of one kind, all of that kind are listed.
const MAX_SINGLE_READS: usize = 32;
const MAX_NAMED: usize = 3;

/// The kinds that are read, with their API path and resource. A ReplicaSet keeps the annotations that its
/// Deployment once had, so it counts only without one.
const KINDS: [(&str, &[&str], &str); 7] = [
    ("Namespace", &["api", "v1"], "namespaces"),
    ("Deployment", &["apis", "apps", "v1"], "deployments"),
    ("StatefulSet", &["apis", "apps", "v1"], "statefulsets"),
    ("ReplicaSet", &["apis", "apps", "v1"], "replicasets"),
    ("ReplicationController", &["api", "v1"], "replicationcontrollers"),
    ("Job", &["apis", "batch", "v1"], "jobs"),
    ("CronJob", &["apis", "batch", "v1"], "cronjobs"),
];

#[derive(Default, Deserialize)]
struct Accepting {
    #[serde(rename = "pitstop.dev/accept")]
    accept: Option<String>,
}

type Object = KubeObject<IgnoredAny, IgnoredAny, Accepting>;
/// The namespace, which is empty for a Namespace, and the name.
type Key = (Text, Text);
/// The objects of one kind to read, each with the applications that it answers for.
type Wanted = BTreeMap<Key, Vec<Application>>;

fn describe_unread(kind: &str, unread: &[(String, Error)]) -> Option<String> {
    let (_, error) = unread.first()?;
    let names = abbreviate(unread.iter().map(|(name, _)| name), MAX_NAMED);
    let why = if error.kind == FailureKind::Forbidden { "no RBAC permission" } else { &error.message };
    Some(format!("{ACCEPT} on {kind} {names} could not be read ({why}), and accepts nothing"))
}

impl Cluster {
    /// Sets the answers that the configuration keeps for this cluster.
    #[must_use]
    pub fn with_configured_answers(mut self, answers: ConfiguredAnswers) -> Self {
        self.configured_answers = answers.into();
        self
    }

    /// Returns the kept answers that need no request. Only [`Self::read_acceptances`] can answer for an outage.
    pub fn configured_answers(&self) -> KeptAnswers {
        KeptAnswers::new((*self.configured_answers).clone())
    }

    /// Reads what the configuration, `pods`, their workloads and their Namespaces accept. What cannot be read accepts nothing.
    pub async fn read_acceptances(&self, pods: &[&PodRow]) -> Result<KeptAnswers> {
        let mut annotations = self.configured_answers();
        let mut wanted: BTreeMap<Text, Wanted> = BTreeMap::new();
        for pod in pods {
            let app = Application::owning(pod);
            annotations.add_pod(pod);
            wanted
                .entry("Namespace".into())
                .or_default()
                .entry((Text::new(), app.namespace.clone()))
                .or_default();

            // A custom kind may have the name of a built-in one.
            if pod.owner.as_ref().is_some_and(|owner| owner.is_builtin()) {
                let key = (app.namespace.clone(), app.name.clone());
                wanted.entry(app.kind.clone()).or_default().insert(key, vec![app]);
            }
        }

        // Only a Job leads to its CronJob, so those are read in a second round.
        while !wanted.is_empty() {
            let round = std::mem::take(&mut wanted);
            let mut kinds = Vec::new();
            let mut reads = Vec::new();
            for (kind, api, resource) in KINDS {
                let Some(keys) = round.get(kind) else { continue };
                kinds.push((kind, keys));
                reads.push(self.read_metadata(api, resource, keys).boxed());
            }

            for ((kind, keys), (objects, unread)) in kinds.into_iter().zip(try_join_all(reads).await?) {
                annotations.notes.extend(describe_unread(kind, &unread));
                for KubeObject { metadata, .. } in objects {
                    let key = (metadata.namespace, metadata.name);
                    let Some(apps) = keys.get(&key) else { continue };
                    match &metadata.annotations.accept {
                        Some(value) if kind == "Namespace" => annotations.add_namespace(&key.1, value),
                        Some(value) => apps.iter().for_each(|app| annotations.add_workload(app, value)),
                        None => {}
                    }

                    let mut owners = metadata.owner_references.iter();
                    if let Some(parent) = owners.find(|owner| kind == "Job" && owner.kind == "CronJob") {
                        for job in apps {
                            annotations.add_cron_job(job, &parent.name);
                        }
                        let cron_jobs = wanted.entry("CronJob".into()).or_default();
                        cron_jobs.entry((key.0, parent.name.clone())).or_default().extend_from_slice(apps);
                    }
                }
            }
        }

        self.protect_essential(&mut annotations, pods).await?;
        Ok(annotations)
    }

    /// Like [`Self::read_acceptances`], from what was read in the last minute. No run may rely on it.
    pub async fn read_acceptances_cached(&self, pods: &[&PodRow]) -> Result<KeptAnswers> {
        if pods.is_empty() {
            return Ok(KeptAnswers::default());
        }
        let cache = &self.inner.cache.acceptances;
        let (since, mut apps, mut annotations) =
            cache.get().unwrap_or_else(|| (Instant::now(), BTreeSet::new(), KeptAnswers::default()));
        let mut unread = pods.to_vec();
        // A pod with an annotation of its own is not answered by its siblings.
        unread.retain(|pod| {
            apps.insert((Application::owning(pod), pod.accepts.is_some().then(|| pod.key.uid.clone())))
        });
        annotations.merge(self.read_acceptances(&unread).await?);
        cache.set(since, Some((since, apps, annotations.clone())));
        Ok(annotations)
    }

    /// Returns the objects that exist, and the names of those that could not be read.
    async fn read_metadata(
        &self,
        api: &[&str],
        resource: &str,
        keys: &Wanted,
    ) -> Result<(Vec<Object>, Vec<(String, Error)>)> {
        let mut results = Vec::new();
        if keys.len() > MAX_SINGLE_READS {
            let request = ApiRequest::list("list annotations", path(&[api, &[resource]].concat()));
            let relevant = |object: Object| {
                let key = (object.metadata.namespace.clone(), object.metadata.name.clone());
                keys.contains_key(&key).then_some(object)
            };
            match self.fetch_reduced(&request.metadata_list(), relevant).await {
                Ok(objects) => return Ok((objects, Vec::new())),
                // The user may be allowed to read each of them.
                Err(error) if error.kind == FailureKind::Forbidden => {}
                Err(error) => return Err(error),
            }
        }

        let read = |(namespace, name): &Key| {
            let scope: &[&str] = if namespace.is_empty() { &[] } else { &["namespaces", namespace] };
            let url = path(&[api, scope, &[resource, name]].concat());
            let request = ApiRequest::get("read the annotations of", name, url).metadata_only();
            async move { self.fetch::<Object>(&request).await }.boxed()
        };
        let mut unread = Vec::new();
        for (result, (namespace, name)) in
            concurrently(keys.keys().map(read).collect()).await.into_iter().zip(keys.keys())
        {
            match result {
                Ok(object) => results.push(object),
                Err(error) if error.kind == FailureKind::NotFound => {}
                Err(error) if error.kind.is_transient() => return Err(error),
                Err(error) if namespace.is_empty() => unread.push((name.to_string(), error)),
                Err(error) => unread.push((format!("{namespace}/{name}"), error)),
            }
        }
        Ok((results, unread))
    }

    /// An owner can answer for the outage of its own application, but not for that of other namespaces.
    async fn protect_essential(&self, annotations: &mut KeptAnswers, pods: &[&PodRow]) -> Result<()> {
        let listed = pods.iter().filter(|pod| annotations.lists_outage_of(pod));
        let listed: Vec<(Application, &PodRow)> =
            listed.map(|pod| (Application::owning(pod), *pod)).collect();
        if listed.is_empty() {
            return Ok(());
        }

        let admission = match self.fetch_admission().await {
            Err(error) if error.kind.is_transient() => return Err(error),
            result => result.ok(),
        };
        let mut seen = BTreeSet::new();
        for (app, pod) in listed.iter().filter(|(app, _)| seen.insert(app.clone())) {
            if Wave::of(pod, &WebhookBackends::default()) == Wave::Last {
                annotations.protect(app, "is cluster DNS");
                continue;
            }
            let Some(admission) = &admission else {
                annotations.protect(app, "may serve a webhook (webhooks could not be read)");
                continue;
            };
            let mut served = admission.required.iter().filter(|webhook| webhook.is_served_by(pod));
            if let Some(webhook) = served.find(|webhook| webhook.may_cover_other_namespaces()) {
                annotations.protect(app, &format!("serves the webhook {}", sanitize(&webhook.name)));
            }
        }
        Ok(())
    }
}
