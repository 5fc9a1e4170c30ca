//! Finds the pods that must leave a node so that another fits.

use super::super::capacity::NodeUse;
use super::super::sieve::Sieve;
use super::SchedulingModel;
use super::search::Hosts;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::{VolumeRow, ports};

/// One node, with some of its pods taken away on trial.
struct Trial<'a> {
    pod: &'a PodRow,
    node: usize,
    usage: NodeUse<'a>,
    /// The volumes of `pod` that need a slot.
    volumes: Vec<&'a VolumeRow>,
    /// Whether a rule about other pods applies to `pod`. Only then does the rest of the model see the trial.
    has_rules: bool,
}

impl<'a> SchedulingModel<'a> {
    /// Returns a counter that increases whenever a pod comes to `node` or leaves it.
    pub(crate) fn changes_on(&self, node: usize) -> u64 {
        self.capacity.changes(node)
    }

    /// Returns whether the victims of `pod` on a node depend only on its requests and on that node's pods.
    pub(crate) fn needs_only_resources(&mut self, pod: &'a PodRow) -> bool {
        !self.has_rules(pod) && self.limited_volumes(pod).is_empty() && ports(pod).next().is_none()
    }

    fn has_rules(&mut self, pod: &'a PodRow) -> bool {
        self.pods.load(&pod.key.namespace);
        let rules = pod.rules.as_deref();
        rules.is_some_and(|it| !(it.apart.is_empty() && it.near.is_empty() && it.spread.is_empty()))
            || self.pods.templates.repelling(pod).next().is_some()
    }

    fn limited_volumes(&self, pod: &'a PodRow) -> Vec<&'a VolumeRow> {
        if self.scope.has_volume_limits { self.capacity.volumes_of(pod) } else { Vec::new() }
    }

    /// Takes all `residents` away from one of the [`Self::crowded_nodes`], and spares as many as possible, in their
    /// order. Returns the positions of the others, or `None` if `pod` does not fit even without any.
    pub(crate) fn find_victims(
        &mut self,
        pod: &'a PodRow,
        node: usize,
        residents: &[usize],
    ) -> Option<Vec<usize>> {
        let mut trial = Trial {
            pod,
            node,
            usage: self.capacity.usage(node),
            volumes: self.limited_volumes(pod),
            has_rules: self.has_rules(pod),
        };
        let rows: Vec<&PodRow> =
            residents.iter().map(|id| Some(self.pod(*id)?.row)).collect::<Option<_>>()?;
        let residents = || residents.iter().copied().zip(rows.iter().copied());

        residents().for_each(|resident| self.set_on_trial(&mut trial, resident, false));
        let can_fit = self.fits_on_trial(&trial);
        let mut victims = Vec::new();
        for (position, resident) in residents().enumerate() {
            self.set_on_trial(&mut trial, resident, true);
            if can_fit && !self.fits_on_trial(&trial) {
                self.set_on_trial(&mut trial, resident, false);
                victims.push(position);
            }
        }

        if trial.has_rules {
            for (id, _) in residents() {
                self.pods.set_present(id, true);
            }
        }
        can_fit.then_some(victims)
    }

    fn set_on_trial(&mut self, trial: &mut Trial<'a>, (id, row): (usize, &'a PodRow), is_present: bool) {
        let volumes = if trial.volumes.is_empty() { Vec::new() } else { self.capacity.volumes_of(row) };
        trial.usage.adjust(row, &volumes, is_present);
        if trial.has_rules {
            self.pods.set_present(id, is_present);
        }
    }

    fn fits_on_trial(&mut self, trial: &Trial<'a>) -> bool {
        if !trial.usage.has_resources(trial.pod) || !trial.usage.has_slots(&trial.volumes) {
            return false;
        }
        if !trial.has_rules {
            return true;
        }
        let mut sieve = Sieve { left: self.nodes.set_of([trial.node]), rejections: None };
        self.sift_by_other_pods(trial.pod, Hosts::Existing, &mut sieve);
        !sieve.left.is_clear()
    }
}
