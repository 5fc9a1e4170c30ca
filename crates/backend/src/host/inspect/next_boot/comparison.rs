//! What the rows of the table share: the host's answers, and the result so far.

use super::kubelet::Kubelet;
use super::last_boot::LastBoot;
use super::reading::Reading;
use super::units::Units;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::host::next_boot::{Difference, NextBoot, Topic};
use pitstop_domain::cluster::host::volume::{HostVolume, VolumeMount, merge_mounts};
use pitstop_domain::{NodeRow, Stamp, Version};
use std::collections::BTreeMap;
use std::rc::Rc;

/// What is known about something at the next boot. This alone decides whether a run stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outlook {
    /// It has worked unaided under the same conditions, so it is not reported.
    Proven,
    /// It depends on something unknown, such as a registry or a script, so it is a warning.
    Uncertain,
    /// It is predicted to keep the node or one of its components down, so it stops the run.
    Fails,
}

impl Outlook {
    pub(super) fn fails_unless(depends_on_unknown: bool) -> Self {
        if depends_on_unknown { Self::Uncertain } else { Self::Fails }
    }
}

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

pub(super) struct BootComparison<'a> {
    pub host: &'a Reading,
    pub node: &'a NodeRow,
    pub volumes: &'a [HostVolume],
    pub is_over_ssh: bool,
    pub now: Stamp,
    pub units: Rc<Units<'a>>,
    /// `None` if a distribution runs the kubelet inside its own unit.
    pub kubelet: Option<Rc<Kubelet<'a>>>,
    /// The directories that the components have named, for the rows about mounts and space.
    pub data: BTreeMap<String, Data>,
    /// The files that the components read at their start, and when each has last changed.
    pub inputs: BTreeMap<String, i64>,
    result: NextBoot,
}

impl<'a> BootComparison<'a> {
    pub(super) fn new(
        host: &'a Reading,
        node: &'a NodeRow,
        volumes: &'a [HostVolume],
        is_over_ssh: bool,
        now: Stamp,
    ) -> Self {
        let units = Rc::new(Units::read(host));
        let kubelet = Kubelet::read(host, &units, node).map(Rc::new);
        let data = [
            ("/var/lib/kubelet", Data::Identity),
            ("/etc/kubernetes", Data::Identity),
            ("/var/lib/rancher", Data::Identity),
        ];
        let data = data.map(|(path, data)| (path.to_owned(), data)).into();
        Self {
            host,
            node,
            volumes,
            is_over_ssh,
            now,
            units,
            kubelet,
            data,
            inputs: BTreeMap::new(),
            result: NextBoot::default(),
        }
    }

    pub(super) fn last_boot(&self) -> LastBoot<'a> {
        LastBoot(self.host)
    }

    /// Returns whether the kubelet has run since the boot, without a manual start.
    pub(super) fn has_booted_unaided(&self) -> bool {
        self.units.of_kubelet(self.node).is_some_and(|unit| self.last_boot().has_started(unit))
    }

    /// Returns whether an agent may configure the host again at each boot.
    pub(super) fn may_have_agent(&self) -> bool {
        self.node.managed_group().is_some() || self.last_boot().starters_of("kubelet").next().is_some()
    }

    /// Records a current value, for the comparison after the boot.
    pub(super) fn record(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.result.facts.values.insert(sanitize(name), sanitize(value));
        }
    }

    /// Records a mount that must be back after the boot.
    pub(super) fn expect_mount(&mut self, mount: VolumeMount) {
        merge_mounts(&mut self.result.volume_mounts, &[mount]);
    }

    pub(super) fn note_manual_mount(&mut self, point: &str) {
        self.result.manual_mounts.push(sanitize(point));
    }

    /// Reports a prediction. `text` follows `subject` in a sentence.
    pub(super) fn predict(&mut self, outlook: Outlook, topic: Topic, subject: &str, text: &str, hint: &str) {
        let is_fatal = match outlook {
            Outlook::Proven => return,
            Outlook::Uncertain => false,
            Outlook::Fails => true,
        };
        let difference = Difference { is_fatal, ..Difference::new(topic, subject, text, hint) };

        // Several components can share a file.
        let differences = &mut self.result.differences;
        match differences.iter_mut().find(|known| known.subject == difference.subject) {
            Some(known) if is_fatal && !known.is_fatal => *known = difference,
            Some(_) => {}
            None => differences.push(difference),
        }
    }

    pub(super) fn stop(&mut self, topic: Topic, subject: &str, text: &str, hint: &str) {
        self.predict(Outlook::Fails, topic, subject, text, hint);
    }

    pub(super) fn warn(&mut self, topic: Topic, subject: &str, text: &str, hint: &str) {
        self.predict(Outlook::Uncertain, topic, subject, text, hint);
    }

    /// Adds to the scope of a pass.
    pub(super) fn cover(&mut self, what: &str) {
        let what = sanitize(what);
        if !self.result.checked.contains(&what) {
            self.result.checked.push(what);
        }
    }

    pub(super) fn skip(&mut self, what: &str) {
        self.result.unchecked.insert(sanitize(what));
    }

    pub(super) fn note_input(&mut self, path: &str) {
        if let Some(file) = self.host.stat(path).found() {
            self.inputs.insert(path.to_owned(), file.touched);
        }
    }

    pub(super) fn note_changed(&mut self, what: &str) {
        self.result.changed.push(sanitize(what));
    }

    pub(super) fn note_next_kubelet(&mut self, version: Version) {
        self.note_changed(&format!("the kubelet ({version} is installed)"));
        self.result.next_kubelet = Some(version);
    }

    pub(super) fn finish(mut self) -> NextBoot {
        self.record("the kernel", self.host.kernel());
        self.result.facts.boot_id = sanitize(self.host.boot_id());
        self.result.facts.set_pending(&self.result.changed);
        self.result.lacks_root = !self.host.is_root;
        self.result.differences.sort_by_key(|difference| !difference.is_fatal);
        self.result
    }
}
