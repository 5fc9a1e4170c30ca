//! The invariant of a complete result: it has each outage that the run could observe, and no other.
//!
//! The result is read from the JSON of the run's last event, and compared with the simulator's own records.

use crate::availability::Period;
use pitstop::domain::{RunChange, RunEvent, StepKind};
use pitstop_testkit::history::{Entry, Fact};
use pitstop_testkit::invariants::Violation;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// In milliseconds: the shortest outage that a result must have.
const MUST_REPORT: i64 = 10_000;
/// The history is sampled once a second, and objects state their times in whole seconds.
const TOLERANCE: i64 = 3_000;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Outage {
    /// A node, or an application as `shop/NAME`.
    subject: String,
    from: i64,
    until: i64,
}

impl Outage {
    fn parse(subject: String, json: &Value) -> Self {
        let time = |field: &str| json[field].as_i64().expect("a time");
        Self { subject, from: time("from"), until: time("until") }
    }

    fn overlap(&self, other: &Self) -> i64 {
        self.until.min(other.until) - self.from.max(other.from)
    }

    fn matches(&self, other: &Self) -> bool {
        self.subject == other.subject && self.overlap(other) >= -TOLERANCE
    }
}

/// What one process has done and reported.
#[derive(Debug, Clone, Default)]
pub struct Witness {
    /// When it started its first step that affects pods.
    began: Option<i64>,
    ended: Option<i64>,
    /// For each node, the times in which the run meant it to be down.
    serviced: Vec<Outage>,
    /// Whether pods may have stopped with a node, which the API shows late or never.
    has_undrained_reboot: bool,
    result: Value,
}

impl Witness {
    pub fn note_step(&mut self, kind: StepKind, node: Option<&str>, at: i64) {
        use StepKind::{Command, Drain, Kubeadm, NodeRun, Reboot, Remedy, Verify};
        if matches!(kind, Drain | Remedy | Reboot | Command | NodeRun) {
            self.began.get_or_insert(at);
        }

        let Some(node) = node else { return };
        match kind {
            Reboot | Command | Kubeadm => {
                self.serviced.push(Outage { subject: node.to_owned(), from: at, until: i64::MAX });
            }
            Verify => {
                for open in self.serviced.iter_mut().filter(|it| it.subject == node) {
                    open.until = open.until.min(at);
                }
            }
            _ => {}
        }
    }

    pub fn note_event(&mut self, event: &RunEvent) {
        if let RunChange::Finished { .. } = event.change {
            self.ended = Some(event.at.0);
            self.result = serde_json::to_value(event).expect("JSON")["outages"].take();
        }
    }

    pub fn allow_undrained_reboot(&mut self) {
        self.has_undrained_reboot = true;
    }

    fn list(&self, name: &str) -> impl Iterator<Item = &Value> {
        self.result[name].as_array().into_iter().flatten()
    }

    /// Returns each outage with its JSON.
    fn reported(&self) -> Vec<(Outage, &Value)> {
        let text = |value: &Value| value.as_str().expect("a name").to_owned();
        let nodes = self.list("nodes").map(|it| (Outage::parse(text(&it["node"]), it), it));
        let apps =
            self.list("applications").filter(|it| it["app"]["namespace"] == "shop" && it["ready"] == 0);
        nodes
            .chain(apps.map(|it| (Outage::parse(format!("shop/{}", text(&it["app"]["name"])), it), it)))
            .collect()
    }

    /// Returns the period in which `outage` began, if the result lists it as unobserved.
    fn gap_at_start_of(&self, outage: &Outage, tolerance: i64) -> Option<Outage> {
        let mut gaps = self.list("unobserved").map(|it| Outage::parse(outage.subject.clone(), it));
        gaps.find(|gap| (gap.from - tolerance..gap.until + tolerance).contains(&outage.from))
    }

    /// Returns whether the run has seen `outage` begin, and then for long enough.
    fn must_report(&self, outage: &Outage) -> bool {
        let (Some(began), Some(ended)) = (self.began, self.ended) else { return false };
        let visible = Outage { until: outage.until.min(ended), ..outage.clone() };
        let gaps = self.list("unobserved").map(|it| Outage::parse(String::new(), it));
        let unobserved: i64 = gaps.map(|gap| gap.overlap(&visible).max(0)).sum();

        let is_intended = self
            .serviced
            .iter()
            .any(|it| it.subject == outage.subject && (it.from..=it.until).contains(&outage.from));
        outage.from > began + TOLERANCE
            && visible.until - visible.from - unobserved >= MUST_REPORT + TOLERANCE
            && !is_intended
    }
}

/// What has really been down. Times are milliseconds since the Unix epoch.
pub struct Truth {
    outages: Vec<Outage>,
    /// The moments at which an application lost a Ready pod, even if it no longer wanted it.
    losses: Vec<Outage>,
}

impl Truth {
    /// `origin` is the time at which the history starts.
    pub fn new(history: &[Entry], origin: i64, apps: &[Period]) -> Self {
        let mut outages: Vec<Outage> = Vec::new();
        let mut losses = Vec::new();
        let mut counts = BTreeMap::new();
        let mut readiness: BTreeMap<&String, bool> = BTreeMap::new();
        for entry in history {
            let at = origin + i64::try_from(entry.at.as_millis()).expect("a short history");
            let (name, is_ready) = match &entry.fact {
                Fact::Node { name, state } => (name, state.is_ready),
                Fact::Removed { node, is_member: false } => (node, false),
                Fact::Application { name, ready, .. } => {
                    if counts.insert(name, *ready).is_some_and(|before| *ready < before) || *ready == 0 {
                        losses.push(Outage { subject: format!("shop/{name}"), from: at, until: at });
                    }
                    continue;
                }
                _ => continue,
            };
            let was_ready = readiness.insert(name, is_ready) == Some(true);

            if is_ready || matches!(entry.fact, Fact::Removed { .. }) {
                for open in outages.iter_mut().filter(|it| it.subject == *name) {
                    open.until = open.until.min(at);
                }
            } else if was_ready {
                outages.push(Outage { subject: name.clone(), from: at, until: i64::MAX });
            }
        }

        let down = apps.iter().filter(|period| period.is_down);
        outages.extend(down.map(|it| Outage {
            subject: format!("shop/{}", it.app),
            from: it.from,
            until: it.until,
        }));
        Self { outages, losses }
    }

    /// A later process did not see the whole run, so only the first must be complete.
    pub fn check(&self, witness: &Witness, is_whole: bool, reached: &mut BTreeSet<String>) -> Vec<Violation> {
        let reported = witness.reported();
        let mut found = Vec::new();
        for outage in self.outages.iter().filter(|outage| is_whole && witness.must_report(outage)) {
            let kind = if outage.subject.starts_with("shop/") { "application" } else { "node" };
            reached.insert(format!("compared result/{kind}"));
            if !reported.iter().any(|(it, _)| it.matches(outage)) {
                found.push(("result/omitted", outage));
            }
        }

        let may_be_unseen =
            |outage: &Outage| witness.has_undrained_reboot && outage.subject.starts_with("shop/");
        for (outage, json) in reported.iter().filter(|(outage, _)| !may_be_unseen(outage)) {
            // Such an entry claims only that the application has lost a pod while nothing was observed.
            let gap = witness.gap_at_start_of(outage, TOLERANCE).filter(|_| json["is_suspected"] == true);
            let is_true = match gap {
                Some(gap) => self.losses.iter().any(|it| it.matches(&gap) || it.matches(outage)),
                None => self.outages.iter().any(|it| it.matches(outage)),
            };
            if !is_true {
                found.push(("result/invented", outage));
            }

            let is_blamed = json["app"].is_object() && json["node"].is_string() && json["is_over"] == true;
            if is_blamed && witness.gap_at_start_of(outage, -TOLERANCE).is_some() {
                found.push(("result/blamed-unobserved", outage));
            }
        }

        let violation = |(class, outage): (&str, &Outage)| Violation {
            at: Duration::ZERO,
            class: class.to_owned(),
            detail: format!("{outage:?}, with the result {}", witness.result),
        };
        found.into_iter().map(violation).collect()
    }
}
