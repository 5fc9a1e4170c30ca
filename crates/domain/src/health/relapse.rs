//! Decides whether an application that a run or a watched update has touched, and that may have recovered once,
//! fails because of it, or has yet to show that it works on an updated node.

use crate::base::ids::{NodeName, Text};
use crate::base::offender::Offender;
use crate::base::text::prefixed;
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::{AppBefore, AppPods, Application, under_replicated};
use crate::cluster::workload::outlook::has_failed;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a pod may take to get a node, if the scheduler has not refused it.
const PLACEMENT_TIME: Duration = Duration::from_mins(1);

/// What a run has done to the nodes.
#[derive(Debug, Clone, Default)]
pub struct RunNodes {
    pub updated: BTreeSet<NodeName>,
    /// Those that are down, or are being serviced. Their pods show nothing about the update.
    pub unavailable: BTreeSet<NodeName>,
}

/// A failing pod that the run answers for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Relapse<'a> {
    pub pod: &'a PodRow,
    pub is_on_updated_node: bool,
}

fn revision_of(pod: &PodRow) -> &str {
    pod.template_hash().unwrap_or_default()
}

fn is_on(nodes: &BTreeSet<NodeName>, pod: &PodRow) -> bool {
    pod.node.as_ref().is_some_and(|node| nodes.contains(node))
}

impl AppBefore {
    /// Returns the baseline for a run's first look at an application. Pods in a crash loop are unready in `pods`.
    #[must_use]
    pub fn first(mut self, pods: &AppPods<'_>, now: Stamp) -> Self {
        self.note_pods(pods, now, |_| false);
        self.origin.newest = pods.all().filter_map(|pod| pod.created).max();
        self
    }

    /// Returns whether the application had no serving pod, and not only because its pods were starting.
    pub fn was_broken(&self) -> bool {
        let has_broken_revision = self.origin.revisions.values().any(|is_healthy| !is_healthy);
        self.ready == 0 && (has_broken_revision || !self.origin.failing.is_empty())
    }

    /// Adds what a later node of a roll sees before its cordon. What the roll has broken must not become the
    /// normal state, but a release and other people's failures do.
    pub fn refresh(&mut self, pods: &AppPods<'_>, nodes: &RunNodes, now: Stamp) {
        let has_broken_release = self.unknown_revisions(pods).any(|pod| self.is_broken(pod, now));
        let (newest, known_failures) = (self.origin.newest, self.origin.failing.len());
        self.note_pods(pods, now, |pod| is_on(&nodes.updated, pod) || is_newer(pod, newest));

        let expected = self.ready.saturating_sub(self.origin.failing.len() - known_failures);
        self.ready = if has_broken_release { pods.ready.len() } else { expected.max(pods.ready.len()) };
    }

    fn note_pods(&mut self, pods: &AppPods<'_>, now: Stamp, is_suspect: impl Fn(&PodRow) -> bool) {
        for pod in &pods.ready {
            self.trust_revision_of(pod);
        }

        // A revision whose pods are only starting stays unknown, and so counts as a release in progress.
        let broken: Vec<&&PodRow> = pods.unready.iter().filter(|pod| self.is_broken(pod, now)).collect();
        for pod in broken {
            let has_worked = *self.origin.revisions.entry(revision_of(pod).into()).or_insert(false);
            if has_worked && !is_suspect(pod) {
                self.origin.failing.insert(pod.key.name.clone());
            }
        }
    }

    fn is_broken(&self, pod: &PodRow, now: Stamp) -> bool {
        pod.is_unstable(now) || has_failed(pod, self.usual_startup(), now)
    }

    /// Returns whether the pod has a template that the maintenance has not seen.
    pub fn is_release(&self, pod: &PodRow) -> bool {
        !self.origin.revisions.contains_key(revision_of(pod))
    }

    /// Takes the pod's template for one that has worked.
    pub fn trust_revision_of(&mut self, pod: &PodRow) {
        self.origin.revisions.insert(revision_of(pod).into(), true);
    }

    fn unknown_revisions<'a>(&self, pods: &AppPods<'a>) -> impl Iterator<Item = &'a PodRow> {
        pods.all().filter(|pod| self.is_release(pod))
    }

    /// Returns whether only a changed template keeps a failure from counting, and a restart may explain it.
    pub fn may_fail_after_own_restart(&self, pods: &AppPods<'_>, now: Stamp) -> bool {
        self.app.kind == "Deployment"
            && self.unknown_revisions(pods).next().is_some()
            && pods.all().any(|pod| has_failed(pod, self.usual_startup(), now))
    }

    /// Takes note that the templates of these revisions differ only by a restart of pitstop's own.
    pub fn equate_revisions(&mut self, revisions: BTreeSet<Text>) {
        let known = &mut self.origin.revisions;
        if revisions.iter().any(|revision| known.get(revision) == Some(&true)) {
            known.extend(revisions.into_iter().map(|revision| (revision, true)));
        }
    }

    /// Returns a failing pod that the run answers for, preferably one on an updated node.
    pub fn find_relapse<'a>(&self, pods: &AppPods<'a>, nodes: &RunNodes, now: Stamp) -> Option<Relapse<'a>> {
        let mut failing = self.unexcused(pods, nodes, |pod| has_failed(pod, self.usual_startup(), now));
        failing.sort_by_key(|pod| pod.has_ready_condition);
        if let Some(pod) = failing.iter().find(|pod| is_on(&nodes.updated, pod)) {
            return Some(Relapse { pod, is_on_updated_node: true });
        }

        // A newer pod is a replacement, unless the application has merely grown.
        let moved = failing.into_iter().find(|pod| self.is_short(pods) && is_newer(pod, self.origin.newest));
        moved.map(|pod| Relapse { pod, is_on_updated_node: false })
    }

    /// Returns a moved pod that is starting on an updated node, or may be about to, while the application has no
    /// Ready pod on one.
    pub fn find_unproved<'a>(&self, pods: &AppPods<'a>, nodes: &RunNodes, now: Stamp) -> Option<Relapse<'a>> {
        if nodes.has_proof(pods) {
            return None;
        }

        let is_being_placed = |pod: &PodRow| {
            let is_recent = pod.created.is_some_and(|created| now.since(created) < PLACEMENT_TIME);
            pod.node.is_none() && pod.unschedulable_reason().is_none() && is_recent
        };
        let is_on_trial = |pod: &PodRow| {
            let may_prove = is_on(&nodes.updated, pod) || is_being_placed(pod);
            !pod.has_ready_condition && is_newer(pod, self.origin.newest) && may_prove
        };
        let pod =
            self.unexcused(pods, nodes, is_on_trial).into_iter().max_by_key(|pod| pod.node.is_some())?;
        Some(Relapse { pod, is_on_updated_node: pod.node.is_some() })
    }

    /// Returns whether a displaced pod has no node, and no other pod can replace it.
    pub fn has_stranded_pod(&self, pods: &AppPods<'_>) -> bool {
        pods.unready.iter().any(|pod| {
            let is_displaced = pod.unschedulable_reason().is_some() && is_newer(pod, self.origin.newest);
            is_displaced && (pod.may_hold_data() || pods.ready.is_empty())
        })
    }

    pub fn is_short(&self, pods: &AppPods<'_>) -> bool {
        pods.ready.len() < self.ready
    }

    /// Returns the pods for which `is_bad` holds, unless a release or an earlier failure explains them.
    fn unexcused<'a>(
        &self,
        pods: &AppPods<'a>,
        nodes: &RunNodes,
        is_bad: impl Fn(&PodRow) -> bool,
    ) -> Vec<&'a PodRow> {
        let origin = &self.origin;
        if self.unknown_revisions(pods).next().is_some() {
            return Vec::new();
        }

        let has_worked = |pod: &PodRow| origin.revisions.get(revision_of(pod)) == Some(&true);
        let mut bad: Vec<&PodRow> = pods.all().filter(|pod| has_worked(pod)).collect();
        bad.retain(|pod| !is_on(&nodes.unavailable, pod) && is_bad(pod));
        bad.retain(|pod| !origin.failing.contains(&pod.key.name));

        // The replacement of a pod that was failing has another name, so the numbers decide. One that still
        // exists, as on a node that was down, excuses no other.
        let remaining = pods.all().filter(|pod| origin.failing.contains(&pod.key.name)).count();
        let replaced = origin.failing.len().saturating_sub(remaining);
        let had_failures = !origin.failing.is_empty();
        let is_only_replacing = bad.len() <= replaced;
        // A pod that has recovered, as when its node returns, does not make up for a new failure.
        let recovered = pods.ready.iter().filter(|pod| origin.failing.contains(&pod.key.name)).count();
        let is_short = pods.ready.len() < self.ready + recovered;
        if had_failures && (is_only_replacing || !is_short) { Vec::new() } else { bad }
    }
}

impl RunNodes {
    /// Returns whether the application is Ready on an updated node.
    pub fn has_proof(&self, pods: &AppPods<'_>) -> bool {
        pods.ready.iter().any(|pod| is_on(&self.updated, pod))
    }
}

/// Compares two times of the API server, so that no clock skew matters. A DaemonSet's pods never move.
fn is_newer(pod: &PodRow, newest: Option<Stamp>) -> bool {
    !pod.is_daemon() && pod.created > newest
}

impl Relapse<'_> {
    pub fn to_offender(self, before: &AppBefore, pods: &AppPods<'_>) -> Offender {
        let others = pods.all().filter(|pod| pod.has_ready_condition && pod.key != self.pod.key);
        let shown = AppPods { ready: others.collect(), unready: vec![self.pod] };
        let mut offender = under_replicated(&before.app, &shown, pods.all().count(), None);
        offender.what += &prefixed(" on ", self.pod.node.as_ref());
        offender
    }

    pub fn suspect(self, app: &Application) -> Option<Suspect> {
        let node = self.pod.node.clone().filter(|_| self.is_on_updated_node)?;
        Some(Suspect { app: app.clone(), node, is_movable: !self.pod.may_hold_data() })
    }
}

/// An updated node on which an application fails. It is named only after a wait in vain, because pods also crash
/// while their database is being moved.
#[derive(Debug, Clone)]
pub struct Suspect {
    app: Application,
    node: NodeName,
    /// A pod with data may have nowhere else to go.
    is_movable: bool,
}

impl Suspect {
    pub fn add_to(&self, offenders: &mut [Offender]) {
        for offender in offenders.iter_mut().filter(|it| Application::of_offender(it) == self.app) {
            offender.what += ", whose update is the suspect";
            if let (Some(hint), true) = (&mut offender.hint, self.is_movable) {
                *hint += &format!("; to move it elsewhere, cordon {} and then delete the pod", self.node);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod::sample;
    use crate::cluster::workload::apps::group_by_app;

    const NOW: Stamp = Stamp(10_000_000);

    /// Builds pods from words such as `a1+u`: the name, whose letter is the revision and whose digit is the time
    /// of its creation, then Ready (+), crashing (-) or starting (~), and the node.
    fn pods(words: &str) -> Vec<PodRow> {
        let pod = |word: &str| {
            let (name, state, node) = (&word[..2], &word[2..3], &word[3..]);
            let mut pod = sample("shop", name);
            pod.labels.insert("controller-revision-hash".into(), name[..1].into());
            PodRow {
                node: Some(node.into()),
                created: Some(Stamp(NOW.0 - 10_000 + name[1..].parse::<i64>().unwrap() * 1000)),
                has_ready_condition: state == "+",
                waiting: (state == "-").then(|| "CrashLoopBackOff".to_owned()),
                ..pod
            }
        };
        words.split(' ').map(pod).collect()
    }

    /// Plays the baselines of a roll that has updated `u`, and returns the relapse in the last state.
    fn relapse(states: &[&str]) -> Option<String> {
        judge(states, AppBefore::find_relapse)
    }

    fn judge(
        states: &[&str],
        find: impl for<'a> Fn(&AppBefore, &AppPods<'a>, &RunNodes, Stamp) -> Option<Relapse<'a>>,
    ) -> Option<String> {
        let nodes = RunNodes { updated: ["u".into()].into(), unavailable: ["d".into()].into() };
        let states: Vec<Vec<PodRow>> = states.iter().map(|state| pods(state)).collect();
        let mut groups = states.iter().map(|rows| group_by_app(rows, Stamp(0)).pop_first().unwrap());

        let (app, first) = groups.next().unwrap();
        let (_, last) = groups.next_back().unwrap();
        let mut before = AppBefore::of(&app, &first).first(&first, NOW);
        for (_, later) in groups {
            before.refresh(&later, &nodes, NOW);
        }
        find(&before, &last, &nodes, NOW).map(|relapse| relapse.pod.key.name.to_string())
    }

    #[test]
    fn starting_pod_counts_until_one_is_ready_on_an_updated_node() {
        let unproved = |states: &[&str]| judge(states, AppBefore::find_unproved);
        assert_eq!(unproved(&["a1+x", "a2~u"]).as_deref(), Some("a2"));
        assert_eq!(unproved(&["a1+x a2+x", "a1+x a3~u"]).as_deref(), Some("a3"));
        assert_eq!(unproved(&["a1+x a2-x", "a2-x a3~u"]).as_deref(), Some("a3"));

        assert_eq!(unproved(&["a1+x a2+x", "a3+u a4~u"]), None);
        assert_eq!(unproved(&["a1+x", "a2~x"]), None);
        assert_eq!(unproved(&["a1+x", "b2~u"]), None);
        assert_eq!(unproved(&["a1+x a2-x", "a1+x a3~u"]), None);
    }

    #[test]
    fn earlier_failure_excuses_only_its_replacement() {
        assert_eq!(relapse(&["a1+x a2-d", "a3-u a2-d"]).as_deref(), Some("a3"));
        assert_eq!(relapse(&["a1+x a2-d", "a1+x a3-u"]), None);
        assert_eq!(relapse(&["a1+x a2-d", "a2+d a3-u"]).as_deref(), Some("a3"));
    }

    #[test]
    fn counts_a_moved_pod_or_one_on_an_updated_node() {
        assert_eq!(relapse(&["a1+x a2+x", "a1+x a3-x"]).as_deref(), Some("a3"));
        assert_eq!(relapse(&["a1+x a2+u", "a1+x a2-u"]).as_deref(), Some("a2"));
        assert_eq!(relapse(&["a1+x", "a1+x a2-u"]).as_deref(), Some("a2"));
        assert_eq!(relapse(&["a1+x a2+x", "a3-x a4-u"]).as_deref(), Some("a4"));

        for unrelated in ["a1+x a2-x", "a1+x a3~u", "a1+x a2+x a3-x", "a1+x a3-d"] {
            assert_eq!(relapse(&["a1+x a2+x", unrelated]), None, "{unrelated}");
        }
    }

    #[test]
    fn release_counts_only_once_it_has_worked() {
        assert_eq!(relapse(&["a1+x", "b2-u"]), None);
        assert_eq!(relapse(&["a1+x a2+x", "a3-u b4~x"]), None);
        assert_eq!(relapse(&["a1+x b2~x", "a1+x b2-u"]), None);
        assert_eq!(relapse(&["a1+x", "b2+x", "b3-u"]).as_deref(), Some("b3"));

        // A release that was stuck before does not hide the failure of the revision that served.
        assert_eq!(relapse(&["a1+x b2-x", "a3+u b4-u"]), None);
        assert_eq!(relapse(&["a1+x b2-x", "a3-u b4-u"]).as_deref(), Some("a3"));
    }

    #[test]
    fn earlier_failure_excuses_one_pod() {
        assert_eq!(relapse(&["a1-x", "a2-u"]), None);
        assert_eq!(relapse(&["a1+x a2-x", "a3~u a4-u"]), None);
        assert_eq!(relapse(&["a1+x a2-x", "a1+x a3-u a4-u"]), None);
        assert_eq!(relapse(&["a1+x a2-u", "a2-u a3-u"]).as_deref(), Some("a3"));
    }

    #[test]
    fn later_node_excuses_only_the_failures_of_others() {
        assert_eq!(relapse(&["a1+x a2+x", "a1+x a2-x", "a1+x a3-u"]), None);
        assert_eq!(relapse(&["a1+x a2+x", "a1+x a3-u", "a1+x a3-u"]).as_deref(), Some("a3"));
    }
}
