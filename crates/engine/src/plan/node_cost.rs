//! Models how long one node of a roll takes: moving its pods, servicing the machine and the configured waits.

use crate::check::forecast::DrainForecast;
use crate::setup::settings::{Settings, Timing};
use crate::step::checks::operator_wait::STEADY_FOR;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::workload::apps::{Application, group_by_app};
use pitstop_domain::forecast::drain::{Forecast, NodeForecast, Replacement};
use pitstop_domain::forecast::surge::Surge;
use pitstop_domain::health::owners::OwnerSurvey;
use pitstop_domain::run::progress::TypicalDurations;
use pitstop_domain::{
    BudgetKey, Expectation, NodeName, PodKey, PodRow, Roll, RollAction, RollGroup, StepKind, Text,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time for the requests of a run itself: checks, lock, cordon and uncordon.
pub(crate) const REQUESTS: Duration = Duration::from_secs(2);
/// How long a pod is assumed to take to stop, unless its grace period is shorter.
const POD_STOP: Duration = Duration::from_secs(8);
/// How long a pod is assumed to take to become Ready if no pod of its application can be measured.
const POD_START: Duration = Duration::from_secs(10);
/// How long an autoscaler is assumed to take to add a node.
const NODE_START: Duration = Duration::from_mins(3);

/// Returns the default duration of a step.
pub(crate) fn default_of(kind: StepKind, is_control_plane: bool) -> Duration {
    TypicalDurations::default().of_step(kind, is_control_plane).duration
}

/// Returns the time from the end of the drain until the node is verified, plus the backup, if no earlier run
/// shows it.
pub(crate) fn default_service(settings: &Settings, action: &RollAction, is_control_plane: bool) -> Duration {
    use StepKind as S;

    let (steps, reboots): (&[StepKind], bool) = match action {
        RollAction::DrainOnly => return settings.timing.verify_interval,
        RollAction::Reboot => (&[], true),
        RollAction::Command(_) => (&[S::Command], false),
        RollAction::Upgrade(upgrade) => (&[S::Kubeadm, S::Kubelet], upgrade.reboots),
    };

    let optional = [
        (S::Backup, is_control_plane),
        (S::Patch, reboots && settings.service.patch.is_some()),
        (S::Down, reboots),
        (S::Back, reboots),
    ];

    let applicable = optional.into_iter().filter_map(|(kind, applies)| applies.then_some(kind));
    let work: Duration =
        steps.iter().copied().chain(applicable).map(|kind| default_of(kind, is_control_plane)).sum();
    work + if reboots { settings.timing.ready_window() } else { settings.timing.verify_interval }
}

/// Returns the wait between the uncordon and the final check.
pub(crate) fn final_wait(timing: &Timing, action: &RollAction, is_control_plane: bool) -> Duration {
    let period = timing.settle_period(is_control_plane);
    if *action == RollAction::DrainOnly || timing.is_covered_by_verification(period) {
        Duration::ZERO
    } else {
        period
    }
}

/// When the steady time of the operators whose members a node's drain moves can begin.
#[derive(Debug, Clone, Copy)]
enum OwnerWait {
    /// Once their replacements are Ready on other nodes.
    AfterMove,
    /// A member needs the node itself, or the drain was not forecast.
    AfterRecovery,
}

/// The expected delays from moving the pods of one node.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PodDelays {
    pub drain: Duration,
    owners: Option<OwnerWait>,
    /// The longest startup of a replacement on another node, which runs while the node is serviced.
    elsewhere: Duration,
    /// The longest startup of a replacement that waits for the node to return.
    on_return: Duration,
    /// The waits for PDBs that the replacements add to the drains of the nodes that receive them.
    passed_on: Duration,
}

impl PodDelays {
    /// Returns whether the drain has nothing to wait for.
    pub fn is_empty(self) -> bool {
        self.drain.is_zero() && self.owners.is_none()
    }

    /// Returns the time for the drain and for the applications to recover, if servicing the node takes
    /// `service`.
    pub fn total(self, service: Duration) -> Duration {
        self.drain + self.recovery(service) + self.owner_wait(service)
    }

    fn recovery(self, service: Duration) -> Duration {
        self.on_return.max(self.elsewhere.saturating_sub(service))
    }

    /// Returns what remains of the operators' steady time after the recovery.
    pub fn owner_wait(self, service: Duration) -> Duration {
        match self.owners {
            None => Duration::ZERO,
            Some(OwnerWait::AfterRecovery) => STEADY_FOR,
            Some(OwnerWait::AfterMove) => {
                (self.elsewhere + STEADY_FOR).saturating_sub(service + self.recovery(service))
            }
        }
    }
}

/// Adds the wait for operators to the nodes that have one of their members.
pub(crate) fn add_owner_waits(
    delays: &mut BTreeMap<NodeName, PodDelays>,
    owners: &OwnerSurvey,
    forecast: Option<&DrainForecast>,
) {
    let awaited = owners.systems.iter().filter(|system| system.is_awaited());
    let controllers: BTreeSet<&Text> = awaited.flat_map(|system| &system.controllers).collect();

    // The nodes on which every member has another node to go to.
    let mut moving = BTreeSet::new();
    if let Some(forecast) = forecast {
        let is_member = |key: &PodKey| {
            let owner = forecast.cluster.pods().rows().get(key).and_then(|row| row.owner.as_ref());
            owner.is_some_and(|owner| controllers.contains(&owner.uid))
        };
        for node in &forecast.nodes {
            let mut members = node.pods.iter().filter(|pod| is_member(&pod.pod));
            if members.all(|pod| pod.replacement.moves()) {
                moving.insert(&node.node);
            }
        }
    }

    for node in owners.awaited_nodes() {
        let wait = if moving.contains(&node) { OwnerWait::AfterMove } else { OwnerWait::AfterRecovery };
        delays.entry(node).or_default().owners = Some(wait);
    }
}

/// Derives each node's delays from its forecast, the pods' grace periods and their applications' startup
/// times.
pub(crate) fn pod_delays(roll: &Roll, forecast: &DrainForecast) -> BTreeMap<NodeName, PodDelays> {
    let pods = forecast.cluster.pods();
    let rows: BTreeMap<&PodKey, &PodRow> = forecast
        .nodes
        .iter()
        .flat_map(|node| pods.on_node(&node.node))
        .map(|pod| (&pod.key, &**pod))
        .collect();

    let startups: BTreeMap<Application, Duration> =
        group_by_app(pods.all(), now()).into_iter().map(|(app, pods)| (app, pods.startup_time())).collect();
    let of_node = |node: &NodeForecast| {
        let mut delays = PodDelays::default();
        let mut queues: BTreeMap<&BudgetKey, Duration> = BTreeMap::new();
        let mut moved: BTreeMap<&BudgetKey, Duration> = BTreeMap::new();
        for pod in node.pods.iter().filter(|pod| pod.expectation != Expectation::Stays) {
            let row = rows.get(&pod.pod).copied();
            let grace = row.and_then(|row| u64::try_from(row.grace_secs).ok()).map(Duration::from_secs);
            let stop = grace.map_or(POD_STOP, |grace| grace.min(POD_STOP));
            let start = row.and_then(Application::from_pod).and_then(|app| startups.get(&app).copied());
            let start = start.filter(|start| !start.is_zero()).unwrap_or(POD_START);

            let mut evicted_after = Duration::ZERO;
            // A PDB allows the next eviction when the previous replacement is Ready.
            if let Expectation::Waits { budget: Some(budget), .. } = &pod.expectation {
                let queue = queues.entry(budget).or_default();
                *queue += start;
                evicted_after = *queue;
            }

            delays.drain = delays.drain.max(evicted_after + stop);
            match pod.replacement {
                Replacement::Elsewhere | Replacement::NewNode => {
                    delays.elsewhere = delays.elsewhere.max(start.saturating_sub(stop));
                    if let Some(budget) = row.and_then(|row| forecast.cluster.budgets_covering(row).next()) {
                        *moved.entry(&budget.key).or_default() += start;
                    }
                }
                Replacement::Nowhere { returns: true, .. } => delays.on_return = delays.on_return.max(start),
                _ => {}
            }
        }

        if node.pods.iter().any(|pod| pod.replacement == Replacement::NewNode) {
            // Without a PDB, a last pod or a successor to wait for, the drain ends before the node has come.
            let is_kept = |pod: &Forecast| {
                pod.last_pod.is_some() || pod.surge.as_ref().is_some_and(Surge::protects_pod)
            };
            let waits = !queues.is_empty()
                || node.pods.iter().any(|pod| pod.replacement == Replacement::NewNode && is_kept(pod));
            let delay = if waits { &mut delays.drain } else { &mut delays.elsewhere };
            *delay += NODE_START;
        }
        PodDelays { passed_on: moved.into_values().max().unwrap_or_default(), ..delays }
    };

    let mut all: BTreeMap<NodeName, PodDelays> =
        forecast.nodes.iter().map(|node| (node.node.clone(), of_node(node))).collect();
    // The first worker's pods have no completed worker to move to, so they move twice. The forecast lists
    // each pod only once.
    let mut workers = roll.nodes.iter().filter(|node| node.group != RollGroup::ControlPlane);
    if let Some(first) = workers.next().and_then(|node| all.get(&node.node).copied())
        && let Some(second) = workers.next().and_then(|node| all.get_mut(&node.node))
    {
        second.drain = (second.drain + first.passed_on).max(first.drain);
    }
    all
}
