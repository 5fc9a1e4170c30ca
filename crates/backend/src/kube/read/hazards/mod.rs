//! Checks what evicting a pod would destroy, and whether its replacement could start. Nothing is changed or
//! stored.
//!
//! `template` builds the pod that the owner would create, `references` checks the objects that it needs, and
//! `dry_run` submits it for admission. `claims` checks the volumes of the running pod, and `webhooks` what
//! depends on it. Each owner and object is read once.

mod claims;
mod dry_run;
mod new_pod;
mod quotas;
mod references;
mod template;
mod webhooks;

use crate::clock::now;
use crate::kube::Cluster;
use crate::{Error, Result};
use dry_run::Admission;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use pitstop_domain::base::text::{join, pluralize};
use pitstop_domain::cluster::inspection::{Hazard, Inspection};
use pitstop_domain::forecast::drain::needs_replacement;
use pitstop_domain::{FailureKind, PodRow, Text};
use references::{ObjectKind, Reference};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use template::Template;
use tokio::time::Instant;

/// The most owners that one inspection covers. A run inspects each node again before its drain.
pub const MAX_INSPECTED_OWNERS: usize = 256;
const MAX_CONCURRENT_REQUESTS: usize = 32;
const NO_PERMISSION: &str = "no RBAC permission; see the pitstop-inspector role";

/// A kind of object and a namespace, which is empty for the whole cluster.
pub(in crate::kube) type Scope = (ObjectKind, Text);

/// The state of one inspection.
struct Inspector<'a> {
    cluster: &'a Cluster,
    /// What was not checked, by reason.
    unchecked: Mutex<BTreeMap<String, BTreeSet<&'static str>>>,
    /// Whether a dry run timed out, after which no more are sent.
    is_admission_slow: AtomicBool,
    single_node_claims: Mutex<BTreeMap<(Text, Text), bool>>,
}

impl Cluster {
    /// Reads what most inspections need whatever their pods are, for [`Self::read_ahead`].
    pub async fn prepare_inspection(&self) {
        use ObjectKind::{ConfigMap, Namespace, PersistentVolumeClaim, Pod, Secret, ServiceAccount};
        let kinds = [Namespace, Pod, ServiceAccount, ConfigMap, Secret, PersistentVolumeClaim];
        let inspector = Inspector::new(self);
        let reviews = inspector.review(kinds.map(|kind| (kind, Text::new())).into());
        drop(futures::join!(reviews, self.list_quotas(None)));
    }

    /// Finds the hazards of evicting `pods`. Whatever the user may not read is reported in the notes.
    pub async fn inspect_pods(&self, pods: &[PodRow]) -> Result<Inspection> {
        let inspector = Inspector::new(self);
        let (claims, replacements, backends) = futures::join!(
            inspector.check_claims(pods).boxed(),
            inspector.check_replacements(pods).boxed(),
            inspector.check_webhooks(pods).boxed()
        );
        let mut inspection = replacements?;
        inspection.single_node_claims = inspector.single_node_claims.into_inner();

        let backends = backends?;
        inspection.webhook_cycles = backends.cycles;
        inspection.awaited_webhooks = backends.awaited;

        for (pod, hazard) in claims?.into_iter().chain(backends.hazards) {
            inspection.add(&pod, hazard);
        }
        for (reason, subjects) in inspector.unchecked.into_inner() {
            inspection
                .notes
                .push(format!("not checked for replacement pods: {} ({reason})", join(subjects, ", ")));
        }
        Ok(inspection)
    }
}

impl<'a> Inspector<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        Self {
            cluster,
            unchecked: Mutex::default(),
            single_node_claims: Mutex::default(),
            is_admission_slow: AtomicBool::new(false),
        }
    }

    async fn check_replacements(&self, pods: &[PodRow]) -> Result<Inspection> {
        let mut inspection = Inspection::default();
        let mut groups = group_by_owner(pods);
        if groups.len() > MAX_INSPECTED_OWNERS {
            let later = pluralize(groups.split_off(MAX_INSPECTED_OWNERS).len(), "workload");
            inspection
                .notes
                .push(format!("the replacement pods of {later} are checked before their eviction"));
        }

        let reads = groups.iter().map(|group| self.fetch_template(group[0]).boxed()).collect();
        let mut templates: Vec<(Vec<&PodRow>, Template)> = Vec::new();
        for (template, group) in concurrently(reads).await.into_iter().zip(&groups) {
            let Some(template) = template? else { continue };
            let owner = group[0].owner.as_ref().filter(|_| template.is_parallel);
            inspection.parallel_sets.extend(owner.map(|owner| owner.uid.clone()));
            let working: Vec<&PodRow> =
                group.iter().copied().filter(|pod| needs_replacement(pod, now())).collect();
            if !working.is_empty() {
                templates.push((working, template));
            }
        }

        let admissions = self.check_templates(&templates).await?;
        for ((group, template), admission) in templates.iter().zip(admissions) {
            let (revision, failure) = self.check_revision(group, template).await?;
            for pod in group {
                let revision = revision.clone().filter(|_| template.is_newer_than(pod));
                for hazard in admission.hazard.iter().chain(failure.iter().filter(|_| revision.is_some())) {
                    inspection.add(&pod.key, hazard.clone());
                }
                inspection
                    .new_pods
                    .insert(pod.key.clone(), new_pod::build(pod, template, admission.pod.as_ref(), revision));
            }
        }
        Ok(inspection)
    }

    /// Checks the references and the admission of each template.
    async fn check_templates(&self, templates: &[(Vec<&PodRow>, Template)]) -> Result<Vec<Admission>> {
        let references: BTreeSet<Reference> = templates
            .iter()
            .flat_map(|(_, template)| template.references.union(&template.pull_secrets).cloned())
            .collect();
        let mut scopes: BTreeSet<Scope> =
            references.iter().map(|object| (object.kind, object.namespace.clone())).collect();
        scopes.extend(templates.iter().map(|(_, template)| (ObjectKind::Pod, template.namespace.clone())));

        let permitted = self.permitted(scopes).await;
        let dry_runs =
            templates.iter().map(|(_, template)| self.dry_run(template, &permitted).boxed()).collect();
        let (problems, admissions) =
            futures::join!(self.find_missing(&references, &permitted), concurrently(dry_runs));
        let problems = problems?;
        let hazards = templates.iter().zip(admissions).map(|((_, template), admission)| {
            let namespace = template.references.iter().find(|object| object.kind == ObjectKind::Namespace);
            // Kubernetes is about to delete such a pod itself.
            if let Some(why) =
                template.owner_problem.as_ref().or(namespace.and_then(|object| problems.get(object)))
            {
                return Admission { hazard: Some(Hazard::Transient(why.clone())), pod: None };
            }

            let missing = join(template.references.iter().filter_map(|object| problems.get(object)), "; ");
            let pull_problem = template.pull_secrets.iter().find_map(|secret| problems.get(secret));
            let warning = pull_problem.map(|problem| Hazard::Inconclusive(format!("image pull {problem}")));
            let hazard = if missing.is_empty() {
                admission.hazard.or(warning)
            } else {
                Some(Hazard::CannotStart(missing))
            };
            Admission { hazard, pod: admission.pod }
        });
        Ok(hazards.collect())
    }

    /// Returns the scopes that the user may access. Access reviews keep denied requests for Secrets out of
    /// audit logs.
    async fn permitted(&self, scopes: BTreeSet<Scope>) -> BTreeSet<Scope> {
        let kinds: BTreeSet<Scope> = scopes.iter().map(|(kind, _)| (*kind, Text::new())).collect();
        // A permission that was withdrawn meanwhile only costs a denied request.
        let cache = &self.cluster.inner.cache.inspectable;
        let mut everywhere = cache.get().unwrap_or_default();
        let unknown = &kinds - &everywhere;
        if !unknown.is_empty() {
            let started = Instant::now();
            everywhere.extend(self.review(unknown).await);
            cache.set(started, Some(everywhere.clone()));
        }
        let (mut permitted, mut rest): (BTreeSet<Scope>, BTreeSet<Scope>) =
            scopes.iter().cloned().partition(|(kind, _)| everywhere.contains(&(*kind, Text::new())));
        rest.retain(|(_, namespace)| !namespace.is_empty());
        permitted.extend(self.review(rest).await);
        for (kind, _) in scopes.difference(&permitted) {
            self.skip(kind.subject(), NO_PERMISSION);
        }
        permitted
    }

    /// Removes the scopes that an access review denies. If the review fails, the request itself decides.
    async fn review(&self, scopes: BTreeSet<Scope>) -> BTreeSet<Scope> {
        let mut reviews = Vec::new();
        for (kind, namespace) in &scopes {
            let verb = if *kind == ObjectKind::Pod { "create" } else { "get" };
            reviews
                .push(self.cluster.review_access(verb, kind.group(), kind.resource(), "", namespace).boxed());
        }
        let denials = concurrently(reviews).await;
        let allowed = scopes.iter().zip(denials).filter(|(_, denial)| !matches!(denial, Ok(Some(_))));
        allowed.map(|(scope, _)| scope.clone()).collect()
    }

    fn skip(&self, subject: &'static str, reason: &str) {
        self.unchecked.lock().entry(reason.to_owned()).or_default().insert(subject);
    }

    /// Records that `subject` could not be read. Fails instead if a retry may help or no request can succeed.
    fn skip_unreadable(&self, subject: &'static str, error: Error) -> Result<()> {
        match error.kind {
            FailureKind::Forbidden => self.skip(subject, NO_PERMISSION),
            FailureKind::Unauthorized | FailureKind::Identity => return Err(error),
            kind if kind.is_transient() => return Err(error),
            _ => self.skip(subject, &error.message),
        }
        Ok(())
    }
}

/// Groups pods by owner in order of appearance. StatefulSets come first, because the forecast needs their
/// policy.
fn group_by_owner(pods: &[PodRow]) -> Vec<Vec<&PodRow>> {
    let mut groups = Vec::<Vec<&PodRow>>::new();
    let mut positions = BTreeMap::new();
    for pod in pods.iter().filter(|pod| !pod.is_finished()) {
        let Some(owner) = &pod.owner else { continue };
        let position = *positions.entry((&owner.uid, pod.template_hash())).or_insert(groups.len());
        match groups.get_mut(position) {
            Some(group) => group.push(pod),
            None => groups.push(vec![pod]),
        }
    }

    // The pod with the highest ordinal is the first to get a new revision.
    for group in groups.iter_mut().filter(|group| group[0].owner_kind() == "StatefulSet") {
        group.sort_by_key(|pod| std::cmp::Reverse(template::ordinal(pod)));
    }
    groups.sort_by_key(|group| group[0].owner_kind() != "StatefulSet");
    groups
}

/// Runs a limited number of requests at a time, and returns their results in order.
pub(super) async fn concurrently<T>(requests: Vec<BoxFuture<'_, T>>) -> Vec<T> {
    let mut results = Vec::with_capacity(requests.len());
    let mut running = futures::stream::FuturesOrdered::new();
    for request in requests {
        if running.len() >= MAX_CONCURRENT_REQUESTS {
            results.extend(running.next().await);
        }
        running.push_back(request);
    }
    while let Some(result) = running.next().await {
        results.push(result);
    }
    results
}
