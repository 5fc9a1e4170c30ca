//! Runs the simulations of a forecast, on one model that serves all forecasts of a cluster state.

use super::facts::ClusterFacts;
use super::local_data::{Departure, LeftBehind};
use super::simulation::{Assumption, DrainSimulation, SimulatedDrain};
use super::{
    DrainVerdict, Forecast, ForecastInput, NodeForecast, PREFERENCES, Replacement, blocked, replicas,
    verdict, warnings,
};
use crate::base::ids::{NodeName, Text};
use crate::cluster::inspection::Scaling;
use crate::cluster::pod::PodRow;
use crate::forecast::options::DrainOptions;
use crate::forecast::placement::SchedulingModel;
use crate::forecast::pod_class::PodClass;
use crate::forecast::surge;
use std::collections::BTreeMap;

/// A forecast for more nodes omits the last preference. Each of them is forecast again before its drain.
const MAX_THOROUGH_NODES: usize = 20;

/// Makes any number of forecasts. Each starts from the observed state.
pub struct Forecaster<'a> {
    pub(super) input: &'a ForecastInput<'a>,
    pub(super) space: SchedulingModel<'a>,
    pub(super) facts: ClusterFacts<'a>,
    /// What is assumed about the workloads that were not read, by their UID.
    pub(super) assumed_scaling: BTreeMap<&'a Text, Scaling>,
}

impl<'a> Forecaster<'a> {
    pub fn new(input: &'a ForecastInput<'a>) -> Self {
        Self {
            input,
            space: SchedulingModel::new(input.cluster, Some(&input.inspection.namespace_labels)),
            facts: ClusterFacts::new(input.cluster),
            assumed_scaling: BTreeMap::new(),
        }
    }

    pub fn input(&self) -> &'a ForecastInput<'a> {
        self.input
    }

    /// Forecasts the drain of `node` for a table, and releases the memory for that.
    pub(crate) fn forecast_alone(&mut self, node: &NodeName, options: &DrainOptions) -> Vec<NodeForecast> {
        self.assumed_scaling = assume_scalable(self.input, node, options);
        let forecast = self.forecast(std::slice::from_ref(node), options);
        self.assumed_scaling.clear();
        self.space.start([]);
        forecast
    }

    pub(crate) fn runs_once_per_node(&self, pod: &'a PodRow) -> bool {
        super::one_per_node::runs_once_per_node(pod, &self.space)
    }

    /// Predicts the result of cordoning all `nodes` and then draining them one at a time.
    pub fn forecast(&mut self, nodes: &[NodeName], options: &DrainOptions) -> Vec<NodeForecast> {
        self.forecast_in_waves(&[nodes.to_vec()], options)
    }

    /// Predicts the result of draining nodes in waves.
    ///
    /// The nodes of a wave are cordoned together and return before the next wave, which starts from the resulting
    /// pod placement and PDB status.
    pub fn forecast_in_waves(
        &mut self,
        waves: &[Vec<NodeName>],
        options: &DrainOptions,
    ) -> Vec<NodeForecast> {
        let input = self.input;
        let nodes = waves.concat();
        let leaving = nodes.iter().flat_map(|node| input.cluster.pods().on_node(node));
        let leaving: Vec<&PodRow> = leaving.map(|pod| &**pod).collect();
        let preferences = if nodes.len() > MAX_THOROUGH_NODES { &PREFERENCES[..2] } else { &PREFERENCES };

        // The pessimistic case with a typical scheduler comes first. The optimistic case differs only if
        // something was uncertain.
        let mut simulations: Vec<Vec<SimulatedDrain>> = Vec::new();
        for &preference in preferences {
            let mut has_chosen = false;
            let mut run = |recovers| {
                let result =
                    DrainSimulation::new(self, &leaving, options, Assumption { recovers, preference })
                        .run(waves);
                has_chosen |= self.space.has_chosen();
                result
            };
            let (drains, is_uncertain) = run(false);
            simulations.push(drains);
            simulations.extend(is_uncertain.then(|| run(true).0));
            // No pod had several nodes, as on a full cluster, so every preference gives this result.
            if !has_chosen {
                break;
            }
        }

        let final_replacements = verdict::stranded_replacements(&simulations);
        let to_forecast = |merged: verdict::MergedPod<'a>| {
            let mut left = LeftBehind::default();
            if matches!(merged.class, PodClass::Evict | PodClass::Refuse(_)) {
                let departure = Departure {
                    gets_new_node: merged.replacement == Replacement::NewNode,
                    has_staying_replica: merged.has_staying_replica,
                };
                left = LeftBehind::find(input, &self.space, merged.row, departure);
            }
            let mut pod = Forecast {
                warnings: [left.warnings(), warnings::for_pod(input, options, &merged)].concat(),
                empty_dir: left.empty_dir.map(Box::new),
                host_data: left.host_data.map(Box::new),
                pod: merged.row.key.clone(),
                class: merged.class,
                expectation: merged.expectation,
                replacement: merged.replacement,
                preempts: merged.victims,
                surge: merged.surge,
                last_pod: merged.last_pod.map(Box::new),
            };
            replicas::keep_last_pod(&mut pod);
            pod.warnings.shrink_to_fit();
            pod
        };

        let scenarios_of = |index: usize| -> Vec<&SimulatedDrain> {
            simulations.iter().filter_map(|all| all.get(index)).collect()
        };
        let forecast_node = |(index, node): (usize, &NodeName)| {
            let merged = verdict::merge(input, options, &scenarios_of(index), &final_replacements);
            let mut pods: Vec<Forecast> = merged.into_iter().map(to_forecast).collect();
            // A roll keeps the forecast of every pod.
            pods.shrink_to_fit();
            NodeForecast { node: node.clone(), verdict: DrainVerdict::default(), pods }
        };

        let mut forecasts: Vec<NodeForecast> = nodes.iter().enumerate().map(forecast_node).collect();
        replicas::warn_about_last_replicas(self, waves, options, &mut forecasts);
        for (index, forecast) in forecasts.iter_mut().enumerate() {
            forecast.pods.iter_mut().for_each(|pod| blocked::add_refusal(input, options, pod));
            forecast.verdict =
                verdict::node_verdict(input.cluster, &forecast.node, &forecast.pods, &scenarios_of(index));
        }
        forecasts
    }
}

/// A table does not read workloads. If surges are configured, this assumes that each workload on `node` may be
/// scaled up from the pods that it has.
fn assume_scalable<'a>(
    input: &ForecastInput<'a>,
    node: &NodeName,
    options: &DrainOptions,
) -> BTreeMap<&'a Text, Scaling> {
    let mut assumed = BTreeMap::new();
    if !options.surge {
        return assumed;
    }

    let cluster = input.cluster;
    for pod in surge::candidates(cluster, std::slice::from_ref(node), options, input.now) {
        let Some(owner) = &pod.owner else { continue };
        let replicas =
            cluster.pods().of_workload(pod).filter(|other| other.owner == pod.owner && other.is_active());
        let desired = i32::try_from(replicas.count()).unwrap_or(i32::MAX);
        assumed.insert(&owner.uid, Scaling { desired, ..Scaling::default() });
    }
    assumed
}
