//! What the rows of the table share: the host's answers, and the result so far.

use super::kubelet::Kubelet;
use super::reading::Reading;
use super::units::Units;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::next_boot::{Difference, NextBoot, Topic};
use pitstop_domain::{NodeRow, Stamp};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The journal's in-cluster copy is small.
const MAX_PENDING: usize = 8;

/// What a component keeps on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Data {
    /// A member does not start without it.
    Etcd,
    /// Credentials and settings, without which the node cannot join.
    Identity,
    /// It can be rebuilt, as images can.
    Cache,
}

pub(super) struct Comparison<'a> {
    pub host: &'a Reading,
    pub node: &'a NodeRow,
    pub is_over_ssh: bool,
    pub now: Stamp,
    pub units: Rc<Units<'a>>,
    /// `None` if a distribution runs the kubelet inside its own unit.
    pub kubelet: Option<Rc<Kubelet>>,
    /// The directories that the components have named, for the rows about mounts and space.
    pub data: BTreeMap<String, Data>,
    result: NextBoot,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(host: &'a Reading, node: &'a NodeRow, is_over_ssh: bool, now: Stamp) -> Self {
        let units = Rc::new(Units::read(host));
        let kubelet = Kubelet::read(host, &units, node).map(Rc::new);
        let data = [
            ("/var/lib/kubelet", Data::Identity),
            ("/etc/kubernetes", Data::Identity),
            ("/var/lib/rancher", Data::Identity),
        ];
        let data = data.map(|(path, data)| (path.to_owned(), data)).into();
        Self { host, node, is_over_ssh, now, units, kubelet, data, result: NextBoot::default() }
    }

    /// Returns whether the host's own files are all that configures it. Providers and distributions have
    /// agents.
    pub(super) fn is_hand_made(&self) -> bool {
        self.kubelet.is_some() && self.node.managed_group().is_none()
    }

    /// Records a current value, for the comparison after the boot.
    pub(super) fn record(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.result.facts.values.insert(sanitize(name), sanitize(value));
        }
    }

    /// Reports a difference. Several components can share a file, so each subject is reported once.
    pub(super) fn report(&mut self, difference: Difference) {
        let differences = &mut self.result.differences;
        match differences.iter_mut().find(|known| known.subject == difference.subject) {
            Some(known) if difference.is_fatal && !known.is_fatal => *known = difference,
            Some(_) => {}
            None => differences.push(difference),
        }
    }

    /// Reports something that will certainly keep the node down. `text` follows `subject` in a sentence.
    pub(super) fn stop(&mut self, topic: Topic, subject: &str, text: &str, hint: &str) {
        self.report(Difference::new(topic, subject, text, hint).fatal_if(true));
    }

    /// Reports a difference that may be harmless.
    pub(super) fn warn(&mut self, topic: Topic, subject: &str, text: &str, hint: &str) {
        self.report(Difference::new(topic, subject, text, hint));
    }

    pub(super) fn skip(&mut self, what: &str) {
        self.result.unchecked.insert(sanitize(what));
    }

    pub(super) fn finish(mut self, unanswered: &BTreeSet<String>) -> NextBoot {
        for (verb, argument) in unanswered.iter().filter_map(|query| query.split_once(':')) {
            // Other arguments are command lines.
            self.skip(if matches!(verb, "read" | "stat" | "list") { argument } else { verb });
        }

        self.record("the kernel", self.host.kernel());
        self.result.facts.boot_id = sanitize(self.host.boot_id());
        let edited =
            self.result.differences.iter().filter(|it| matches!(it.topic, Topic::Change | Topic::File));
        self.result.facts.pending = edited.take(MAX_PENDING).map(|it| it.subject.clone()).collect();
        self.result.lacks_root = !self.host.is_root;
        self.result.differences.sort_by_key(|difference| !difference.is_fatal);
        self.result
    }
}
