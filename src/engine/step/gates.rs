//! Helpers shared by the steps that run safety checks.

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

/// Reads the cluster, evaluates all checks for the step's node and publishes the results.
///
/// The etcd hashes are compared only once every other check passes.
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

/// Formats a summary such as `11 gates passed, 1 accepted`, with `qualifier` inserted after "passed". Inapplicable
/// checks are not counted.
pub(super) fn open_gates(gates: &[Gate], how: &str) -> String {
    let passed = gates.iter().filter(|gate| gate.verdict == Verdict::Passed).count();
    let accepted = gates.iter().filter(|gate| matches!(gate.verdict, Verdict::Accepted(_))).count();
    let accepted = if accepted == 0 { String::new() } else { format!(", {accepted} accepted") };
    format!("{} passed{how}{accepted}", count(passed, "gate"))
}

/// Returns the step's failure if any check did not pass.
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
    // A check with an unknown result already includes its own hint.
    let is_answered = closed.iter().any(|gate| gate.verdict != Verdict::Unknown);
    let cure = cure.or_else(|| is_answered.then(|| "fix that, then retry".to_owned()));
    Some(match cure {
        Some(cure) => report.hint(cure),
        None => report,
    })
}

/// Summarizes the failing checks in one line, for example `kube-scheduler is missing on cp-2`. The check names are left
/// to the failure's causes.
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
/// How long the initial preflight waits for transient failures to clear.
const PATIENCE: Duration = Duration::from_secs(15);
/// How long checks wait for transient failures once the run has made changes. An API server may briefly lose etcd when
/// the leader moves.
pub(super) const PATIENCE_AFTER: Duration = Duration::from_mins(1);

/// Polls until all checks pass, failing early on a failure that is not transient.
///
/// Returns the passing results with the time that their round started, which determines their age.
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
            // Keep waiting during an upgrade: kubeadm may have continued while the run was interrupted, and its new
            // pods may still be starting.
            Some(report) if is_over && !super::upgrade::has_begun(job) => return Err(report),
            Some(_) => show_closed(job, &closed),
        }
        tokio::time::sleep(job.backends().settings.timing.poll).await;
    }
}

/// Fails if the plan skips the backup or the leader transfer although the node now hosts a control plane or an etcd
/// member.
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

/// Returns the purpose for checks that run before the node is serviced or replaced.
pub(super) fn before(job: &Job) -> ReadingPurpose {
    before_change(&job.shared.plan, Some(job.shared.lock_run().clone()), job.shared.renewer().is_some())
}

/// Recounts the components and returns a summary. Fails if any has fewer pods than before or the counts cannot be
/// compared.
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

/// Fails if the nodes were listed successfully and the step's node is not among them.
pub(super) fn is_there(job: &Job, scene: &GateInput) -> Result<(), Report> {
    let node = job.node()?;
    if scene.nodes().is_ok() && scene.target().is_none() {
        Err(super::node_check::gone(node))
    } else {
        Ok(())
    }
}

/// Reports the failing checks as progress.
pub(super) fn show_closed(job: &Job, closed: &[&Gate]) {
    let names: Vec<&str> = closed.iter().map(|gate| gate.name.as_str()).collect();
    let text = format!("{} not passed yet: {}", count(closed.len(), "gate"), names.join(", "));
    job.say(text);
}

/// Returns the other nodes of the roll whose runs are in progress.
pub(super) fn beside(job: &Job) -> BTreeSet<NodeName> {
    let mut nodes = job.shared.siblings.as_ref().map(|siblings| siblings.under_way()).unwrap_or_default();
    if let Some(own) = &job.step.node {
        nodes.remove(own);
    }
    nodes
}
