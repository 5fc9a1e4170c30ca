//! Finds what a pod leaves behind on its node, for drains and for remedies.

use super::{Forecast, ForecastInput, NodeForecast, PodWarning, WarningKind, verdict};
use crate::base::text::join;
use crate::cluster::kept_answers::ACCEPT;
use crate::cluster::local_volume::{LocalVolume, Medium, VolumeSizes};
use crate::cluster::pod::{PodPhase, PodRow};
use crate::cluster::scheduling::needs_existing_node;
use crate::cluster::workload::apps::Application;
use crate::forecast::last_pod::{Harm, HarmKind, is_replica_of};
use crate::forecast::placement::SchedulingModel;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The volumes of one pod that are worth a finding or a warning.
#[derive(Debug, Default)]
pub struct LeftBehind {
    pub empty_dir: Option<Harm>,
    pub host_data: Option<Harm>,
    /// The host directories of a replica, while another one keeps its own on another node. They need no consent.
    of_copy: Vec<LocalVolume>,
}

/// What happens around a pod that leaves its node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Departure {
    /// Whether an autoscaler is assumed to add a node for it.
    pub gets_new_node: bool,
    /// Whether a replica for which [`has_own_directory`] holds stays on another node.
    pub has_staying_replica: bool,
}

/// Returns whether `other` is a replica of `pod` that has run, so that it has filled a directory on its node.
pub(crate) fn has_own_directory(other: &PodRow, pod: &PodRow) -> bool {
    is_replica_of(other, pod) && other.is_active() && other.phase != PodPhase::Pending
}

impl LeftBehind {
    pub(crate) fn find<'a>(
        input: &'a ForecastInput<'a>,
        space: &SchedulingModel<'a>,
        row: &'a PodRow,
        departure: Departure,
    ) -> Self {
        let mut on_host = row.host_volumes(space.bound_volumes(row));
        if !on_host.is_empty() {
            let has_other_node =
                departure.gets_new_node || space.has_other_node(input.inspection.successor(row));
            if !has_other_node || input.inspection.names_node(&row.key) {
                on_host.clear();
            }
        }
        Self::new(row, on_host, departure.has_staying_replica, &input.inspection.volume_sizes)
    }

    /// Like [`Self::find`], without knowledge of the nodes and the PersistentVolumes.
    pub fn from_pod(row: &PodRow, has_staying_replica: bool, sizes: &VolumeSizes) -> Self {
        let is_pinned = needs_existing_node(row, std::iter::empty());
        Self::new(row, if is_pinned { Vec::new() } else { row.host_volumes([]) }, has_staying_replica, sizes)
    }

    /// Finds what `row` loses if it is still on its node when that restarts or loses power.
    pub fn in_memory(row: &PodRow, sizes: &VolumeSizes) -> Self {
        // The pods that a drain skips lose their memory in every reboot.
        if !row.needs_eviction() || !row.is_active() {
            return Self::default();
        }
        let volumes = row.erased_volumes().filter(|volume| volume.medium == Medium::Memory);
        Self { empty_dir: erasure(row, volumes, sizes), ..Self::default() }
    }

    /// `on_host` are the pod's host directories, if another node could run it.
    fn new(
        row: &PodRow,
        mut on_host: Vec<LocalVolume>,
        has_staying_replica: bool,
        sizes: &VolumeSizes,
    ) -> Self {
        let mut left = Self::default();
        // What such a pod had is lost already, whatever the run does.
        if !row.is_active() {
            return left;
        }

        left.empty_dir = erasure(row, row.erased_volumes(), sizes);

        let is_node_bound = row.is_node_agent();
        let is_replaced = row.owner.is_some() && !row.runs_once();
        if on_host.is_empty() || is_node_bound || !is_replaced {
            return left;
        }

        let is_interchangeable = matches!(row.owner_kind(), "ReplicaSet" | "ReplicationController" | "Job");
        if is_interchangeable && has_staying_replica {
            left.of_copy = on_host.extract_if(.., |volume| volume.medium != Medium::Claim).collect();
        }
        left.host_data = (!on_host.is_empty()).then(|| separation(row, on_host));
        left
    }

    pub(crate) fn warnings(&self) -> Vec<PodWarning> {
        let mut warnings = Vec::new();
        if let Some(harm) = &self.empty_dir {
            // The same text for all unknown volumes lets their pods share a line.
            let text = if harm.has_data() {
                format!("its eviction erases data in the emptyDir {}", harm.describe_paths())
            } else {
                "its eviction erases emptyDir files of unknown content".to_owned()
            };
            warnings.push(WarningKind::EmptyDir.with(text));
        }

        let on_host = self.host_data.as_ref().map_or(&self.of_copy[..], Harm::volumes);
        if !on_host.is_empty() {
            let paths = join(on_host, ", ");
            let text = format!("hostPath data in {paths} stays on this node and is unavailable elsewhere");
            warnings.push(WarningKind::HostPath.with(text));
        }
        warnings
    }
}

/// Returns the harm of erasing `volumes`, unless there are none.
fn erasure<'a>(
    row: &PodRow,
    volumes: impl Iterator<Item = &'a LocalVolume>,
    sizes: &VolumeSizes,
) -> Option<Harm> {
    let measure = |volume: &LocalVolume| LocalVolume {
        used_bytes: sizes.get(&row.key, &volume.name),
        ..volume.clone()
    };
    let mut volumes: Vec<LocalVolume> = volumes.map(measure).collect();
    if volumes.is_empty() {
        return None;
    }
    volumes.sort_by_key(|volume| Reverse(volume.used_bytes));

    let mut harm = harm_to(row, volumes);
    let paths = harm.describe_paths();
    if harm.has_data() {
        "may lose data".clone_into(&mut harm.effect);
        harm.cause = format!("the run would erase its emptyDir {paths}");
        "move that data to a persistent volume".clone_into(&mut harm.advice);
    } else {
        "would lose its emptyDir files".clone_into(&mut harm.effect);
        harm.cause = format!("the content of {paths} is unknown");
        harm.advice = format!("if they can be lost, annotate the workload with {ACCEPT}=emptydir");
    }
    Some(harm)
}

fn separation(row: &PodRow, volumes: Vec<LocalVolume>) -> Harm {
    let mut harm = harm_to(row, volumes);
    "would start on another node without its data".clone_into(&mut harm.effect);
    harm.cause = format!("it writes to the hostPath {}", harm.describe_paths());
    harm.advice = if harm.has_data() {
        "move that data, or pin the workload to its node with a node selector".to_owned()
    } else {
        format!("pin the workload to its node or, if it can start empty, annotate it with {ACCEPT}=host-data")
    };
    harm
}

/// Returns a harm without its texts.
fn harm_to(row: &PodRow, volumes: Vec<LocalVolume>) -> Harm {
    Harm {
        app: Application::owning(row),
        effect: String::new(),
        cause: String::new(),
        advice: String::new(),
        kind: HarmKind::Volumes(volumes),
        pod: Some(row.key.clone()),
    }
}

impl NodeForecast {
    /// Refuses the pods for which `reason` returns one. What their eviction would cause stays in the forecast.
    pub fn refuse(&mut self, reason: impl Fn(&Forecast) -> Option<String>) {
        let mut has_changed = false;
        for pod in &mut self.pods {
            let Some(reason) = reason(pod) else { continue };
            pod.refuse(vec![reason]);
            has_changed = true;
        }
        if has_changed {
            self.verdict = verdict::verdict_of(&self.pods, BTreeSet::new());
        }
    }
}
