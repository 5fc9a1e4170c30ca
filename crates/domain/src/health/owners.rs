//! What the status of the custom resources behind some pods means for maintenance.
//!
//! `check`, the plans, the dialogs and the runs all take the `operator-health` check from here.

use super::gate::{Gate, GateId, Verdict};
use crate::base::ids::{NodeName, Text};
use crate::base::offender::Offender;
use crate::base::shell;
use crate::base::text::abbreviate;
use crate::base::time::Stamp;
use crate::cluster::owner_status::{Level, OwnerContent, OwnerHealth, OwnerReport, OwnerStatus, Scope};
use crate::cluster::workload::apps::Application;
use crate::forecast::topic::Topic;
use std::collections::BTreeSet;

const MAX_NAMED: usize = 3;

/// What a pod is to its system. Of several pods, the last in this order counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberKind {
    /// It holds no data, so its owner is only quoted.
    Stateless,
    /// It has a volume, but runs to completion.
    RunsToCompletion,
    Data,
}

/// A custom resource, and its members among the pods in question.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnedSystem {
    pub report: OwnerReport,
    pub kind: MemberKind,
    /// The UIDs of the controllers of those members.
    pub controllers: Vec<Text>,
    /// The nodes that run one of them.
    pub nodes: BTreeSet<NodeName>,
    /// The nodes of those that hold data and are Ready.
    pub ready_on: BTreeSet<NodeName>,
    /// Whether it is known to have only one member, so that there is no redundancy to protect.
    pub is_single: bool,
}

impl OwnedSystem {
    pub fn status(&self) -> &OwnerStatus {
        &self.report.status
    }

    /// Returns the ID that accepts this owner alone.
    pub fn id(&self) -> GateId {
        GateId::for_owner(&self.status().key.namespace, &self.status().key.name)
    }

    /// Returns whether it reports a failure while a Ready member is in question. A member that is down may need
    /// the reboot, and a degraded system may stay so for months.
    pub fn is_at_risk(&self) -> bool {
        let OwnerContent::Stated(stated) = &self.report.content else { return false };
        let has_failure =
            stated.by_name.values().any(|it| it.level == Level::Failed && it.scope != Scope::Detail);
        has_failure && stated.health == OwnerHealth::Unhealthy && !self.is_single && !self.ready_on.is_empty()
    }

    /// Returns whether a roll has a status to compare after moving a member.
    pub fn is_comparable(&self) -> bool {
        self.kind != MemberKind::Stateless
            && self.report.reading().known().is_some()
            && !self.report.is_blank()
    }

    /// Returns whether a roll is expected to wait for it. For a pod that runs to completion, the run decides later.
    pub fn is_awaited(&self) -> bool {
        self.kind == MemberKind::Data && self.is_comparable()
    }

    /// Returns whether a roll will repeat a failed read before it decides to wait.
    fn will_be_read_again(&self) -> bool {
        self.kind == MemberKind::Data
            && self.report.content == OwnerContent::Unreadable { is_transient: true }
    }

    fn offender(&self) -> Offender {
        let OwnerStatus { key, text, .. } = self.status();
        let what = format!(
            "({}) {text}, and has a Ready member on {}",
            key.kind,
            abbreviate(&self.ready_on, MAX_NAMED)
        );
        let hint = format!(
            "run {}; if it can lose that member, add --accept {}=\"REASON\"",
            self.status().command(),
            shell::quote(self.id().as_str())
        );
        Offender::new("Owner", &key.name, what).in_namespace(&key.namespace).hint(hint)
    }
}

/// The systems that some pods belong to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnerSurvey {
    pub systems: Vec<OwnedSystem>,
    /// The stateful workloads that lead to no custom resource.
    pub unowned: BTreeSet<Application>,
    /// Why some owners were not read.
    pub gap: Option<String>,
}

impl OwnerSurvey {
    /// Returns the check for work that takes nodes down. An owner for which `is_waived` holds gets a failed check
    /// of its own, to be marked as accepted.
    pub fn gates(&self, is_waived: impl Fn(&GateId) -> bool, at: Stamp) -> Vec<Gate> {
        let at_risk = self.systems.iter().filter(|system| system.is_at_risk());
        let (waived, open): (Vec<&OwnedSystem>, Vec<&OwnedSystem>) =
            at_risk.partition(|system| is_waived(&system.id()));

        let mut gates: Vec<Gate> = waived.iter().map(|it| it.id().failed(vec![it.offender()], at)).collect();
        if open.is_empty() {
            gates.extend(self.advisory_gate(at));
        } else {
            gates.push(GateId::OperatorHealth.failed(open.iter().map(|it| it.offender()).collect(), at));
        }
        gates
    }

    /// Returns the check for an occasion on which no status stops anything, or `None` if there is no owner.
    pub fn advisory_gate(&self, at: Stamp) -> Option<Gate> {
        if self.systems.is_empty() {
            return None;
        }

        let mut doubtful: Vec<&OwnerStatus> = self.statuses().filter(|status| !status.is_healthy()).collect();
        doubtful.sort_by_key(|status| status.health != OwnerHealth::Unhealthy);
        if doubtful.is_empty() {
            return Some(GateId::OperatorHealth.gate(
                Verdict::Passed,
                abbreviate(self.statuses(), MAX_NAMED),
                at,
            ));
        }
        let evidence = format!("only quoted: {}", abbreviate(doubtful, MAX_NAMED));
        Some(GateId::OperatorHealth.gate(Verdict::NotApplicable, evidence, at))
    }

    /// Returns the check of a whole cluster, with a warning for each fault and what a reboot would do about it.
    pub fn check_gate(&self, at: Stamp) -> Option<Gate> {
        let mut gate = match (self.advisory_gate(at), &self.gap) {
            (gate, None) => gate?,
            (None, Some(gap)) => GateId::OperatorHealth.gate(Verdict::NotApplicable, gap, at),
            (Some(gate), Some(gap)) => {
                GateId::OperatorHealth.gate(Verdict::NotApplicable, format!("{}; {gap}", gate.evidence), at)
            }
        };

        for system in self.faulty() {
            let effect =
                if system.is_at_risk() { ", so a reboot stops before it takes a Ready member" } else { "" };
            gate.warnings.push(format!("{}{effect}", system.status()));
        }
        Some(gate)
    }

    pub fn statuses(&self) -> impl Iterator<Item = &OwnerStatus> {
        self.systems.iter().map(OwnedSystem::status)
    }

    /// Iterates over the systems that report a fault.
    pub fn faulty(&self) -> impl Iterator<Item = &OwnedSystem> {
        self.systems.iter().filter(|system| system.status().health == OwnerHealth::Unhealthy)
    }

    /// Returns the nodes after which a roll waits for an owner.
    pub fn awaited_nodes(&self) -> BTreeSet<NodeName> {
        let awaited = self.systems.iter().filter(|system| system.is_awaited());
        awaited.flat_map(|system| system.nodes.iter().cloned()).collect()
    }

    /// Returns labeled rows with up to `limit` owners each. If the run `waits`, they state for which systems.
    /// The faults of other systems are omitted, because they are warnings.
    pub fn rows(&self, waits: bool, limit: usize) -> Vec<(Topic, String)> {
        let mut awaited = Vec::new();
        let mut others = Vec::new();
        for system in &self.systems {
            if waits && system.is_awaited() {
                let is_faulty = system.status().health == OwnerHealth::Unhealthy;
                let caveat = if is_faulty { "; only until that is no worse" } else { "" };
                awaited.push(format!("{}{caveat}", system.status()));
            } else if waits && system.will_be_read_again() {
                awaited.push(format!("{}; the run reads it again", system.status()));
            } else if system.status().health != OwnerHealth::Unhealthy {
                let caveat = if waits { "; the run does not wait for it" } else { "" };
                others.push(format!("{}{caveat}", system.status()));
            }
        }

        let mut rows = labeled(Topic::AwaitedOwners, awaited, limit);
        rows.extend(labeled(Topic::Owners, others, limit));
        if waits && !self.unowned.is_empty() {
            let names = abbreviate(&self.unowned, limit);
            rows.push((
                Topic::Unchecked,
                format!("the members' own health in {names}: no operator reports it"),
            ));
        }
        rows
    }
}

fn labeled(topic: Topic, mut texts: Vec<String>, limit: usize) -> Vec<(Topic, String)> {
    if texts.len() > limit {
        let more = texts.split_off(limit).len();
        texts.push(format!("and {more} more"));
    }
    texts.into_iter().map(|text| (topic, text)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failed_read_does_not_announce_that_a_roll_will_not_wait() {
        for (is_transient, label) in [(true, "Waits for"), (false, "Owners")] {
            let key = OwnerReport::sample(&serde_json::Value::Null).status.key;
            let system = OwnedSystem {
                report: OwnerReport::unreadable(key, "cannot be read".to_owned(), is_transient),
                kind: MemberKind::Data,
                controllers: Vec::new(),
                nodes: BTreeSet::new(),
                ready_on: BTreeSet::new(),
                is_single: false,
            };
            let survey = OwnerSurvey { systems: vec![system], ..OwnerSurvey::default() };
            assert_eq!(survey.rows(true, 1)[0].0.label(), label);
        }
    }
}
