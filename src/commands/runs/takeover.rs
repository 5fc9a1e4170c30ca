//! `pitstop runs resume` and `pitstop runs abort`: continues a run that another process abandoned, or undoes
//! its changes.

use crate::backend::clock::now;
use crate::commands::run::{RunOptions, confirm, follow};
use crate::domain::base::time::format_age;
use crate::domain::run::progress::text::step_name;
use crate::domain::run::summary::name_nodes;
use crate::domain::run::undo::{UndoPlan, plan_undo};
use crate::domain::{CommandTarget, Exit, Failure, FailureKind, Permit, Policy, RunState, RunView};
use crate::engine::session::{self, Admitted, Launch, Proposal};
use crate::engine::{Backends, Record, verified_plan};
use crate::output::print_notice;
use crate::output::prompt::{self, LinePrompt};
use crate::output::summary::Summary;

/// Shows what comes from the in-cluster copy, and obtains approval for commands that are not configured
/// locally. `--yes` does not approve them.
async fn approve(
    backends: &Backends,
    record: &mut Record,
    aborts: bool,
    options: &RunOptions,
    prompt: &mut LinePrompt,
) -> Result<(), Failure> {
    let review = crate::engine::plan::restore::review(backends, record, aborts)?;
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
        return Err(crate::engine::plan::restore::approval_required(record, &review).with_hint(hint));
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
    let proposal = Box::pin(Proposal::resume(&backends, record, accept, print_notice)).await?;
    let mut prompt = LinePrompt::new();
    approve(&backends, record, false, options, &mut prompt).await?;
    if options.shows_summary() {
        let mut summary = summarize("Resume", record);
        summary.add("Changes", record.describe_leftovers());
        summary.print();
    }
    let admitted = confirm(proposal, policy, options, &mut prompt).await?;
    let run = session::resume(backends, record, admitted, Launch::default())?;
    follow(run, options, policy.context.clone(), prompt).await
}

/// Confirms that the recorded run continues in a Job, which `job` describes.
pub(crate) async fn confirm_detached_resume(
    backends: &Backends,
    proposal: Proposal,
    policy: &Policy,
    record: &Record,
    job: String,
    options: &RunOptions,
) -> Result<Permit, Failure> {
    if options.shows_summary() {
        let mut summary = summarize("Resume", record);
        // The Job will trust these because the user has seen them.
        summary.add("Run", crate::engine::spec::describe_copy(record, backends));
        summary.add("Changes", record.describe_leftovers());
        summary.add("Job", [job]);
        summary.print();
    }
    confirm(proposal, policy, options, &mut LinePrompt::new()).await.map(Admitted::into_permit)
}

/// Confirms and undoes the leftover changes of the recorded run.
pub async fn abort(
    backends: Backends,
    policy: &Policy,
    record: &mut Record,
    options: &RunOptions,
) -> Result<Exit, Failure> {
    let proposal = Proposal::abort(&backends, record)?;
    let mut prompt = LinePrompt::new();
    approve(&backends, record, true, options, &mut prompt).await?;
    if options.shows_summary() {
        let plan = verified_plan(&backends, record)?.map(|(_, view)| plan_undo(&view));
        summarize_undo(record, plan.unwrap_or_default(), options.is_verbose).print();
    }
    let admitted = confirm(proposal, policy, options, &mut prompt).await?;
    let run = session::abort(backends, record, admitted, Launch::default())?;
    follow(run, options, policy.context.clone(), prompt).await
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

/// Returns a failure that names the holder if the lock or a cordon refers to run `id`, whose journal is
/// unavailable.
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
pub(crate) fn print_recovery_hint(view: &RunView) {
    // A resume would only find the same, and the failure has its own hint.
    if view.goal_failure().is_some() {
        return;
    }
    if matches!(view.state, RunState::Failed | RunState::Interrupted) && !view.left.is_empty() {
        let id = &view.id;
        print_notice(&format!(
            "resume with {}, or undo with {}",
            crate::cmd!("pitstop runs resume {}", id),
            crate::cmd!("pitstop runs abort {}", id)
        ));
    }
}
