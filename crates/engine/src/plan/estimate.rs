//! Estimates the duration of a roll from the configured waits, the drain forecast and earlier runs.

use super::node_cost::{
    PodDelays, REQUESTS, add_owner_waits, default_of, default_service, final_wait, pod_delays,
};
use crate::check::forecast::DrainForecast;
use crate::setup::settings::Settings;
use crate::store::journal::{self, Record};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::health::owners::OwnerSurvey;
use pitstop_domain::run::roll::PauseRole;
use pitstop_domain::run::window::Windows;
use pitstop_domain::{
    Kind, NodeName, Roll, RollAction, RollGroup, RollView, RunState, RunView, Stamp, StepKind, StepView,
    WindowState,
};
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;

/// The time that a maintenance window must have left for a reboot that has never been measured, for a
/// control-plane node and for a worker. A physical machine can take minutes longer than the default estimate.
const RESERVED_FOR_REBOOT: (Duration, Duration) = (Duration::from_mins(6), Duration::from_mins(5));
const RESERVED_FOR_DRAIN: Duration = Duration::from_mins(2);
/// Number of most recent runs that an estimate is based on.
const MAX_SAMPLES: usize = 50;

/// The estimated duration of one node run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct NodeEstimate {
    #[serde(rename = "each_seconds", with = "pitstop_domain::base::time::seconds")]
    pub each: Duration,
    /// Number of runs measured. Zero if `each` is a default.
    pub measured: usize,
}

/// The estimated duration of a roll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RollEstimate {
    pub control_plane: NodeEstimate,
    pub worker: NodeEstimate,
    #[serde(rename = "total_seconds", with = "pitstop_domain::base::time::seconds")]
    pub total: Duration,
    /// A one-line summary of the estimate.
    #[serde(rename = "words")]
    pub summary: String,
    /// Describes whether the roll fits the maintenance window. `None` if there is no window or it is always
    /// open.
    pub window: Option<String>,
    pub fits: bool,
}

/// The time to reserve in a maintenance window for a node run of each role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RoleEstimates {
    control_plane: NodeEstimate,
    worker: NodeEstimate,
}

/// The durations of earlier node runs of one role.
#[derive(Default)]
struct PastRuns {
    whole: Vec<Duration>,
    /// The steps that depend on the machine rather than on its pods or on the settle period.
    service: Vec<Duration>,
    /// The drain and the recovery of the applications, for the runs that evicted pods.
    pods: Vec<Duration>,
}

impl PastRuns {
    /// Adds a run, without the time that it spent waiting for the user.
    fn add(&mut self, view: &RunView, has_moved_pods: bool) {
        let mut service = Duration::ZERO;
        let mut pods = Duration::ZERO;
        let mut checks = Duration::ZERO;
        for step in &view.steps {
            *match step.step.kind {
                StepKind::Drain | StepKind::Residual | StepKind::WorkloadRecovery => &mut pods,
                StepKind::Preflight | StepKind::Recheck | StepKind::Settle => &mut checks,
                _ => &mut service,
            } += step.elapsed(view.started);
        }
        self.whole.push(service + pods + checks);
        self.service.push(service);
        self.pods.extend(has_moved_pods.then_some(pods));
    }

    /// Returns the time to reserve for one node run in a maintenance window.
    fn reserve(&self, action: &RollAction, is_control_plane: bool) -> NodeEstimate {
        let default = match action {
            RollAction::DrainOnly => RESERVED_FOR_DRAIN,
            _ if is_control_plane => RESERVED_FOR_REBOOT.0,
            _ => RESERVED_FOR_REBOOT.1,
        };
        NodeEstimate { each: median(&self.whole).unwrap_or(default), measured: self.whole.len() }
    }

    /// Estimates one node run. `delays` is `None` if the drain was not forecast.
    fn estimate(
        &self,
        settings: &Settings,
        action: &RollAction,
        is_control_plane: bool,
        delays: Option<PodDelays>,
    ) -> Duration {
        let service = self.service_time(settings, action, is_control_plane);
        let measured = median(&self.pods);
        let pods = match delays {
            Some(delays) if delays.is_empty() => Duration::ZERO,
            // Only a measurement shows whether pods use their whole grace period.
            Some(delays) => delays.total(service).max(measured.unwrap_or_default()),
            None => measured.unwrap_or_else(|| default_of(StepKind::Drain, is_control_plane)),
        };
        REQUESTS + pods + service
    }

    /// Returns the time from the end of the drain until the recovery begins.
    fn service_time(&self, settings: &Settings, action: &RollAction, is_control_plane: bool) -> Duration {
        let service =
            median(&self.service).unwrap_or_else(|| default_service(settings, action, is_control_plane));
        service + final_wait(&settings.timing, action, is_control_plane)
    }
}

/// Returns the time to reserve in a maintenance window for a node run of each role.
pub(crate) fn estimate_by_role(settings: &Settings, roll: &Roll) -> RoleEstimates {
    let (control_planes, workers) = past_runs(settings, roll);
    let action = &roll.options.action;
    RoleEstimates {
        control_plane: control_planes.reserve(action, true),
        worker: workers.reserve(action, false),
    }
}

/// Returns the expected duration of the next node run for `role`, with a description of its basis.
///
/// Uses the longest such run in this roll, but at least the historical estimate until one has run
/// uninterrupted.
pub(crate) fn estimate_next_run(
    roll: &RollView,
    view: &RunView,
    role: PauseRole,
    historical: &RoleEstimates,
) -> (Duration, String) {
    let mut longest = Duration::ZERO;
    let mut has_whole_run = false;
    for node in roll.node_runs.iter().filter(|node| node.group.role() == role) {
        let Some(step) = view.steps.get(node.step).filter(|step| step.state.is_done()) else { continue };
        let Some((began, ended)) = node.began.zip(node.ended) else { continue };
        longest = longest.max(ended.since(began));
        // A later attempt may cover only what was left after a resume, and a step without a run did no work.
        has_whole_run |= step.attempts == 1 && node.run.is_some() && ended > began;
    }

    let estimate = if role == PauseRole::ControlPlane { historical.control_plane } else { historical.worker };
    if has_whole_run || longest > estimate.each {
        return (longest, format!("up to {} in this roll", format_duration(longest)));
    }
    (estimate.each, format!("about {}", describe_estimate(estimate)))
}

/// Estimates the total duration of `roll`, including pauses, and checks it against the maintenance window.
///
/// The drains of the `balanced` nodes wait for load balancers, and the nodes with `owners` for their status.
pub fn estimate_roll(
    settings: &Settings,
    roll: &Roll,
    forecast: Option<&DrainForecast>,
    balanced: &BTreeSet<NodeName>,
    owners: &OwnerSurvey,
    now: Stamp,
) -> RollEstimate {
    let (past_control_planes, past_workers) = past_runs(settings, roll);
    let options = &roll.options;
    let mut delays = forecast.map(|forecast| pod_delays(roll, forecast)).unwrap_or_default();
    for (_, delays) in delays.iter_mut().filter(|(node, _)| balanced.contains(*node)) {
        delays.drain += settings.timing.load_balancer_delay;
    }
    add_owner_waits(&mut delays, owners, forecast);

    let average = |past: &PastRuns, is_control_plane: bool| {
        let nodes =
            roll.nodes.iter().filter(|node| (node.group == RollGroup::ControlPlane) == is_control_plane);
        let estimate = |delays| past.estimate(settings, &options.action, is_control_plane, delays);
        let all: Vec<Duration> = nodes.map(|node| estimate(delays.get(&node.node).copied())).collect();
        let mean = all.iter().sum::<Duration>().checked_div(u32::try_from(all.len()).unwrap_or(u32::MAX));
        let each = Duration::from_secs(mean.unwrap_or_else(|| estimate(None)).as_secs().max(1));
        NodeEstimate { each, measured: past.whole.len() }
    };

    let control_plane = average(&past_control_planes, true);
    let worker = average(&past_workers, false);
    let group_size = |group: RollGroup| roll.nodes.iter().filter(|node| node.group == group).count();
    let control_planes = group_size(RollGroup::ControlPlane);

    let canaries = group_size(RollGroup::Canary);
    let others = group_size(RollGroup::Workers);
    let concurrency = options.max_unavailable.resolve(canaries + others);
    let groups = [
        (RollGroup::ControlPlane, control_plane.each, options.interval(PauseRole::ControlPlane)),
        (RollGroup::Canary, worker.each, options.canary_pause.max(options.node_interval)),
        (RollGroup::Workers, worker.each, options.node_interval),
    ];

    let mut rounds = Vec::new();
    for (group, each, pause) in groups {
        let is_control_plane = group == RollGroup::ControlPlane;
        let past = if is_control_plane { &past_control_planes } else { &past_workers };
        let service = past.service_time(settings, &options.action, is_control_plane);
        let nodes = roll.nodes.iter().filter(|node| node.group == group);
        let owner_waits: Vec<Duration> = nodes
            .map(|node| delays.get(&node.node).map_or(Duration::ZERO, |it| it.owner_wait(service)))
            .collect();

        // The pause runs beside the wait for operators.
        let at_a_time = if group == RollGroup::Workers { concurrency.max(1) } else { 1 };
        let served =
            owner_waits.chunks(at_a_time).map(|waits| waits.iter().copied().min().unwrap_or_default());
        rounds.extend(served.map(|served| (each, pause.saturating_sub(served))));
    }
    // No pause follows the last node.
    let (nodes, _) =
        rounds.into_iter().fold((Duration::ZERO, Duration::ZERO), |(sum, previous_pause), (each, pause)| {
            (sum.saturating_add(previous_pause).saturating_add(each), pause)
        });
    let total =
        nodes.saturating_add(own_steps(settings, roll, control_planes > 0, concurrency.min(others) > 1));

    let mut parts = Vec::new();
    if control_planes > 0 {
        parts.push(format!(
            "{} at {}",
            pluralize(control_planes, "control-plane node"),
            describe_estimate(control_plane)
        ));
    }

    if canaries + others > 0 {
        let at_a_time = if concurrency > 1 { format!(", {concurrency} at a time,") } else { String::new() };
        let worker_count = pluralize(canaries + others, "worker");
        parts.push(format!("{worker_count}{at_a_time} at {}", describe_estimate(worker)));
    }

    let summary = format!("about {} including pauses: {}", format_duration(total), parts.join(", "));
    let first = if control_planes > 0 { &past_control_planes } else { &past_workers };
    let needed = total.max(first.reserve(&options.action, control_planes > 0).each);
    let (fits, window) = check_window(&settings.timing.windows, now, needed);
    RollEstimate { control_plane, worker, total, summary, window, fits }
}

/// Returns the time for the steps before the first node and after the last.
fn own_steps(settings: &Settings, roll: &Roll, has_control_plane: bool, is_parallel: bool) -> Duration {
    let timing = &settings.timing;
    let steps = [
        (has_control_plane, timing.etcd_sample_interval + default_of(StepKind::Backup, true)),
        (matches!(roll.options.action, RollAction::Upgrade(_)), default_of(StepKind::Fetch, false)),
        // The first pass of the final check overlaps with the last node only if that node runs alone.
        (is_parallel, timing.etcd_sample_interval + timing.verify_interval),
    ];
    REQUESTS + steps.into_iter().filter_map(|(applies, time)| applies.then_some(time)).sum::<Duration>()
}

fn describe_estimate(estimate: NodeEstimate) -> String {
    match estimate.measured {
        0 => format!("{} (default, no previous runs)", format_duration(estimate.each)),
        1 => format!("{} (based on 1 run)", format_duration(estimate.each)),
        samples => format!("{} (based on {samples} runs)", format_duration(estimate.each)),
    }
}

fn median(durations: &[Duration]) -> Option<Duration> {
    let mut sorted = durations.to_vec();
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).copied()
}

/// Returns the recent successful runs of the same kind, for control-plane nodes and for workers.
fn past_runs(settings: &Settings, roll: &Roll) -> (PastRuns, PastRuns) {
    let (kind, marker_step, command) = match &roll.options.action {
        RollAction::Reboot => (Kind::Reboot, StepKind::Reboot, None),
        // A drain within a roll includes the validation step that follows it.
        RollAction::DrainOnly => (Kind::Drain, StepKind::Components, None),
        RollAction::Command(name) => (Kind::Reboot, StepKind::Command, Some(name)),
        RollAction::Upgrade(_) => (Kind::Reboot, StepKind::Kubeadm, None),
    };

    let is_comparable = |record: &Record| {
        let has_step =
            record.view.iter().flat_map(|view| &view.steps).any(|step| step.step.kind == marker_step);
        has_step && command.is_none_or(|name| record.checkpoint.command.serviced.as_ref() == Some(name))
    };

    let history = journal::History::open(&settings.state_dir);
    let entries = history.recent_in(&settings.context).filter(|entry| entry.is(kind));
    let records = entries.take(MAX_SAMPLES * 4).filter_map(journal::Entry::skim);
    let of_kind = records.filter(|record| {
        record.header.nodes.len() == 1
            && record.later_headers.is_empty()
            && record.state() == RunState::Done
            && is_comparable(record)
    });

    let mut control_planes = PastRuns::default();
    let mut workers = PastRuns::default();
    for record in of_kind.take(MAX_SAMPLES) {
        let Some(view) = &record.view else { continue };
        // Only a control-plane node has an applicable backup step.
        let is_backup =
            |step: &StepView| step.step.kind == StepKind::Backup && step.step.not_applicable.is_none();
        let past = if view.steps.iter().any(is_backup) { &mut control_planes } else { &mut workers };
        past.add(view, record.checkpoint.drain.moved.values().any(|pods| !pods.is_empty()));
    }
    (control_planes, workers)
}

/// Returns whether a roll of length `total` fits the maintenance window, with a message unless the window is
/// always open.
fn check_window(windows: &Windows, now: Stamp, total: Duration) -> (bool, Option<String>) {
    match windows.state_at(now) {
        WindowState::Always => (true, None),
        WindowState::Open(closes) if now.plus(total) <= closes.at => {
            (true, Some(format!("fits the maintenance window, which closes at {}", closes.clock)))
        }
        WindowState::Open(closes) => {
            let remaining = format_duration(closes.at.since(now));
            let message = format!(
                "exceeds the maintenance window, which closes at {} (in {remaining}); the roll will pause then",
                closes.clock
            );
            (false, Some(message))
        }
        closed @ WindowState::Closed { .. } => (false, Some(closed.describe())),
    }
}
