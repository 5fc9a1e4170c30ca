//! Lists what stands in the way of one node's drain, in a form that is small enough to keep for every node.

use super::{Expectation, Forecast, ForecastInput, Replacement, WarningKind, forecast};
use crate::base::ids::{BudgetKey, NodeName, PodKey};
use crate::base::text::pluralize;
use crate::cluster::state::ClusterState;
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::PodClass;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

enum_table! {
    /// A kind of obstacle. Variants are ordered from most to least serious.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum ObstacleKind {
        /// A PDB blocks an eviction.
        Budget => "pdb",
        /// A pod does not leave for another reason, such as a finalizer.
        Stuck => "stuck",
        /// No other node can run a replacement.
        Capacity => "capacity",
        /// A replacement would not start, or a Job would fail.
        Loss => "loss",
        /// A replacement needs a node that an autoscaler is assumed to add.
        NewNode => "new-node",
        Downtime => "downtime",
        /// A pod can run only on this node.
        Pinned => "pinned",
        /// Other pods are at stake, through preemption or a quorum.
        Risk => "risk",
        /// The drain options refuse a pod.
        Refused => "refused",
        Unclear => "unclear",
    }

    /// Returns the word that filters match.
    pub fn name(self) -> &'static str;
}

impl ObstacleKind {
    /// Returns whether the drain does not finish.
    pub fn blocks(self) -> bool {
        matches!(self, Self::Budget | Self::Stuck)
    }

    /// Describes `count` obstacles of this kind in a few words.
    fn describe(self, count: usize) -> String {
        let pods = pluralize(count, "pod");
        match self {
            Self::Budget => format!("blocked by {}", pluralize(count, "PDB")),
            Self::Stuck => format!("blocked by {pods}"),
            Self::Capacity => format!("no node for {pods}"),
            Self::Loss => format!("{pods} may not restart"),
            Self::NewNode => "needs a new node".to_owned(),
            Self::Downtime => format!("downtime for {}", pluralize(count, "app")),
            Self::Pinned => format!("{pods} pinned"),
            Self::Risk => "other pods at risk".to_owned(),
            Self::Refused => format!("flag needed for {pods}"),
            Self::Unclear => format!("unclear for {pods}"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainObstacle {
    pub kind: ObstacleKind,
    /// The PDB, application or pod, as `NAMESPACE/NAME`.
    pub subject: String,
    pub why: String,
}

/// What the forecast for a single node comes down to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainObstacles {
    /// Most serious first. A subject appears once for each kind.
    pub found: Vec<DrainObstacle>,
    /// The PDBs that block.
    pub budgets: BTreeSet<BudgetKey>,
    /// The pods that would be evicted.
    pub moving: Vec<PodKey>,
    /// The number of pods that a drain skips.
    pub skipped: usize,
}

impl DrainObstacles {
    /// Forecasts the drain of `node` alone.
    pub fn of(input: &ForecastInput<'_>, node: &NodeName, options: &DrainOptions) -> Self {
        let mut obstacles = Self::default();
        for pod in forecast(input, std::slice::from_ref(node), options).iter().flat_map(|node| &node.pods) {
            obstacles.add_eviction(pod);
            obstacles.add_effects(pod, input.cluster);
        }
        obstacles.found.sort_by(|a, b| (a.kind, &a.subject).cmp(&(b.kind, &b.subject)));
        obstacles
    }

    pub fn has(&self, kind: ObstacleKind) -> bool {
        self.found.iter().any(|obstacle| obstacle.kind == kind)
    }

    /// Returns a phrase for each kind of obstacle, most serious first.
    pub fn phrases(&self) -> Vec<(ObstacleKind, String)> {
        let groups = self.found.chunk_by(|a, b| a.kind == b.kind);
        groups.map(|group| (group[0].kind, group[0].kind.describe(group.len()))).collect()
    }

    /// Describes how many pods would be evicted.
    pub fn describe_moves(&self) -> String {
        match self.moving.len() {
            0 => "no pods to move".to_owned(),
            1 => "1 pod moves".to_owned(),
            count => format!("{count} pods move"),
        }
    }

    fn add(&mut self, kind: ObstacleKind, subject: &impl ToString, why: &str) {
        let subject = subject.to_string();
        if !self.found.iter().any(|known| known.kind == kind && known.subject == subject) {
            self.found.push(DrainObstacle { kind, subject, why: why.to_owned() });
        }
    }

    fn add_eviction(&mut self, pod: &Forecast) {
        match &pod.expectation {
            Expectation::Moves | Expectation::Waits { .. } => self.moving.push(pod.pod.clone()),
            Expectation::Stays => self.skipped += 1,
            Expectation::Blocked { budget: Some(budget), why, .. } => {
                self.budgets.insert(budget.clone());
                self.add(ObstacleKind::Budget, budget, why);
            }
            Expectation::Blocked { budget: None, why, .. } => {
                let is_refused = matches!(pod.class, PodClass::Refuse(_));
                self.add(if is_refused { ObstacleKind::Refused } else { ObstacleKind::Stuck }, &pod.pod, why);
            }
            Expectation::Unclear { why, .. } => self.add(ObstacleKind::Unclear, &pod.pod, why),
        }
    }

    fn add_effects(&mut self, pod: &Forecast, cluster: &ClusterState) {
        if pod.causes_downtime()
            && let Some(row) = cluster.pods().rows().get(&pod.pod)
            && let Some(outage) = pod.warning(WarningKind::Outage)
        {
            let application = format!("{}/{}", row.key.namespace, row.application());
            self.add(ObstacleKind::Downtime, &application, &outage.text);
        }

        for kind in [WarningKind::Dependents, WarningKind::Preemption] {
            if let Some(risk) = pod.warning(kind) {
                self.add(ObstacleKind::Risk, &pod.pod, &risk.text);
            }
        }

        let kind = match &pod.replacement {
            Replacement::Nowhere { tied_to: None, .. } => ObstacleKind::Capacity,
            Replacement::Nowhere { tied_to: Some(_), .. } | Replacement::Returns { names_node: true, .. } => {
                ObstacleKind::Pinned
            }
            Replacement::CannotStart { .. }
            | Replacement::FailsJob { .. }
            | Replacement::Behind { .. }
            | Replacement::Untested { .. }
            | Replacement::Lost => ObstacleKind::Loss,
            Replacement::Unclear { .. } | Replacement::Returns { names_node: false, .. } => {
                ObstacleKind::Unclear
            }
            Replacement::NewNode => {
                return self.add(ObstacleKind::NewNode, &pod.pod, "no existing node has room");
            }
            Replacement::None | Replacement::Elsewhere => return,
        };
        let why = pod.replacement.warning().unwrap_or_else(|| "nothing recreates it".to_owned());
        self.add(kind, &pod.pod, &why);
    }
}
