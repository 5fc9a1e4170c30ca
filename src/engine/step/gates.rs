//! What the steps that read gates share.

use crate::backend::clock::now;
use crate::domain::checklist::{summary, worse};
use crate::domain::etcd::space::nospace_alarm;
use crate::domain::gate::{Gate, Offender, Verdict};
use crate::domain::ids::NodeName;
use crate::domain::plan::StepKind;
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::RunChange;
use crate::domain::text::count;
use crate::domain::time::Stamp;
use crate::engine::checklist;
use crate::engine::gate::{Details, GateInput, ReadingPurpose, closed, is_misconfigured, lasts};
use crate::engine::job::Job;
use crate::engine::prepare::checks::{StepChecks, before_change};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Returns the checks of the current step, with the failures that were accepted for this run.
pub(super) fn checks(job: &Job) -> StepChecks<'_> {
    let (plan, accepted) = (&job.shared.plan, &job.shared.accepted);
    StepChecks { backends: job.backends(), plan, step: &job.step, accepted, siblings: job.shared.siblings() }
}

pub(super) async fn look(
    job: &Job,
    purpose: ReadingPurpose,
    details: &mut Details,
) -> Result<(GateInput, Vec<Gate>), Report> {
    let (scene, gates) = checks(job).read(purpose, details).await?;
    let gates: Vec<Gate> = gates.into_iter().map(|gate| gate.until(job.deadline)).collect();
    for gate in &gates {
        job.show(gate.clone()).await;
    }
    Ok((scene, gates))
}

/// `11 gates passed, 1 accepted`, with `how` after the first word on them; what does not apply is not counted.
pub(super) fn open_gates(gates: &[Gate], how: &str) -> String {
    let passed = gates.iter().filter(|gate| gate.verdict == Verdict::Passed).count();
    let accepted = gates.iter().filter(|gate| matches!(gate.verdict, Verdict::Accepted(_))).count();
    let accepted = if accepted == 0 { String::new() } else { format!(", {accepted} accepted") };
    format!("{} passed{how}{accepted}", count(passed, "gate"))
}

/// The failure of a step whose gates are not all open.
pub(in crate::engine) fn not_passed(gates: &[Gate]) -> Option<Report> {
    let closed = closed(gates);
    if closed.is_empty() {
        return None;
    }
    let message = reasons(&closed);
    let cause = |gate: &&Gate| {
        let is_told = message.contains(&gate.evidence);
        if is_told { gate.name.to_string() } else { format!("{}: {}", gate.name, gate.evidence) }
    };
    let causes: Vec<String> = closed.iter().map(cause).collect();
    let report = causes.iter().fold(Report::new(FailureKind::Denied, message), Report::because);
    let offenders = closed.iter().flat_map(|gate| &gate.offenders);
    let cure = nospace_alarm(gates).into_iter().chain(offenders).find_map(|offender| offender.hint.clone());
    // what did not answer names its own cure
    let is_answered = closed.iter().any(|gate| gate.verdict != Verdict::Unknown);
    let cure = cure.or_else(|| is_answered.then(|| "fix that, then retry".to_owned()));
    Some(match cure {
        Some(cure) => report.hint(cure),
        None => report,
    })
}

/// What is wrong, in one line: `kube-scheduler is missing on cp-2; etcd …`. The causes name the gates.
pub(super) fn reasons(closed: &[&Gate]) -> String {
    if let Some(alarm) = nospace_alarm(closed.iter().copied()) {
        return alarm.words();
    }
    let of = |gate: &&Gate| gate.offenders.first().map_or_else(|| gate.evidence.clone(), Offender::words);
    let mut all: Vec<String> = closed.iter().map(of).collect();
    all.dedup();
    let more = all.len().saturating_sub(NAMED);
    all.truncate(NAMED);
    let more = if more > 0 { format!("; and {more} more") } else { String::new() };
    format!("{}{more}", all.join("; "))
}

const NAMED: usize = 3;
const PATIENCE: Duration = Duration::from_secs(15);
/// and for so long after what it has done itself: an API server may miss its etcd for a while when the leader moves.
pub(super) const PATIENCE_AFTER: Duration = Duration::from_mins(1);

/// A reading in which every gate is passed, and when it began: it is as old as that. What may pass by itself is waited for.
pub(super) async fn pass(job: &Job) -> Result<(Stamp, GateInput, Vec<Gate>), Report> {
    let is_first = job.step.kind == StepKind::Preflight && job.shared.plan.parent.is_none();
    let end = Instant::now() + if is_first { PATIENCE } else { PATIENCE_AFTER };
    let mut details = Details::default();
    loop {
        let began = now();
        let (scene, gates) = look(job, before(job), &mut details).await?;
        is_there(job, &scene)?;
        still_fits(job, &scene)?;
        let closed = closed(&gates);
        // later in a run, a restarting API server or sshd may reject valid credentials for a moment
        let is_permanent = |gate: &&Gate| lasts(gate) || is_first && is_misconfigured(gate, &scene);
        let is_over = Instant::now() >= end || closed.iter().any(is_permanent);
        match not_passed(&gates) {
            None => return Ok((began, scene, gates)),
            // kubeadm went on while no process of this run was there, and its new pods may just begin
            Some(report) if is_over && !super::upgrade::has_begun(job) => return Err(report),
            Some(_) => show_closed(job, &closed),
        }
        tokio::time::sleep(job.backends().settings.timing.poll).await;
    }
}

/// The plan was made by what was known then: steps that it passes over must still be needless.
pub(super) fn still_fits(job: &Job, scene: &GateInput) -> Result<(), Report> {
    let passes_over = |kind: StepKind| {
        job.shared
            .plan
            .steps
            .iter()
            .any(|step| step.kind == kind && step.node == job.step.node && step.not_applicable.is_some())
    };
    let is_short = passes_over(StepKind::Backup) || passes_over(StepKind::MoveLeader);
    if !(scene.is_master && is_short) {
        return Ok(());
    }
    let words =
        format!("{} hosts a control plane or an etcd member, but this plan has no backup of it", job.node()?);
    Err(Report::new(FailureKind::Denied, words).hint("abort, then start again with a new plan"))
}

pub(super) fn before(job: &Job) -> ReadingPurpose {
    before_change(&job.shared.plan, Some(job.shared.lock_run().clone()), job.shared.renewer().is_some())
}

/// The checklist again; `Err` = something is short that was there before, or it cannot be told.
pub(super) async fn count_after(job: &Job) -> Result<String, String> {
    let Some(before) = job.checkpoint().components else {
        return Err(
            "the applications were not counted before, so there is nothing to compare with".to_owned()
        );
    };
    let counted = checklist::count_after(job.backends(), &before).await;
    let components =
        counted.map_err(|why| format!("the applications could not be counted: {}", why.line()))?;
    let (worse, words) = (worse(&components), summary(&components));
    job.shared.events.emit(RunChange::Counted { step: job.index, components }).await;
    if worse.is_empty() { Ok(words) } else { Err(format!("fewer than before: {}", worse.join("; "))) }
}

/// The nodes could be read, and this one is not among them.
pub(super) fn is_there(job: &Job, scene: &GateInput) -> Result<(), Report> {
    let node = job.node()?;
    if scene.nodes().is_ok() && scene.target().is_none() {
        Err(super::node_check::gone(node))
    } else {
        Ok(())
    }
}

pub(super) fn show_closed(job: &Job, closed: &[&Gate]) {
    let names: Vec<&str> = closed.iter().map(|gate| gate.name.as_str()).collect();
    let text = format!("{} not passed yet: {}", count(closed.len(), "gate"), names.join(", "));
    job.say(text);
}

pub(super) fn beside(job: &Job) -> BTreeSet<NodeName> {
    let mut nodes = job.shared.siblings.as_ref().map(|siblings| siblings.under_way()).unwrap_or_default();
    if let Some(own) = &job.step.node {
        nodes.remove(own);
    }
    nodes
}
