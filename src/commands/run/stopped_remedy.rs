//! Finds a stopped remedy whose edit is still in effect. A diagnosis would take that edit for the normal state.

use super::RunOptions;
use crate::commands::resolve::ResolveArgs;
use crate::domain::{Exit, Failure, FailureKind, Policy, Request};
use crate::engine::leftovers::{self, LeftBehind};
use crate::engine::plan::repeat::{Executor, find_difference};
use crate::engine::store::unfinished::was_interrupted_recently;
use crate::engine::{Backends, Record, spec};
use crate::output::print_notice;

/// Reports the edits that stopped remedies have left for the PDB in `args`, or for any PDB if it has none.
pub(in crate::commands) async fn report(backends: &Backends, args: &ResolveArgs) -> Option<Record> {
    let mut newest = None;
    for LeftBehind { record, edits } in Box::pin(leftovers::list_remedies(backends)).await {
        let Some(resolution) = record.plan().and_then(|plan| plan.resolve.as_ref()) else { continue };
        let is_wanted = args.budgets.is_empty() || args.budgets.contains(&resolution.budget.to_string());
        if !is_wanted || edits.is_empty() {
            continue;
        }

        let stopped = format!("run {} {}", record.header.run, record.state().verb_phrase());
        for edit in edits {
            print_notice(&format!("{stopped}, and has left a change {}", edit.line()));
        }
        newest.get_or_insert(record);
    }
    newest
}

/// Resumes the stopped remedy if `args` repeat it. Otherwise fails, because a second edit would record the
/// first one as the value to restore.
pub(in crate::commands) async fn resume_or_refuse(
    backends: Backends,
    policy: &Policy,
    args: &ResolveArgs,
    record: &Record,
    options: &RunOptions,
) -> Result<Exit, Failure> {
    let id = &record.header.run;
    if let Some(earlier) = record.plan().map(spec::request_of)
        && let Some(request) = repeated_request(&earlier, args)
        && was_interrupted_recently(record)
    {
        let likeness = request.likeness_to(&earlier);
        if Box::pin(find_difference(&backends, record, likeness, Executor::ThisProcess)).await?.is_none() {
            print_notice("resuming it, because this is the same work");
            return Box::pin(super::resume(backends, policy, id, request, options)).await;
        }
    }

    let abort = crate::cmd!("pitstop runs abort {}", id);
    Err(Failure::new(FailureKind::Denied, format!("the change of run {id} must be reverted first"))
        .with_hint(format!("run {abort}, then repeat this command")))
}

/// Returns the request of `args` for the pods of the `earlier` one, unless `args` select others.
fn repeated_request(earlier: &Request, args: &ResolveArgs) -> Option<Request> {
    let resolution = earlier.resolve.clone()?;
    let has_pod = |name: &String| resolution.targets.iter().any(|target| target.pod.to_string() == *name);
    let has_same_pods = args.pods.len() == resolution.targets.len() && args.pods.iter().all(has_pod);
    let is_same = args.remedy == Some(resolution.remedy)
        && args.is_ahead != resolution.pending.is_empty()
        && args.node.as_ref().is_none_or(|node| earlier.nodes == std::slice::from_ref(node))
        && (args.pods.is_empty() || has_same_pods);
    is_same.then(|| Request {
        accept: args.accept.clone(),
        ..Request::from_resolution(resolution).with_drain(&args.drain)
    })
}
