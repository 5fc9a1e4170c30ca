//! Lists what stands in the way of one node's drain, in a form that is small enough to keep for every node.

use crate::base::ids::{BudgetKey, NodeName, PodKey};
use crate::base::text::pluralize;
use crate::cluster::pod::PodRow;
use crate::forecast::drain::{
    Expectation, Forecast, Forecaster, NodeForecast, Replacement, WarningKind, has_daemonset,
};
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::{PodClass, classify};
use crate::forecast::surge::Surge;
use crate::forecast::topic::Topic;
use crate::health::acceptance::Acceptances;
use crate::health::drain_findings::AppFinding;
use crate::health::gate::GateId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

enum_table! {
    /// A kind of obstacle. Those that would stop the drain come first, then the worst consequences.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum ObstacleKind {
        /// A PDB blocks an eviction.
        Budget => "pdb",
        /// A pod does not leave for another reason, such as a finalizer.
        Stuck => "stuck",
        /// The drain keeps an application's last pod, which has nowhere to go.
        LastReplica => "last-replica",
        /// An eviction erases a volume that holds data.
        Data => "data",
        /// A pod would leave its `hostPath` data behind.
        HostData => "host-data",
        /// No other node can run a replacement.
        Capacity => "capacity",
        /// A replacement would not start, or a Job would fail.
        Loss => "loss",
        /// A pod can run only on this node.
        Pinned => "pinned",
        Unclear => "unclear",
        /// A replacement needs a node that an autoscaler is assumed to add.
        NewNode => "new-node",
        /// The drain waits for a pod to finish its work.
        Wait => "wait",
        Downtime => "downtime",
        /// Other pods are at stake, through preemption or a quorum.
        Risk => "risk",
        /// The drain options refuse a pod. What its eviction would cause has a kind of its own.
        Refused => "refused",
        /// An application can spare its pod only after a surge.
        Surge => "surge",
        /// Every other node that could run the replacement has a replica already, and takes only one.
        OnePerNode => "one-per-node",
    }

    /// Returns the word that filters match.
    pub fn name(self) -> &'static str;
}

impl ObstacleKind {
    /// Returns whether the drain does not finish.
    pub fn blocks(self) -> bool {
        matches!(self, Self::Budget | Self::Stuck | Self::LastReplica)
    }

    /// Describes `count` obstacles of this kind in a few words.
    fn describe(self, count: usize) -> String {
        let pods = pluralize(count, "pod");
        match self {
            Self::Budget => format!("blocked by {}", pluralize(count, "PDB")),
            Self::Stuck => format!("blocked by {pods}"),
            Self::LastReplica => format!("blocked by {}", pluralize(count, "last replica")),
            Self::Refused => format!("flag needed for {pods}"),
            Self::Data => format!("erases data of {}", pluralize(count, "app")),
            Self::Wait => format!("waits for {pods}"),
            Self::HostData => format!("host data of {}", pluralize(count, "app")),
            Self::Capacity => format!("no node for {pods}"),
            Self::Loss => format!("{pods} may not restart"),
            Self::Unclear => format!("unclear for {pods}"),
            Self::NewNode => "needs a new node".to_owned(),
            Self::Downtime => format!("downtime for {}", pluralize(count, "app")),
            Self::Pinned => format!("{pods} pinned"),
            Self::Risk => "other pods at risk".to_owned(),
            Self::Surge => "needs a surge".to_owned(),
            Self::OnePerNode if count == 1 => format!("{pods} awaits uncordon"),
            Self::OnePerNode => format!("{pods} await uncordon"),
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
    /// The pods that would be evicted, except those that are pinned or run once per node.
    pub moving: Vec<PodKey>,
    /// The number of pods that a drain skips.
    pub skipped: usize,
    /// The pods with a finding that an annotation could accept.
    #[serde(skip)]
    pub unaccepted: Vec<PodKey>,
    /// The entries of the drain's summary, if it was built.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<(Topic, Vec<String>)>,
}

impl DrainObstacles {
    /// Forecasts the drain of `node` alone.
    pub fn of(forecaster: &mut Forecaster<'_>, node: &NodeName, options: &DrainOptions) -> Self {
        Self::with_forecast(forecaster, node, options).0
    }

    /// Like [`Self::of`], and also returns the forecast.
    pub(crate) fn with_forecast(
        forecaster: &mut Forecaster<'_>,
        node: &NodeName,
        options: &DrainOptions,
    ) -> (Self, Vec<NodeForecast>) {
        // A refused pod is never evicted, so a missing flag would hide the PDB that blocks it next.
        let with_flags = DrainOptions { force: true, ..options.clone() };
        let input = forecaster.input();
        let forecast = forecaster.forecast_alone(node, &with_flags);

        let mut obstacles = Self::default();
        let accepted = Acceptances::new(&BTreeMap::new(), options, &input.inspection.kept_answers);
        for mut node in forecast.clone() {
            node.release_accepted(&accepted);
            for pod in &node.pods {
                let Some(row) = input.cluster.pods().rows().get(&pod.pod) else { continue };
                obstacles.add_pod(forecaster, options, row, pod);
                obstacles.add_volumes(pod, &accepted);
            }
        }
        obstacles.found.sort_by(|a, b| (a.kind, &a.subject).cmp(&(b.kind, &b.subject)));
        (obstacles, forecast)
    }

    /// Returns whether the drain does not finish, whatever its flags allow.
    pub fn is_blocked(&self) -> bool {
        self.found.iter().any(|obstacle| obstacle.kind.blocks())
    }

    pub fn has(&self, kind: ObstacleKind) -> bool {
        self.found.iter().any(|obstacle| obstacle.kind == kind)
    }

    /// Returns a phrase for each kind of obstacle, most serious first.
    pub fn phrases(&self) -> Vec<(ObstacleKind, String)> {
        let groups = self.found.chunk_by(|a, b| a.kind == b.kind);
        groups.map(|group| (group[0].kind, group[0].kind.describe(group.len()))).collect()
    }

    /// Returns the text of a table's cell, in parts. If nothing is in the way, it starts with the number of
    /// pods that move, which has no kind.
    pub fn summary(&self) -> Vec<(Option<ObstacleKind>, String)> {
        let mut parts = Vec::new();
        if self.found.iter().all(|obstacle| obstacle.kind == ObstacleKind::OnePerNode) {
            parts.push((None, self.describe_moves()));
        }
        parts.extend(self.phrases().into_iter().map(|(kind, phrase)| (Some(kind), phrase)));
        parts
    }

    /// Describes how many pods would move.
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

    fn add_pod<'a>(
        &mut self,
        forecaster: &Forecaster<'a>,
        options: &DrainOptions,
        row: &'a PodRow,
        pod: &Forecast,
    ) {
        let input = forecaster.input();
        if pod.class == PodClass::Awaited {
            let why = format!("the drain waits {} for it to finish", options.describe_wait_timeout());
            return self.add(ObstacleKind::Wait, &pod.pod, &why);
        }
        self.add_eviction(pod);
        self.add_effects(row, pod);

        if let PodClass::Refuse(reasons) = classify(row, options, has_daemonset(input, row), input.now) {
            self.add(ObstacleKind::Refused, &pod.pod, &reasons.join("; "));
            // OpenShift recreates its guards.
            if row.is_guard() {
                return;
            }
        }

        let is_unplaced =
            matches!(pod.replacement, Replacement::Nowhere { tied_to: None, returns: true, .. });
        if is_unplaced && forecaster.runs_once_per_node(row) {
            self.moving.retain(|key| *key != pod.pod);
            self.add(ObstacleKind::OnePerNode, &pod.pod, "runs once per node, and the others have theirs");
        } else {
            self.add_replacement(pod);
            if is_pinned(&pod.replacement) {
                self.moving.retain(|key| *key != pod.pod);
            }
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
            Expectation::Blocked { .. } if let Some(harm) = pod.avoided_outage() => {
                self.add(
                    ObstacleKind::LastReplica,
                    &harm.app.path(),
                    &format!("{}: {}", harm.effect, harm.cause),
                );
            }
            Expectation::Blocked { budget: None, why, .. } => {
                let is_refused = matches!(pod.class, PodClass::Refuse(_));
                self.add(if is_refused { ObstacleKind::Refused } else { ObstacleKind::Stuck }, &pod.pod, why);
            }
            Expectation::Unclear { why, .. } => self.add(ObstacleKind::Unclear, &pod.pod, why),
        }
    }

    fn add_effects(&mut self, row: &PodRow, pod: &Forecast) {
        let application = || format!("{}/{}", row.key.namespace, row.application());
        if pod.causes_downtime()
            && let Some(outage) = pod.warning(WarningKind::Outage)
        {
            self.add(ObstacleKind::Downtime, &application(), &outage.text);
        }

        match &pod.surge {
            Some(Surge::Planned { .. }) => {
                let why = "has no spare pod; a plan checks whether it may be scaled up";
                self.add(ObstacleKind::Surge, &application(), why);
            }
            Some(Surge::Unclear { why }) => {
                self.add(ObstacleKind::Unclear, &pod.pod, &format!("its successor may not start: {why}"));
            }
            // These show as a block or as downtime.
            Some(Surge::Fails { .. } | Surge::Excluded { .. }) | None => {}
        }

        for kind in [WarningKind::Dependents, WarningKind::Preemption] {
            if let Some(risk) = pod.warning(kind) {
                self.add(ObstacleKind::Risk, &pod.pod, &risk.text);
            }
        }
    }

    fn add_volumes(&mut self, pod: &Forecast, accepted: &Acceptances<'_>) {
        if pod.possible_findings().any(|finding| !accepted.covers(&finding)) {
            self.unaccepted.push(pod.pod.clone());
        }
        if let Some(harm) = pod.empty_dir.as_ref().filter(|harm| harm.has_data()) {
            self.add(ObstacleKind::Data, &harm.app.path(), &format!("{}: {}", harm.effect, harm.cause));
        }
        if let Some(why) = pod.empty_dir_refusal(accepted) {
            self.add(ObstacleKind::Refused, &pod.pod, &why);
        }
        if let Some(harm) = &pod.host_data
            && !accepted.covers(&AppFinding::new(&GateId::HostData, harm))
        {
            self.add(ObstacleKind::HostData, &harm.app.path(), &format!("{}: {}", harm.effect, harm.cause));
        }
    }

    fn add_replacement(&mut self, pod: &Forecast) {
        let kind = match &pod.replacement {
            replacement if is_pinned(replacement) => ObstacleKind::Pinned,
            Replacement::Nowhere { .. } => ObstacleKind::Capacity,
            Replacement::CannotStart { .. }
            | Replacement::FailsJob { .. }
            | Replacement::Behind { .. }
            | Replacement::Untested { .. }
            | Replacement::Lost => ObstacleKind::Loss,
            Replacement::Unclear { .. } | Replacement::Returns { .. } => ObstacleKind::Unclear,
            Replacement::NewNode => {
                return self.add(ObstacleKind::NewNode, &pod.pod, "no other node fits it");
            }
            Replacement::None | Replacement::Elsewhere => return,
        };
        let why = pod.replacement.warning().unwrap_or_else(|| "nothing recreates it".to_owned());
        self.add(kind, &pod.pod, &why);
    }
}

fn is_pinned(replacement: &Replacement) -> bool {
    matches!(
        replacement,
        Replacement::Nowhere { tied_to: Some(_), .. } | Replacement::Returns { names_node: true, .. }
    )
}
