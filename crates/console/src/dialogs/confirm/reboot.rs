//! The three answers that lead the dialog of a reboot, worst first and unknown last: does quorum hold, will the node come
//! back, and will the drain finish? A plain tone marks a question that nothing has answered.

use super::ConfirmDialog;
use super::preflight::{self, CheckReport, PreflightResult};
use crate::dialogs::etcd_facts;
use crate::model::Model;
use crate::widgets::fact::{ANSWER, Fact, FactTone, HINT};
use pitstop_domain::base::text::{capitalize, join, pluralize};
use pitstop_domain::run::summary::{Headline, Weight};
use pitstop_domain::{Gate, GateId, Kind, NodeName, Verdict};

/// Returns the node, if the dialog starts a new reboot.
pub(super) fn node_of(confirm: &ConfirmDialog) -> Option<&NodeName> {
    confirm
        .request
        .nodes
        .first()
        .filter(|_| confirm.request.kind == Kind::Reboot && confirm.earlier.is_none())
}

/// What is known about a reboot at one moment.
pub(super) struct Answers<'a> {
    model: &'a Model,
    node: &'a NodeName,
    /// `None` until the first preflight has ended.
    result: Option<&'a PreflightResult>,
    report: Option<&'a CheckReport>,
    /// What the console's own forecast says about the drain.
    forecast: Option<&'a Headline>,
}

impl<'a> Answers<'a> {
    pub(super) fn new(model: &'a Model, confirm: &'a ConfirmDialog) -> Option<Self> {
        let preflight = preflight::of(model, confirm);
        Some(Self {
            model,
            forecast: confirm.headlines.first(),
            node: node_of(confirm)?,
            result: preflight.and_then(|it| it.result.as_ref()),
            report: preflight.and_then(|it| it.report.as_ref()),
        })
    }

    /// Puts the answers before `facts`. `suspected` is a failure that the watches already show.
    pub(super) fn annotate(&self, suspected: Option<String>, facts: &mut Vec<Fact>) {
        let mut answers = vec![self.quorum(), self.next_boot(), self.drain()];

        let failed = |reason: &str| answer(FactTone::Bad, format!("Preflight failed: {reason}"));
        match self.result {
            None => answers.extend(suspected.as_deref().map(failed)),
            Some(PreflightResult::Passed { checks, warnings, .. }) => {
                answers.extend(self.other_warnings(warnings));
                facts.push(Fact::plain("preflight", format!("{} passed", pluralize(*checks, "check"))));
            }
            Some(PreflightResult::WillNotReturn { warnings, .. }) => {
                answers.extend(self.other_warnings(warnings));
            }
            Some(PreflightResult::Refused(failure) | PreflightResult::Blocked(failure)) => {
                answers.push(failed(&failure.message));
                facts
                    .extend(failure.hint.iter().map(|hint| Fact::with_tone(FactTone::Attention, HINT, hint)));
            }
            Some(PreflightResult::Unknown(failure)) => {
                answers.push(answer(
                    FactTone::Attention,
                    format!("Preflight result unknown: {}", failure.to_line()),
                ));
            }
        }

        answers.sort_by_key(|answer| match answer.tone {
            FactTone::Bad => 0,
            FactTone::Attention => 1,
            FactTone::Good => 2,
            FactTone::Plain | FactTone::Dim => 3,
        });
        facts.splice(0..0, answers);
    }

    fn other_warnings(&self, warnings: &[String]) -> Vec<Fact> {
        let is_of_boot = |warning: &String| self.report.is_some_and(|it| it.boot_warnings.contains(warning));
        warnings.iter().filter(|it| !is_of_boot(it)).map(|it| answer(FactTone::Attention, it)).collect()
    }

    fn gate(&self, id: &GateId) -> Option<&Gate> {
        self.report?.gates.iter().find(|gate| gate.name == *id)
    }

    /// States that the check `id` has not answered the question about `subject`, and why.
    fn unanswered(&self, subject: &str, id: &GateId) -> Fact {
        let state = match (self.result, self.gate(id)) {
            (None, _) => "checking".to_owned(),
            (_, Some(gate)) if gate.verdict != Verdict::Passed => format!("not checked ({})", gate.evidence),
            _ => "not checked".to_owned(),
        };
        answer(FactTone::Plain, format!("{subject}: {state}"))
    }

    fn quorum(&self) -> Fact {
        let Self { model, node, .. } = *self;
        let cluster = &model.known.cluster;
        if cluster.nodes.contains_key(node) && !cluster.hosts_control_plane_or_etcd(node) {
            return answer(FactTone::Good, format!("Quorum is not affected: {node} is a worker"));
        }
        let Some(etcd) = etcd_facts::current(model) else {
            return self.unanswered("Quorum", &GateId::EtcdQuorum);
        };

        // The members are polled more often than the preflight is repeated, so their bad news comes first.
        let mut remaining = None;
        for etcd in etcd.clusters() {
            let (Some(member), Some(quorum)) = (etcd.member_on(node), etcd.quorum()) else { continue };
            let healthy = quorum.healthy_without(member);
            let counts = format!("{healthy} of {} members, {} needed", quorum.voters, quorum.needed());
            if let Some(peer) = etcd.unreliable_peer(node) {
                if etcd.has_faulty_peer(node) {
                    return answer(FactTone::Bad, format!("Quorum is at risk: {peer}"));
                }
                return answer(FactTone::Plain, format!("Quorum: checking ({peer})"));
            }
            if healthy < quorum.needed() {
                return answer(FactTone::Bad, format!("Quorum is lost until {node} is back ({counts})"));
            }

            let peers = etcd.members.iter().filter(|peer| peer.id != member.id && !peer.learner);
            remaining.get_or_insert_with(|| {
                format!("{} are healthy ({counts})", join(peers.map(|it| it.label()), ", "))
            });
        }

        for id in [GateId::EtcdQuorum, GateId::EtcdHealthy, GateId::EtcdRead] {
            match self.gate(&id).map(|gate| &gate.verdict) {
                Some(Verdict::Failed) => {
                    return answer(FactTone::Bad, format!("Quorum is at risk: the check {id} fails"));
                }
                Some(Verdict::Unknown) => return self.unanswered("Quorum", &id),
                _ => {}
            }
        }
        match self.gate(&GateId::EtcdQuorum).filter(|gate| gate.verdict == Verdict::Passed) {
            Some(gate) => answer(
                FactTone::Good,
                format!("Quorum holds: {}", remaining.as_ref().unwrap_or(&gate.evidence)),
            ),
            None => self.unanswered("Quorum", &GateId::EtcdQuorum),
        }
    }

    fn next_boot(&self) -> Fact {
        let node = self.node;
        let gate =
            self.gate(&GateId::NextBoot).filter(|it| matches!(it.verdict, Verdict::Passed | Verdict::Failed));
        let (Some(gate), Some(report)) = (gate, self.report) else {
            return self.unanswered("Next boot", &GateId::NextBoot);
        };

        let mut notes = report.boot_notes.iter();
        let (tone, headline) = if gate.verdict == Verdict::Failed {
            (FactTone::Bad, format!("{node} would not come back"))
        } else if !report.boot_warnings.is_empty() {
            (FactTone::Attention, format!("{node} may not come back as it is"))
        } else if report.is_boot_partial {
            (FactTone::Plain, "Next boot: checked only in part".to_owned())
        } else {
            // The first note is the scope of the check, which the list of checks shows.
            notes.next();
            (FactTone::Good, "Next boot: no fault found".to_owned())
        };

        let mut lines = vec![headline];
        for fault in &gate.offenders {
            lines.push(format!("{} ({})", fault.describe(), fault.hint.as_deref().unwrap_or_default()));
        }
        lines.extend(report.boot_warnings.iter().chain(notes).map(|line| capitalize(line)));
        answer(tone, lines.join("\n"))
    }

    fn drain(&self) -> Fact {
        match (self.forecast, self.result) {
            (Some(forecast), _) if forecast.weight == Weight::Stop => answer(FactTone::Bad, &forecast.text),
            (_, Some(PreflightResult::Passed { block: Some(block), .. })) => {
                answer(FactTone::Bad, format!("Drain: {block}"))
            }
            (Some(forecast), Some(PreflightResult::Passed { .. })) => {
                let tone = if forecast.weight == Weight::Good {
                    FactTone::Good
                } else {
                    preflight::tone_of(forecast.weight)
                };
                answer(tone, &forecast.text)
            }
            (Some(forecast), Some(_)) if forecast.weight == Weight::Good => answer(
                FactTone::Plain,
                "Drain: no PDB blocks it; the rest is checked once the preflight passes",
            ),
            _ => self.unanswered("Drain", &GateId::DrainBlocked),
        }
    }
}

fn answer(tone: FactTone, text: impl Into<String>) -> Fact {
    Fact::with_tone(tone, ANSWER, text)
}
