//! Keeps the applications' [`AppBefore`] for a watched update, so that it judges their failures as a roll does.

use crate::base::ids::{NodeName, Text};
use crate::base::shared::Unstored;
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::{AppBefore, AppPods, Application};
use crate::health::relapse::{Relapse, RunNodes};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often a failing release is checked for being a restart, and how long the first answer is awaited.
const QUERY_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Origin {
    before: AppBefore,
    /// The first node from which the update has removed one of its pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    drained_from: Option<NodeName>,
}

/// The question whether the new template of a Deployment is only a restart of pitstop's own.
#[derive(Debug, Clone, Copy)]
struct Question {
    since: Stamp,
    is_open: bool,
    next_query: Stamp,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origins {
    /// Sorted by application.
    apps: Vec<Origin>,
    #[serde(skip)]
    questions: Unstored<BTreeMap<Application, Question>>,
}

impl Origins {
    /// Records those of `apps` that have no origin. `may_have_moved` is true for a pod that an unobserved part of the
    /// update may have created.
    pub fn add_missing(
        &mut self,
        apps: &BTreeMap<Application, AppPods<'_>>,
        may_have_moved: impl Fn(&PodRow) -> bool,
        now: Stamp,
    ) {
        for (app, pods) in apps {
            let Err(index) = self.position(app) else { continue };
            let mut before = first_baseline(app, pods, now);
            // If all pods are starting, they would count as a release.
            if before.origin.revisions.is_empty() {
                pods.all().filter(|pod| may_have_moved(pod)).for_each(|pod| before.trust_revision_of(pod));
            }
            self.apps.insert(index, Origin { before, drained_from: None });
        }
    }

    fn position(&self, app: &Application) -> Result<usize, usize> {
        self.apps.binary_search_by(|origin| origin.before.app.cmp(app))
    }

    /// Returns whether `pod` belongs to a release, or to an application that is newer than the update.
    pub fn is_release(&self, pod: &PodRow) -> bool {
        let index = Application::from_pod(pod).and_then(|app| self.position(&app).ok());
        index.is_none_or(|index| self.apps[index].before.is_release(pod))
    }

    /// Returns the first node from which the update has removed a pod of `app`.
    pub fn drained_from(&self, app: &Application) -> Option<&NodeName> {
        self.apps[self.position(app).ok()?].drained_from.as_ref()
    }

    /// Takes the look that a roll takes before its drain of `node`. `pods` are those before the eviction.
    pub fn note_drain(
        &mut self,
        app: &Application,
        pods: &AppPods<'_>,
        node: &NodeName,
        nodes: &RunNodes,
        now: Stamp,
    ) {
        let first = || Origin { before: first_baseline(app, pods, now), drained_from: Some(node.clone()) };
        let index = match self.position(app) {
            Ok(index) => index,
            Err(index) => return self.apps.insert(index, first()),
        };

        // A rollout removes pods too, also from a cordoned node.
        let revisions: BTreeSet<_> = pods.all().map(PodRow::template_hash).collect();
        let origin = &mut self.apps[index];
        if revisions.len() > 1 {
            origin.drained_from.get_or_insert_with(|| node.clone());
        } else if origin.drained_from.is_none() && !pods.ready.is_empty() {
            *origin = first();
        } else {
            origin.before.refresh(pods, nodes, now);
            origin.drained_from.get_or_insert_with(|| node.clone());
        }
    }

    /// Returns a failing pod that the update answers for if it has touched `app`.
    pub fn find_relapse<'a>(
        &mut self,
        app: &Application,
        pods: &AppPods<'a>,
        nodes: &RunNodes,
        now: Stamp,
    ) -> Option<Relapse<'a>> {
        let index = self.position(app).ok()?;
        let before = &mut self.apps[index].before;
        if before.may_fail_after_own_restart(pods, now) {
            let first = Question { since: now, is_open: true, next_query: now };
            self.questions.entry(app.clone()).or_insert(first).is_open = true;
        }

        // No look precedes the update of a node that is not drained, so what fails earlier is noted now.
        let is_available =
            |pod: &PodRow| pod.node.as_ref().is_some_and(|node| !nodes.unavailable.contains(node));
        let unready = pods.unready.iter().copied().filter(|pod| is_available(pod) && !before.is_release(pod));
        let others = AppPods { ready: Vec::new(), unready: unready.collect() };
        before.refresh(&others, nodes, now);

        before.find_relapse(pods, nodes, now)
    }

    /// Returns the Deployments to read. Pass each answer to [`Self::equate_revisions`].
    pub fn take_queries(&mut self, now: Stamp) -> Vec<Application> {
        let mut due = Vec::new();
        for (app, question) in self.questions.iter_mut().filter(|(_, it)| it.is_open && it.next_query <= now)
        {
            (question.is_open, question.next_query) = (false, now.plus(QUERY_INTERVAL));
            due.push(app.clone());
        }
        due
    }

    pub fn equate_revisions(&mut self, app: &Application, revisions: BTreeSet<Text>) {
        if let Ok(index) = self.position(app) {
            self.apps[index].before.equate_revisions(revisions);
        }
    }

    /// Returns whether a failing release may still turn out to be a restart.
    pub fn awaits_answer(&self, now: Stamp) -> bool {
        self.questions.values().any(|question| now.since(question.since) < QUERY_INTERVAL)
    }

    pub fn is_empty(&self) -> bool {
        self.apps.is_empty()
    }
}

fn first_baseline(app: &Application, pods: &AppPods<'_>, now: Stamp) -> AppBefore {
    AppBefore::of(app, pods).first(pods, now)
}
