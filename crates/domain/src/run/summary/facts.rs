//! The entries about the run itself: its checks, its safeguards and its duration.

use super::{Entry, RunSummary, Topic};
use crate::base::ids::NodeName;
use crate::base::text::{abbreviate, pluralize, prefixed};
use crate::cluster::state::ClusterState;
use crate::forecast::pod_wait::PodWait;
use crate::health::gate::{Gate, GateId, Verdict, check_label};
use crate::health::owners::OwnerSurvey;
use crate::run::kinds::Kind;
use crate::run::plan::Plan;
use crate::run::roll::RollAction;
use std::collections::BTreeMap;

const MAX_NAMED_NODES: usize = 4;
const MAX_NAMED_OBJECTS: usize = 2;
const MAX_NAMED_OWNERS: usize = 1;

/// What the preflight has found besides the forecast. What it has not evaluated is empty.
pub struct RunFacts<'a> {
    pub plan: &'a Plan,
    pub checks: &'a [Gate],
    pub owners: &'a OwnerSurvey,
    /// The cluster, if a forecast has read it.
    pub cluster: Option<&'a ClusterState>,
    /// What `--surge` would avoid.
    pub surge_hint: Option<String>,
    /// The outage of the API server that the user has accepted.
    pub outage: Option<String>,
    pub duration: Option<String>,
    /// Whether the drain first waits for pods to finish.
    pub awaits_work: bool,
    /// The rows whose text needs no further judgment.
    pub notes: Vec<(Topic, Vec<String>)>,
    pub is_verbose: bool,
}

impl RunSummary {
    /// Returns every row that precedes the run.
    #[must_use]
    pub fn with_facts(mut self, facts: RunFacts<'_>) -> Self {
        let RunFacts { plan, checks, is_verbose, .. } = facts;
        let rules = plan.kind.rules();
        let stays_drained = plan.kind == Kind::Drain || plan.roll_action() == Some(&RollAction::DrainOnly);
        if let Some(cluster) = facts.cluster.filter(|_| stays_drained) {
            self.add_lines(Topic::Autoscaler, cluster.describe_removals(&plan.nodes));
        }
        // The entry about a short gap has its own hint.
        if is_verbose || self.find(Topic::Blocked).is_some() {
            self.add_lines(Topic::Hint, facts.surge_hint);
        }

        let named_owners = if is_verbose { usize::MAX } else { MAX_NAMED_OWNERS };
        for (topic, text) in facts.owners.rows(plan.roll.is_some(), named_owners) {
            self.add_lines(topic, [text]);
        }

        self.add_lines(Topic::Checks, count_checks(checks));
        self.add_lines(Topic::Accepted, describe_accepted(checks, is_verbose));
        let quorum =
            checks.iter().find(|gate| gate.name == GateId::EtcdQuorum && gate.verdict == Verdict::Passed);
        self.add_lines(Topic::Quorum, quorum.map(|gate| gate.evidence.clone()));
        if self.find(Topic::Outage).is_none() {
            self.add_lines(Topic::AcceptedOutage, facts.outage);
        }

        if rules.drains {
            self.add_lines(Topic::Wait, plan.drain.selected_wait().map(PodWait::describe));
        } else if rules.changes_cluster && !rules.consequence.is_empty() {
            self.add_lines(Topic::Impact, [rules.consequence.to_owned()]);
        }
        if !plan.stale_marks.is_empty() {
            let nodes = name_nodes(&plan.stale_marks);
            self.add_lines(
                Topic::Cleanup,
                [format!("removes the marks that an earlier run left on {nodes}")],
            );
        }
        let targets = plan.resolve.iter().flat_map(|resolution| &resolution.targets);
        self.add_lines(Topic::Pods, targets.map(|target| format!("{} on {}", target.pod, target.node)));

        let wait =
            prefixed(", after a wait of ", facts.awaits_work.then(|| plan.drain.describe_wait_timeout()));
        self.add_lines(Topic::Time, facts.duration.map(|duration| duration + &wait));
        for (topic, lines) in facts.notes {
            self.add_lines(topic, lines);
        }
        self
    }

    pub fn add_lines(&mut self, topic: Topic, lines: impl IntoIterator<Item = String>) {
        self.add(Entry::new(topic, lines.into_iter().collect()));
    }
}

fn count_checks(checks: &[Gate]) -> Option<String> {
    // Kept answers have a row of their own.
    let counted = || checks.iter().filter(|gate| !gate.has_kept_answer);
    let count = |wanted: fn(&Verdict) -> bool| counted().filter(|gate| wanted(&gate.verdict)).count();
    let counts = [
        (count(|verdict| *verdict == Verdict::Passed), "passed"),
        (count(|verdict| *verdict == Verdict::Failed), "failed"),
        (count(|verdict| *verdict == Verdict::Unknown), "unknown"),
        (count(|verdict| matches!(verdict, Verdict::Accepted(_))), "accepted"),
    ];

    let present = counts.iter().filter(|(count, _)| *count > 0);
    let parts: Vec<String> = present.map(|(count, label)| format!("{count} {label}")).collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

/// Names a list of nodes, or counts them if there are many.
pub fn name_nodes(nodes: &[NodeName]) -> String {
    if nodes.len() > MAX_NAMED_NODES {
        return pluralize(nodes.len(), "node");
    }
    nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}

/// Describes the accepted checks. Unless `is_verbose`, those of one finding and one reason share a line, and
/// kept answers are left to their own row.
pub fn describe_accepted<'a>(gates: impl IntoIterator<Item = &'a Gate>, is_verbose: bool) -> Vec<String> {
    let mut groups: BTreeMap<(GateId, &String), Vec<&Gate>> = BTreeMap::new();
    for gate in gates.into_iter().filter(|gate| is_verbose || !gate.has_kept_answer) {
        if let Verdict::Accepted(reason) = &gate.verdict {
            let name = if is_verbose { gate.name.clone() } else { gate.name.general() };
            groups.entry((name, reason)).or_default().push(gate);
        }
    }

    let describe = |((name, reason), gates): (&(GateId, &String), &Vec<&Gate>)| match gates[..] {
        [only] => format!("{} ({reason}): {}", check_label(&only.name), only.evidence),
        _ => {
            let objects = gates.iter().map(|gate| gate.name.as_str().rsplit(':').next().unwrap_or_default());
            format!("{} ({reason}) for {}", check_label(name), abbreviate(objects, MAX_NAMED_OBJECTS))
        }
    };
    groups.iter().map(describe).collect()
}
