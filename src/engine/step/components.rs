//! Runs all cluster-wide checks twice and compares the results with the state before the first node. This happens
//! between the nodes of a drain-only roll and at the end of every roll.
//!
//! A node that stays cordoned has not rebooted, so its host is not probed. The checks cover the rest of the cluster,
//! which must now work without it: API servers and leaders, all nodes (including the drained one), static and
//! system-critical pods (an unschedulable one is an offender), networking, DNS and etcd. They ignore the roll's
//! intentional cordons, its own lock, PDBs and the age of backups.

use super::gates::open_gates;
use crate::domain::baseline::Baseline;
use crate::domain::gate::{Gate, GateId};
use crate::domain::ids::NodeName;
use crate::domain::plan::{Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::domain::time::brief;
use crate::engine::gate::{Details, GateInput, GatePhase, ReadingPurpose, Steady, closed, judge, read_at};
use crate::engine::job::{Job, StepEnding};
use crate::engine::settings::Timing;
use std::collections::BTreeSet;
use tokio::time::Instant;

/// Plans the final check of a roll.
pub(in crate::engine) fn plan(timing: &Timing, leaves_cordons: bool) -> Step {
    let mut gates = read_at(GatePhase::End, true);
    gates.retain(|name| !(leaves_cordons && *name == GateId::Cordons));
    Step {
        gates,
        timeout: timing.verify + timing.verify_interval + timing.gates(),
        may_skip: true,
        ..Step::new(
            StepKind::Components,
            format!(
                "every gate of the whole cluster, twice, {} apart, against how it was before the first node",
                brief(timing.verify_interval)
            ),
            crate::cmd!("pitstop check"),
        )
    }
}

/// Plans the cluster check that follows a node's drain in a drain-only roll.
pub(in crate::engine) fn plan_between(node: &NodeName, timing: &Timing) -> Step {
    Step {
        gates: read_at(GatePhase::Between, true),
        timeout: timing.verify + timing.verify_interval + timing.gates(),
        may_skip: true,
        ..Step::on(
            StepKind::Components,
            node,
            format!(
                "check twice, {} apart, that the rest of the cluster is as well without {node} as before the first node",
                brief(timing.verify_interval)
            ),
            crate::cmd!("pitstop check"),
        )
    }
}

/// Returns the node whose run this step belongs to, or `None` for the roll's final check.
fn turn(job: &Job) -> Option<&NodeName> {
    job.shared.plan.parent.as_ref().and(job.step.node.as_ref())
}

fn is_asked(job: &Job, gate: &Gate) -> bool {
    gate.name != GateId::Cordons || !job.shared.turns_stay_cordoned()
}

/// Returns the state before the first node, preferring the roll's baseline to this run's.
fn before(job: &Job) -> Baseline {
    let of_roll = job.shared.siblings.as_ref().and_then(|siblings| siblings.baseline());
    of_roll.unwrap_or_else(|| job.checkpoint().baseline)
}

/// Runs all checks until they pass twice in a row.
///
/// In a node run, a timeout fails the step so that no other node starts. In the final check it is only a warning,
/// because the roll is already complete.
pub(super) async fn look(job: &Job) -> StepEnding {
    let timing = &job.backends().settings.timing;
    let end = Instant::now() + timing.verify;
    let mut passed: Option<(Instant, Box<Steady>)> = None;
    let mut details = Details::default();
    loop {
        let steady = passed.as_ref().map(|(_, steady)| steady.clone());
        let (scene, gates) = read(job, steady, &mut details).await;
        let closed = closed(&gates);
        if closed.is_empty() {
            match &passed {
                Some((first, _)) if first.elapsed() >= timing.verify_interval => {
                    let apart = brief(first.elapsed());
                    return done(job, open_gates(&gates, &format!(" twice, {apart} apart"))).await;
                }
                Some(_) => {}
                None => passed = Some((Instant::now(), Box::new(Steady::of(&scene)))),
            }
            job.say("all gates passed once; the second check follows");
            tokio::time::sleep(timing.verify_interval).await;
            continue;
        }
        passed = None;
        if Instant::now() >= end {
            return give_up(job, &closed).await;
        }
        super::gates::show_closed(job, &closed);
        tokio::time::sleep(timing.poll).await;
    }
}

async fn read(job: &Job, steady: Option<Box<Steady>>, details: &mut Details) -> (GateInput, Vec<Gate>) {
    let beside: BTreeSet<NodeName> =
        if turn(job).is_some() { job.shared.siblings() } else { BTreeSet::new() };
    let purpose = ReadingPurpose::Between {
        is_turn: turn(job).is_some(),
        baseline: Box::new(before(job)),
        steady,
        beside,
    };
    let scene = GateInput::read(job.backends(), None, purpose).await;
    let weigh = |gate: Gate| job.shared.accepted.weigh(gate, job.step.kind).until(job.deadline);
    let gates = judge(&scene).into_iter().filter(|gate| is_asked(job, gate));
    let mut gates: Vec<Gate> = gates.map(weigh).collect();
    details.add(&job.backends().cluster, &mut gates).await;
    for gate in &gates {
        job.show(gate.clone()).await;
    }
    (scene, gates)
}

async fn done(job: &Job, words: String) -> StepEnding {
    if let Some(node) = turn(job) {
        return Ok(Outcome::Done(format!("{words}; {node} stays cordoned")));
    }
    Ok(match super::gates::count_after(job).await {
        Ok(components) => Outcome::Done(format!("{words}; {components}")),
        Err(why) => job.found(&GateId::LastCheck, format!("{words}; {why}")).await,
    })
}

async fn give_up(job: &Job, closed: &[&Gate]) -> StepEnding {
    let mut items: Vec<String> =
        closed.iter().map(|gate| format!("{}: {}", gate.name, gate.evidence)).collect();
    if turn(job).is_none() {
        items.extend(super::gates::count_after(job).await.err());
        return Ok(job.found(&GateId::LastCheck, items.join("; ")).await);
    }
    let report = Report::new(FailureKind::Denied, super::gates::reasons(closed));
    let report = items.into_iter().fold(report, Report::because);
    Err(report.hint("Fix that, then retry. No other node starts meanwhile"))
}
