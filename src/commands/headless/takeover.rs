//! `pitstop runs resume` and `pitstop runs abort`: continues a run that another process abandoned, or undoes its
//! changes.

use super::prompt::{self, LinePrompt};
use super::run::{ConfirmationInput, RunOptions, confirm, follow};
use super::summary::{Summary, name_nodes};
use super::{Exit, print_notice};
use crate::backend::clock::now;
use crate::domain::run::text::step_name;
use crate::domain::time::format_age;
use crate::domain::undo::{UndoPlan, plan_undo};
use crate::domain::{
    CommandTarget, Failure, FailureKind, GuardInput, Kind, OpId, PermitPurpose, Policy, RunState, RunView,
};
use crate::engine::journal;
use crate::engine::prepare::lock_holder;
use crate::engine::{Backends, PlanInput, Record};
use crate::engine::{check_takeover, resume as resume_run, spec, undo_run, verified_plan};

fn ensure_inactive(record: &Record) -> Result<(), Failure> {
    if !record.is_alive {
        return Ok(());
    }
    let header = record.last_header();
    let message =
        format!("run {} is active in another process ({}, PID {})", header.run, header.holder, header.pid);
    Err(Failure::new(FailureKind::Denied, message)
        .with_hint("use that process, or stop it first if it is stuck"))
}

/// Shows what comes from the in-cluster copy, and obtains approval for commands that are not configured locally. `--yes` does
/// not approve them.
async fn approve(
    backends: &Backends,
    record: &mut Record,
    aborts: bool,
    options: &RunOptions,
    prompt: &mut LinePrompt,
) -> Result<(), Failure> {
    let review = spec::review(backends, record, aborts)?;
    review.details.iter().for_each(|detail| print_notice(detail));
    if review.unapproved.is_empty() {
        return Ok(());
    }
    let is_approved = record.approval.as_ref() == Some(&review.digest);
    if !is_approved && !prompt::is_interactive() {
        let verb = if aborts { "abort" } else { "resume" };
        // a protected context requires an explicit --context, even if it is the current one
        let _target = options.context.is_some().then(|| CommandTarget::current().pinned().enter());
        let command =
            crate::cmd!("pitstop runs {} {} --approve {} --yes", verb, record.header.run, review.digest);
        let hint = format!("review the values, then approve them (keep your other flags): {command}");
        return Err(spec::approval_required(record, &review).with_hint(hint));
    }
    print_notice("values from the in-cluster journal that are not in the local configuration:");
    review.unapproved.iter().for_each(|item| print_notice(&format!("  {item}")));
    let question = "Anyone who can edit the pitstop ConfigMap can change these. Type approve to use them:";
    if !is_approved && prompt.read_line(question).await?.as_deref() != Some("approve") {
        return Err(Failure::new(
            FailureKind::Cancelled,
            "the values were not approved; nothing was changed",
        ));
    }
    record.approval = Some(review.digest);
    Ok(())
}

/// Confirms and resumes the recorded run, then follows it to its end.
pub async fn resume(
    backends: Backends,
    policy: &Policy,
    record: &mut Record,
    options: &RunOptions,
    accept: Vec<(String, String)>,
) -> Result<Exit, Failure> {
    ensure_inactive(record)?;
    check_takeover(record, &backends.settings, false)?;
    let mut request = record.request();
    request.accept.extend(accept);
    let input = match PlanInput::fetch(&backends).await {
        Err(failure) if failure.kind.is_transient() => {
            print_notice(&format!(
                "{}; retrying because a node in this run may be rebooting",
                failure.to_line()
            ));
            PlanInput::fetch_with_retry(backends.clone()).await?
        }
        input => input?,
    };
    spec::check_against_cluster(record, &backends, &input.cluster)?;
    let mut prompt = LinePrompt::new();
    approve(&backends, record, false, options, &mut prompt).await?;
    if options.shows_summary() {
        let mut summary = summarize("Resume", record);
        summary.add("Changes", record.describe_leftovers());
        summary.print();
    }
    let lock = lock_holder(&backends, &request, Some(&record.header.run)).await;
    let guard_input = GuardInput { cluster: Some(&input.cluster), lock: lock.as_deref() };
    let permit_for = PermitPurpose::Resume { request_sent: record.may_have_sent_request() };
    let confirmation = ConfirmationInput { permit_for, policy, request: &request, guard_input };
    let permit = confirm(confirmation, options, &mut prompt).await?;
    // With `--yes`, a resumed roll advances from node to node automatically and is subject to the usual holds.
    let is_automatic = request.kind == Kind::Roll && options.is_confirmed;
    let run = resume_run(backends, record, permit, OpId(1), is_automatic)?;
    follow(run, options, policy.context.clone(), prompt).await
}

/// Confirms and undoes the leftover changes of the recorded run.
pub async fn abort(
    backends: Backends,
    policy: &Policy,
    record: &mut Record,
    options: &RunOptions,
) -> Result<Exit, Failure> {
    ensure_inactive(record)?;
    check_takeover(record, &backends.settings, true)?;
    let mut prompt = LinePrompt::new();
    approve(&backends, record, true, options, &mut prompt).await?;
    let request = record.request();
    if options.shows_summary() {
        let plan = verified_plan(&backends, record)?.map(|(_, view)| plan_undo(&view));
        summarize_undo(record, plan.unwrap_or_default(), options.is_verbose).print();
    }
    let guard_input = GuardInput::default();
    let confirmation =
        ConfirmationInput { permit_for: PermitPurpose::Undo, policy, request: &request, guard_input };
    let permit = confirm(confirmation, options, &mut prompt).await?;
    let state_dir = backends.settings.state_dir.clone();
    let run = undo_run(backends, record, permit, OpId(1), options.is_confirmed)?;
    let exit = follow(run, options, policy.context.clone(), prompt).await?;
    // A completed abort is the intended result of this command, but an interrupted one is not.
    let record = journal::find(&state_dir, Some(record.header.run.as_str()));
    let is_aborted = record.is_ok_and(|record| record.state() == RunState::Aborted);
    Ok(if exit == Exit::Stopped && is_aborted { Exit::Done } else { exit })
}

/// Starts the summary of a resume or an abort, such as `Resume the reboot of cp-2 in prod`.
fn summarize(verb: &str, record: &Record) -> Summary {
    let header = &record.header;
    let operation = record.view.as_ref().map_or_else(|| header.kind.to_string(), RunView::operation_name);
    let nodes =
        if header.nodes.is_empty() { String::new() } else { format!(" of {}", name_nodes(&header.nodes)) };
    let mut summary = Summary::new(format!("{verb} the {operation}{nodes} in {}", header.context));
    let step = record.view.as_ref().and_then(|view| view.steps.get(view.current()?));
    let step = step.map(|step| format!(" at \"{}\"", step_name(&step.step))).unwrap_or_default();
    let age = format_age(now().since(record.last_activity()));
    summary.add("Stopped", [format!("{age} ago{step}; run by {}", record.last_header().holder)]);
    summary
}

fn summarize_undo(record: &Record, plan: UndoPlan, is_verbose: bool) -> Summary {
    let mut summary = summarize("Abort", record);
    for step in &plan.steps {
        summary.add("Undo", [step.what.clone()]);
        summary.add("Undo", is_verbose.then(|| format!("  command: {}", step.command)));
    }
    summary.add("Undo", plan.steps.is_empty().then(|| "nothing to undo".to_owned()));
    summary.add("Remains", plan.remaining);
    summary
}

/// Returns a failure that names the holder if the lock or a cordon refers to run `id`, whose journal is unavailable.
pub async fn explain_missing_journal(backends: &Backends, id: &str) -> Option<Failure> {
    let lease = backends.cluster.fetch_lease(&backends.settings.lease_namespace).await.ok().flatten();
    let lease_holder =
        lease.filter(|row| row.run.as_ref().is_some_and(|run| run.as_str() == id)).map(|row| row.holder);
    let nodes = backends.cluster.list_nodes().await.unwrap_or_default();
    let cordon_holder = nodes
        .into_iter()
        .filter_map(|row| row.cordon)
        .find(|note| note.run.as_ref().is_some_and(|run| run.as_str() == id))
        .map(|note| note.holder);
    let holder = lease_holder.or(cordon_holder)?;
    Some(
        Failure::new(
            FailureKind::Denied,
            format!("run {id} was started by {holder}, and its journal is not stored in the cluster"),
        )
        .with_hint("resume or abort it on that machine"),
    )
}

/// Prints how to resume or abort the run if it failed or was interrupted with leftover changes.
pub(super) fn print_recovery_hint(view: &RunView) {
    if matches!(view.state, RunState::Failed | RunState::Interrupted) && !view.left.is_empty() {
        let id = &view.id;
        print_notice(&format!(
            "resume with {}, or undo with {}",
            crate::cmd!("pitstop runs resume {}", id),
            crate::cmd!("pitstop runs abort {}", id)
        ));
    }
}
