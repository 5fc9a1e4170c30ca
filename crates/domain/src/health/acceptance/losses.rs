//! Names the volumes that pods leave behind, in the same words for a plan, a dialog and a result.

use crate::base::ids::{PodKey, Text};
use crate::base::text::{abbreviate, join, pluralize};
use crate::cluster::local_volume::LocalVolume;
use crate::cluster::workload::apps::Application;
use crate::health::drain_findings::AppFinding;
use crate::health::gate::GateId;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The most volumes of unknown content that are named for one application.
const MAX_NAMED_VOLUMES: usize = 2;

/// What one application loses.
#[derive(Debug)]
struct AppLoss<'a> {
    app: &'a Application,
    /// Those with data, or else all. Each has the size of all its pods together, and the largest comes first.
    volumes: Vec<LocalVolume>,
    pods: usize,
}

impl AppLoss<'_> {
    fn has_data(&self) -> bool {
        self.volumes.iter().any(LocalVolume::is_data)
    }

    fn used_bytes(&self) -> Option<u64> {
        self.volumes.iter().filter_map(|volume| volume.used_bytes).reduce(u64::saturating_add)
    }

    fn is_stateful_set(&self) -> bool {
        self.app.kind == "StatefulSet"
    }
}

/// The losses of one kind, `emptydir` or `host-data`, with the largest first.
#[derive(Debug)]
pub struct Losses<'a> {
    is_on_host: bool,
    apps: Vec<AppLoss<'a>>,
}

impl<'a> Losses<'a> {
    /// Collects those of `findings` that are of the kind `check`. Of a pod that appears twice, the later one counts.
    pub fn new(check: &GateId, findings: &[AppFinding<'a>]) -> Self {
        let mut by_app: BTreeMap<&Application, BTreeMap<Option<&PodKey>, &[LocalVolume]>> = BTreeMap::new();
        for finding in findings.iter().filter(|finding| finding.id.general() == *check) {
            let harm = finding.harm;
            by_app.entry(&harm.app).or_default().insert(harm.pod.as_ref(), harm.volumes());
        }

        let mut apps = Vec::new();
        for (app, pods) in by_app {
            apps.push(AppLoss { app, volumes: add_up(pods.values().copied().flatten()), pods: pods.len() });
        }
        apps.sort_by_key(|loss| Reverse(loss.used_bytes()));
        Self { is_on_host: *check == GateId::HostData, apps }
    }

    /// Returns whether `app` loses a volume that is classified as data.
    pub fn has_data_of(&self, app: &Application) -> bool {
        self.apps.iter().any(|loss| loss.app == app && loss.has_data())
    }

    /// Names all data, as in `data in shop/db /data (14.0 GiB)`. `remark` adds to each application, given the number
    /// of its pods that lose it.
    pub fn describe_data(&self, remark: impl Fn(&Application, usize) -> String) -> Option<String> {
        let mut names = Vec::new();
        for loss in self.apps.iter().filter(|loss| loss.has_data()) {
            let volumes = join(loss.volumes.iter().map(LocalVolume::describe), " and ");
            names.push(format!("{} {volumes}{}", loss.app.path(), remark(loss.app, loss.pods)));
        }
        (!names.is_empty()).then(|| format!("{}data in {}", self.place(), names.join(", ")))
    }

    /// Names the largest volumes of unknown content, and counts the other applications. Each StatefulSet is named,
    /// because it is the most likely to keep data under a name that does not show it.
    pub fn describe_files(&self) -> Option<String> {
        let unknown: Vec<&AppLoss<'_>> = self.apps.iter().filter(|loss| !loss.has_data()).collect();
        // A second size shows whether the first stands out.
        let count = if unknown.first()?.used_bytes().is_some() { 2 } else { 1 };
        let (named, others) = unknown.split_at(unknown.len().min(count));

        let describe = |loss: &&AppLoss<'_>| {
            let kind = if loss.is_stateful_set() { "StatefulSet " } else { "" };
            let volumes = abbreviate(loss.volumes.iter().map(LocalVolume::describe), MAX_NAMED_VOLUMES);
            format!("{kind}{} {volumes}", loss.app.path())
        };
        let mut text =
            format!("{}files of unknown content in {}", self.place(), join(named.iter().map(describe), ", "));
        if !others.is_empty() {
            text += &format!(", and in {}", pluralize(others.len(), "more workload"));
        }

        let sets: Vec<String> =
            others.iter().filter(|loss| loss.is_stateful_set()).map(|loss| loss.app.path()).collect();
        match &sets[..] {
            [] => {}
            [only] => text += &format!(" including StatefulSet {only}"),
            _ => text += &format!(" including StatefulSets {}", sets.join(", ")),
        }
        Some(text)
    }

    fn place(&self) -> &'static str {
        if self.is_on_host { "host " } else { "" }
    }
}

/// Merges the volumes of the same name, and keeps only those with data if there are any.
fn add_up<'a>(volumes: impl Iterator<Item = &'a LocalVolume>) -> Vec<LocalVolume> {
    let mut by_name: BTreeMap<(&Text, &Text), LocalVolume> = BTreeMap::new();
    for volume in volumes {
        let unmeasured = || LocalVolume { used_bytes: None, ..volume.clone() };
        let total = by_name.entry((&volume.name, &volume.path)).or_insert_with(unmeasured);
        total.used_bytes = total.used_bytes.into_iter().chain(volume.used_bytes).reduce(u64::saturating_add);
    }

    let mut merged: Vec<LocalVolume> = by_name.into_values().collect();
    if merged.iter().any(LocalVolume::is_data) {
        merged.retain(LocalVolume::is_data);
    }
    merged.sort_by_key(|volume| Reverse(volume.used_bytes));
    merged
}
