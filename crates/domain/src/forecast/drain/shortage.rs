//! Quantifies a lack of capacity: what the pods without a place request, what is free, and which workloads
//! hold it.

use super::{Forecast, ForecastInput, Forecaster, NodeForecast, Replacement};
use crate::base::ids::{NodeName, PodKey};
use crate::base::text::{format_bytes, join, pluralize};
use crate::cluster::feed::Delta;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::Load;
use crate::forecast::importance::{Importance, app_path};
use crate::forecast::options::DrainOptions;
use crate::forecast::placement::{Obstacle, Preference, is_meant_for};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The most workloads that are named as holding the capacity.
const MAX_HOLDERS: usize = 2;

/// A pod without a place, and the resources for which it has none.
type Lacking<'a> = (&'a PodRow, Vec<Resource>);

/// Something that pods request from a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Cpu,
    Memory,
    Pods,
    Other(String),
}

impl Resource {
    fn of(obstacle: Obstacle) -> Option<Self> {
        match obstacle {
            Obstacle::Cpu => Some(Self::Cpu),
            Obstacle::Memory => Some(Self::Memory),
            Obstacle::TooManyPods => Some(Self::Pods),
            Obstacle::Other(name) => Some(Self::Other(name)),
            _ => None,
        }
    }

    fn requested_by(&self, pod: &PodRow) -> u64 {
        match self {
            Self::Cpu => pod.requests.cpu_milli,
            Self::Memory => pod.requests.memory,
            Self::Pods => 1,
            Self::Other(name) => pod.requests.other(name),
        }
    }

    fn free_on(&self, node: &NodeRow, load: &Load) -> u64 {
        let limits = node.allocatable.as_ref();
        let (limit, used) = match self {
            Self::Cpu => (limits.map(|it| it.cpu_milli), load.used.cpu_milli),
            Self::Memory => (limits.map(|it| it.memory), load.used.memory),
            Self::Pods => (node.pod_capacity.map(u64::from), load.pods as u64),
            Self::Other(name) => (limits.map(|it| it.other(name)), load.used.other(name)),
        };
        limit.unwrap_or(0).saturating_sub(used)
    }

    /// Formats an amount with its resource, such as `600m CPU`.
    pub fn describe(&self, amount: u64) -> String {
        match self {
            Self::Cpu if amount.is_multiple_of(1000) => format!("{} CPU", amount / 1000),
            Self::Cpu => format!("{amount}m CPU"),
            Self::Memory => format!("{} of memory", format_bytes(amount)),
            Self::Pods => pluralize(usize::try_from(amount).unwrap_or(usize::MAX), "pod slot"),
            Self::Other(name) if name == "ephemeral-storage" || name.starts_with("hugepages-") => {
                format!("{} of {name}", format_bytes(amount))
            }
            Self::Other(name) => format!("{amount} {name}"),
        }
    }
}

/// A workload whose absence would leave more capacity to the pods without a place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// `NAMESPACE/NAME`.
    pub app: String,
    pub amount: u64,
    /// Whether any of its pods is Ready.
    pub is_ready: bool,
    pods: BTreeSet<PodKey>,
}

/// What the other nodes lack for the pods of a drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    /// The resource that keeps the most pods from a place.
    pub resource: Resource,
    /// The pods whose replacements lack any resource.
    pub unplaced: BTreeSet<PodKey>,
    /// How much of `resource` they request.
    pub requested: u64,
    /// The node with the most of it once the other pods have moved, and that amount.
    pub most_free: (NodeName, u64),
    /// How many nodes could run those pods.
    pub candidates: usize,
    /// Those that are not Ready come first.
    pub holders: Vec<Holder>,
    /// Whether a forecast without the `holders` has found a place for all pods.
    pub is_relief_confirmed: bool,
    /// The moving applications that outrank another. If a pod takes their place first, they preempt one.
    pub preemptors: BTreeSet<String>,
}

fn has_no_place(pod: &Forecast) -> bool {
    matches!(pod.replacement, Replacement::Nowhere { tied_to: None, .. } | Replacement::Unclear { .. })
}

impl<'a> Forecaster<'a> {
    /// Measures the shortage of `drains`, whose nodes are cordoned together. Returns `None` if no pod lacks a
    /// resource.
    pub fn measure_shortage(&mut self, drains: &[NodeForecast]) -> Option<Shortage> {
        let input = self.input;
        let rows = |selects: fn(&Forecast) -> bool| -> Vec<&'a PodRow> {
            let pods = drains.iter().flat_map(|node| &node.pods).filter(|pod| selects(pod));
            let rows = pods.filter_map(|pod| input.cluster.pods().rows().get(&pod.pod));
            rows.map(|row| input.inspection.successor(row)).collect()
        };
        let homeless = rows(has_no_place);
        if homeless.is_empty() {
            return None;
        }

        let moving = rows(|pod| pod.replacement == Replacement::Elsewhere);
        let (loads, lacks) = self.replay(drains, &moving, &homeless);
        let mut counts: BTreeMap<&Resource, usize> = BTreeMap::new();
        for resource in lacks.iter().flat_map(|(_, resources)| resources) {
            *counts.entry(resource).or_default() += 1;
        }
        let resource = counts.into_iter().min_by_key(|(_, count)| Reverse(*count))?.0.clone();
        let unplaced: Vec<&PodRow> = lacks.iter().map(|(row, _)| *row).collect();

        let is_drained = |node: &NodeRow| drains.iter().any(|drain| drain.node == node.name);
        let is_candidate = |node: &&NodeRow| {
            let is_open = node.is_ready() && !node.cordoned && !is_drained(node);
            is_open && unplaced.iter().any(|pod| is_meant_for(pod, node))
        };
        let candidates: Vec<&NodeRow> = input.cluster.nodes.values().filter(is_candidate).collect();
        let free = |node: &&NodeRow| {
            let load =
                loads.get(&node.name).cloned().unwrap_or_else(|| input.cluster.pods().load(&node.name));
            (node.name.clone(), resource.free_on(node, &load))
        };
        let most_free = candidates.iter().map(free).min_by_key(|(_, amount)| Reverse(*amount))?;

        let residents = candidates.iter().flat_map(|node| input.cluster.pods().on_node(&node.name));
        let residents = residents.map(|pod| &**pod).filter(|pod| pod.needs_eviction());
        let rivals: Vec<&PodRow> = residents.chain(moving.iter().copied()).collect();
        let lowest = rivals.iter().chain(&unplaced).map(|pod| pod.priority).min()?;
        let outranks = |pod: &&&PodRow| pod.priority > lowest && !pod.never_preempts;

        Some(Shortage {
            unplaced: unplaced.iter().map(|pod| pod.key.clone()).collect(),
            requested: unplaced.iter().map(|pod| resource.requested_by(pod)).sum(),
            most_free,
            candidates: candidates.len(),
            holders: find_holders(&resource, &rivals, &unplaced),
            is_relief_confirmed: false,
            preemptors: moving.iter().filter(outranks).map(|pod| app_path(pod)).collect(),
            resource,
        })
    }

    /// Places the `moving` pods again. Returns the loads that this changes, and what each `homeless` pod lacks.
    fn replay(
        &mut self,
        drains: &[NodeForecast],
        moving: &[&'a PodRow],
        homeless: &[&'a PodRow],
    ) -> (BTreeMap<NodeName, Load>, Vec<Lacking<'a>>) {
        let cluster = self.input.cluster;
        let space = &mut self.space;
        space.start(moving.iter().chain(homeless).copied());
        let drained: BTreeSet<usize> =
            drains.iter().filter_map(|drain| space.node_index(&drain.node)).collect();
        for node in &drained {
            space.cordon(*node);
        }

        let mut loads = BTreeMap::new();
        for row in moving {
            let Some(index) = space.select_node(row, Preference::Spread, &drained) else { continue };
            let Some(node) = space.node(index) else { continue };
            space.add(row, index);
            loads.entry(node.name.clone()).or_insert_with(|| cluster.pods().load(&node.name)).add(row);
        }

        let mut lacks = Vec::new();
        for row in homeless {
            let (fitting, obstacles) = space.feasible_nodes(row);
            let resources: Vec<Resource> = obstacles.into_keys().filter_map(Resource::of).collect();
            if fitting.is_empty() && !resources.is_empty() {
                lacks.push((*row, resources));
            }
        }
        space.start([]);
        (loads, lacks)
    }
}

/// Returns the workloads among `rivals` that hold the most of `resource`, apart from those that others need.
fn find_holders(resource: &Resource, rivals: &[&PodRow], unplaced: &[&PodRow]) -> Vec<Holder> {
    let victims: BTreeSet<String> = unplaced.iter().map(|pod| app_path(pod)).collect();
    let mut by_app: BTreeMap<String, Holder> = BTreeMap::new();
    for pod in rivals {
        let is_infrastructure = pod.priority_class.starts_with("system-")
            || pod.is_node_agent()
            || Importance::default().role(pod).is_some();
        let app = app_path(pod);
        if is_infrastructure || victims.contains(&app) {
            continue;
        }

        let empty = || Holder { app: app.clone(), amount: 0, is_ready: false, pods: BTreeSet::new() };
        let holder = by_app.entry(app.clone()).or_insert_with(empty);
        holder.amount += resource.requested_by(pod);
        holder.is_ready |= pod.has_ready_condition;
        holder.pods.insert(pod.key.clone());
    }

    let mut holders: Vec<Holder> = by_app.into_values().filter(|holder| holder.amount > 0).collect();
    holders.sort_by_key(|holder| (holder.is_ready, Reverse(holder.amount)));
    holders.truncate(MAX_HOLDERS);
    holders
}

impl Shortage {
    /// Forecasts the drain of `nodes` without the first holder, and then without both. Keeps as few as suffice.
    pub fn confirm_relief(&mut self, input: &ForecastInput<'_>, nodes: &[NodeName], options: &DrainOptions) {
        let mut cluster = input.cluster.clone();
        for count in 1..=self.holders.len() {
            let rows =
                self.holders[count - 1].pods.iter().filter_map(|key| input.cluster.pods().rows().get(key));
            cluster.apply_pod_deltas(rows.map(|row| Delta::Remove(row.clone().into())).collect());

            let relieved = ForecastInput { cluster: &cluster, ..input.clone() };
            let mut forecaster = Forecaster::new(&relieved);
            let drains = forecaster.forecast(nodes, options);
            let mut pods = drains.iter().flat_map(|node| &node.pods);
            let are_placed = pods.all(|pod| !self.unplaced.contains(&pod.pod) || pod.replacement.moves());
            // Another pod may have lost its place to them.
            if are_placed && forecaster.measure_shortage(&drains).is_none() {
                self.holders.truncate(count);
                self.is_relief_confirmed = true;
                return;
            }
        }
    }

    /// States what is requested and what is free.
    pub fn describe_amounts(&self) -> String {
        let (node, free) = &self.most_free;
        let (requested, free) = (self.resource.describe(self.requested), self.resource.describe(*free));
        let subject = match self.unplaced.len() {
            1 => "1 pod without a place requests".to_owned(),
            count => format!("{count} pods without a place request"),
        };
        if self.candidates == 1 {
            format!("{subject} {requested}; {node} has {free} left")
        } else {
            format!("{subject} {requested}; no node has more than {free} left")
        }
    }

    /// Names the workloads whose absence would help most.
    pub fn describe_holders(&self) -> Option<String> {
        let describe = |holder: &Holder| {
            let state = if holder.is_ready { "" } else { ", not Ready" };
            format!("{} ({}{state})", holder.app, self.resource.describe(holder.amount))
        };
        let names = join(self.holders.iter().map(describe), " and ");
        match (self.holders.len(), self.is_relief_confirmed) {
            (0, _) => None,
            (_, true) => Some(format!("all would fit without {names}")),
            (_, false) => Some(format!("best to move {names}")),
        }
    }
}
