//! Looks past an obstacle: what happens to a pod once its flag is given, or its PDB lets it go.

use super::simulation::DrainSimulation;
use super::{Expectation, Forecast, ForecastInput, Replacement, has_daemonset, hazards};
use crate::cluster::pod::PodRow;
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::PodClass;
use crate::forecast::pod_wait::classify_before_wait;

fn class_of(input: &ForecastInput<'_>, options: &DrainOptions, row: &PodRow) -> PodClass {
    let class = classify_before_wait(row, options, has_daemonset(input, row), input.now);
    hazards::reclassify(&input.inspection, &row.key, class)
}

/// Classifies a pod for the simulation, which evicts one that lacks only a flag.
pub(super) fn class_with_flags(input: &ForecastInput<'_>, options: &DrainOptions, row: &PodRow) -> PodClass {
    let class = class_of(input, options, row);
    if !matches!(class, PodClass::Refuse(_)) {
        return class;
    }
    let with_flags = DrainOptions { force: true, ..options.clone() };
    if class_of(input, &with_flags, row) == PodClass::Evict { PodClass::Evict } else { class }
}

/// Puts a missing flag before the consequences that the simulation has found for a pod.
pub(super) fn add_refusal(input: &ForecastInput<'_>, options: &DrainOptions, pod: &mut Forecast) {
    if pod.class != PodClass::Evict || options.force {
        return;
    }
    let Some(row) = input.cluster.pods().rows().get(&pod.pod) else { return };
    if let PodClass::Refuse(reasons) = class_of(input, options, row) {
        pod.refuse(reasons);
    }
}

impl Forecast {
    /// Puts `reasons` before whatever else holds the pod.
    pub(super) fn refuse(&mut self, mut reasons: Vec<String>) {
        let mut why = reasons.join("; ");
        match (&self.class, &self.expectation) {
            (PodClass::Refuse(others), Expectation::Blocked { why: earlier, .. }) => {
                why += &format!("; {earlier}");
                reasons.extend_from_slice(others);
            }
            (_, Expectation::Blocked { budget: Some(budget), why: block, .. }) => {
                why += &format!("; PDB {budget} blocks it too: {block}");
            }
            _ => {}
        }
        self.expectation = Expectation::Blocked { budget: None, why, helps: None };
        self.class = PodClass::Refuse(reasons);
    }
}

/// Returns the replacement of a pod that its operator creates for one node.
pub(super) fn bound_replacement(row: &PodRow) -> Option<Replacement> {
    let is_bound = row.is_guard() || (row.is_node_agent() && row.operator().is_some());
    is_bound.then(|| Replacement::Nowhere {
        why: "its operator recreates it only on this node".to_owned(),
        tied_to: row.node.clone(),
        returns: true,
    })
}

impl<'a> DrainSimulation<'a, '_> {
    /// Returns what becomes of a pod that cannot move if its PDB lets it go. Where another would run is decided then.
    pub(super) fn replacement_once_allowed(&mut self, row: &'a PodRow) -> Replacement {
        if let Some(bound) = bound_replacement(row) {
            return bound;
        }
        let new = self.input.inspection.successor(row);
        if row.owner.is_none()
            || row.runs_to_completion()
            || self.space.has_other_node(new)
            || self.fits_new_node(new)
        {
            return Replacement::None;
        }
        let tied_to = self.space.pinned_node(new).cloned();
        Replacement::Nowhere { why: "no other node can run it".to_owned(), tied_to, returns: true }
    }
}
