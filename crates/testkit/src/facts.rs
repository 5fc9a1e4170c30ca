//! Turns the requests and results of a pitstop process into facts of the history.

use crate::history::{Fact, History, Report, Write};
use http::Method;
use pitstop::domain::{
    Change, Outcome, RunChange, RunCommand, RunState, RunView, StepState, TemporaryChange,
};
use serde_json::Value;
use std::path::Path;

/// Returns what an API request changes, or `None` for a read, a review or a dry run.
pub fn write_of(request: &http::request::Parts, body: &[u8]) -> Option<Write> {
    let path = request.uri.path();
    if request.method == Method::GET || path.starts_with("/apis/auth") {
        return None;
    }

    // The journal's copy is large, and its content is irrelevant here.
    let body: Value = if path.contains("/configmaps") {
        Value::Null
    } else {
        serde_json::from_slice(body).unwrap_or_default()
    };
    if request.uri.query().is_some_and(|query| query.contains("dryRun"))
        || !body["deleteOptions"]["dryRun"].is_null()
    {
        return None;
    }
    Some(classify(&request.method, path, &body))
}

pub fn is_lock(path: &str) -> bool {
    path.ends_with("/kube-system/leases") || path.ends_with("/kube-system/leases/pitstop")
}

fn classify(method: &Method, path: &str, body: &Value) -> Write {
    let parts: Vec<&str> = path.split('/').collect();
    match parts[..] {
        _ if is_lock(path) => Write::Lock,
        [.., "nodes", node] if body["spec"]["unschedulable"] == true => Write::Cordon(node.to_owned()),
        [.., "nodes", node] if body["spec"].get("unschedulable").is_some() => {
            Write::Uncordon(node.to_owned())
        }
        [.., "pods", pod, "eviction"] => Write::Evict {
            pod: pod.to_owned(),
            is_pinned: body["deleteOptions"]["preconditions"]["uid"].is_string(),
        },
        [.., "shop", "pods", pod] if method == Method::DELETE => Write::DeletePod(pod.to_owned()),
        _ => Write::Other(format!("{method} {path}")),
    }
}

/// Records a violation if the request to `path` is a cordon or an eviction that no journal under `dir`
/// announces.
pub fn expect_intent(history: &History, dir: &Path, write: &Write, path: &str) {
    let change = match write {
        Write::Cordon(node) => format!("cordon {node}"),
        Write::Evict { pod, .. } => format!("evict {}/{pod}", path.split('/').nth(4).unwrap_or_default()),
        Write::Uncordon(_) | Write::DeletePod(_) | Write::Lock | Write::Other(_) => return,
    };
    expect_journaled(history, dir, change);
}

/// Records a violation unless a journal under `dir` announces `change`.
pub fn expect_journaled(history: &History, dir: &Path, change: String) {
    if !has_journaled(dir, &change) {
        history.add(Fact::Unjournaled { change });
    }
}

/// Returns whether a journal under `dir` announces `change`.
pub fn has_journaled(dir: &Path, change: &str) -> bool {
    search_journals(dir, &format!("\"change\":\"{change}"))
}

/// Searches the newest journal first, and from its end, because that is where a recent intent is.
fn search_journals(path: &Path, text: &str) -> bool {
    if path.extension().is_some_and(|extension| extension == "jsonl") {
        return std::fs::read_to_string(path).is_ok_and(|journal| journal.rfind(text).is_some());
    }
    let mut entries: Vec<_> = std::fs::read_dir(path).into_iter().flatten().flatten().collect();
    entries.sort_by_cached_key(|entry| entry.metadata().and_then(|metadata| metadata.modified()).ok());
    entries.iter().rev().any(|entry| search_journals(&entry.path(), text))
}

/// Returns what the last event of a run reports to its user.
pub fn summarize(view: &RunView, state: RunState, remaining: usize, open: &[Option<Change>]) -> Report {
    let mut undo = view.steps.iter().rev().take_while(|step| step.is_undo);
    // An abort that is repeated appends its steps to those of the failed one.
    let mut seen = Vec::new();
    let has_failed = undo.any(|step| {
        let key = (step.step.kind, &step.step.node);
        let is_latest = !seen.contains(&key);
        seen.push(key);
        is_latest && matches!(step.state, StepState::Ended(Outcome::Failed(_), _))
    });

    let is_complete = state == RunState::Done;
    let is_final = is_complete || state == RunState::Aborted && !has_failed;
    let mut report = Report { is_complete, is_final, remaining, ..Report::default() };
    for change in open.iter().flatten() {
        match change {
            Change::Cordon(node) | Change::Exclude(node) => drop(report.cordons.insert(node.to_string())),
            Change::Tidy(node) | Change::Guard(node) => drop(report.marked.insert(node.to_string())),
            Change::TakeLock => report.has_lock = true,
            Change::Borrow(TemporaryChange::NodesMarked { .. }) => report.has_taints = true,
            Change::Borrow(TemporaryChange::HostPod { .. }) => report.has_host_pods = true,
            Change::Borrow(
                TemporaryChange::BudgetChanged { .. }
                | TemporaryChange::OwnerScaled { .. }
                | TemporaryChange::HpaRaised { .. },
            ) => {
                report.has_setting = true;
            }
            _ => {}
        }
    }
    report
}

/// Returns whether the engine has accepted the user's choice to skip a step, a node or a pod.
pub fn is_skip_by_user(change: &RunChange) -> bool {
    match change {
        RunChange::Child { child, .. } => is_skip_by_user(&child.change),
        RunChange::Decided { command: RunCommand::Skip | RunCommand::SkipPod(_), .. } => true,
        RunChange::Decided { command: RunCommand::ForNode { command, .. }, .. } => {
            **command == RunCommand::Abort
        }
        _ => false,
    }
}
