//! Starts a forecast, and records which namespaces it involves.

use super::super::templates::namespaces_of;
use super::SchedulingModel;
use crate::base::ids::{PodKey, Text};
use crate::cluster::pod::PodRow;
use foldhash::HashMap;

/// When pods came into a forecast: the ID of the next added pod at that time, and a sequence number.
type Arrival = (usize, usize);

/// The arrival of the namespaces that a forecast starts with.
const START: Arrival = (0, 1);

#[derive(Default)]
pub(super) struct Scope<'a> {
    namespaces: HashMap<&'a Text, Arrival>,
    is_everywhere: bool,
    /// Whether a pod to be scheduled has a volume that counts toward a limit.
    pub has_volume_limits: bool,
}

impl<'a> SchedulingModel<'a> {
    /// Returns to the observed state, and tracks everything needed to schedule `pods`.
    pub fn start(&mut self, pods: impl IntoIterator<Item = &'a PodRow>) {
        self.capacity.undo();
        self.pods.undo();
        self.capacity_generation = 0;
        self.has_chosen = false;
        self.scope = Scope::default();

        for pod in pods {
            let own = &pod.key.namespace;
            self.track_at(own, START);
            for term in pod.rules.iter().flat_map(|rules| rules.apart.iter().chain(&rules.near)) {
                match namespaces_of(own, term) {
                    Some(names) => names.iter().for_each(|name| self.track_at(name, START)),
                    None => self.scope.is_everywhere = true,
                }
            }
            self.scope.has_volume_limits |= self.has_limited_volumes(pod);
        }

        if self.scope.is_everywhere {
            self.pods.load_all();
        }
        if self.scope.has_volume_limits {
            self.capacity.load_volume_limits(self.cluster, &self.nodes);
        }
    }

    /// Tracks the pods of `namespace`, unless they are tracked already.
    pub(crate) fn track_namespace(&mut self, namespace: &'a Text) {
        self.track_at(namespace, (self.pods.next_id(), self.scope.namespaces.len()));
    }

    fn track_at(&mut self, namespace: &'a Text, arrival: Arrival) {
        self.scope.namespaces.entry(namespace).or_insert_with(|| {
            self.pods.load(namespace);
            arrival
        });
    }

    /// Returns a key that orders pods by when they came into the forecast, or `None` if `row` has not. Unlike its
    /// ID, that does not depend on earlier forecasts.
    pub(crate) fn rank(&self, id: usize, row: &'a PodRow) -> Option<(Arrival, &'a PodKey)> {
        if id >= self.pods.first_added { Some(((id, usize::MAX), &row.key)) } else { self.rank_existing(row) }
    }

    /// Like [`Self::rank`], for a pod of the observed cluster.
    pub(crate) fn rank_existing(&self, row: &'a PodRow) -> Option<(Arrival, &'a PodKey)> {
        let arrival = if row.repels_other_namespaces() && !row.is_finished() {
            // Such a pod matters to every forecast.
            (0, 0)
        } else if self.scope.is_everywhere {
            START
        } else {
            *self.scope.namespaces.get(&row.key.namespace)?
        };
        Some((arrival, &row.key))
    }
}
