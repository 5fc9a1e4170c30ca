//! The checks that a scheduled Job makes before it starts or continues a run. They replace the judgment of a
//! person.

use crate::setup::settings::Backends;
use crate::store::journal::Record;
use crate::store::lock::watch_idle;
use pitstop_domain::run::remote::job_of_holder;
use pitstop_domain::{Failure, FailureKind, Kind, LeaseRow, NodeRow, RunId, RunState, RunView, cmd};
use tokio_util::sync::CancellationToken;

/// The state of the maintenance lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LockState {
    Free,
    /// Its holder is renewing it, or is a Job whose next pod will.
    Active(LeaseRow),
    /// A run left it behind, or its holder no longer renews it.
    Abandoned(LeaseRow),
}

/// Watches the maintenance lock until its state is known, which can take one lease duration.
pub async fn observe_lock(backends: &Backends) -> Result<LockState, Failure> {
    let cluster = &backends.cluster;
    let settings = &backends.settings;
    let namespace = &settings.lease_namespace;
    let Some(lock) = cluster.fetch_lease(namespace).await? else { return Ok(LockState::Free) };
    if is_held_by_unfinished_job(backends, &lock).await? {
        return Ok(LockState::Active(lock));
    }
    if lock.failure_note.is_some() {
        return Ok(LockState::Abandoned(lock));
    }

    match watch_idle(cluster, &lock, namespace, settings.timing.poll, &CancellationToken::new()).await {
        Ok(idle) => Ok(idle.map_or(LockState::Free, LockState::Abandoned)),
        Err(error) if error.kind == FailureKind::Denied => Ok(LockState::Active(lock)),
        Err(error) => Err(error.into()),
    }
}

/// Between two pods of a Job, its lock is marked or not renewed. If the Job cannot be read, only the lock
/// counts.
async fn is_held_by_unfinished_job(backends: &Backends, lock: &LeaseRow) -> Result<bool, Failure> {
    let other = job_of_holder(&lock.holder).filter(|_| lock.holder != backends.settings.holder);
    let Some((namespace, job)) = other else { return Ok(false) };
    match backends.cluster.is_job_finished(namespace, job).await {
        Err(error) if error.kind.is_transient() => Err(error.into()),
        result => Ok(matches!(result, Ok(Some(false)))),
    }
}

/// Fails if a run that did not complete has left a node cordoned, unless it is the run that this Job
/// continues.
///
/// The nodes decide this, because a person may have repaired them and because the copies in `records` expire.
pub async fn ensure_no_changed_nodes(
    backends: &Backends,
    records: &[Record],
    continued: Option<&Record>,
) -> Result<(), Failure> {
    let mut rows = backends.cluster.list_node_objects().await?;
    rows.retain(|row| {
        let run = row.cordon.as_ref().and_then(|note| note.run.as_ref());
        !run.zip(continued).is_some_and(|(run, record)| includes_run(record, run))
    });
    let changed: Vec<String> = rows.iter().filter_map(|row| describe_change(row, records)).collect();
    if changed.is_empty() {
        return Ok(());
    }
    Err(failure!(Denied, "an earlier run left a node changed, so no run starts").with_causes(changed))
}

fn describe_change(row: &NodeRow, records: &[Record]) -> Option<String> {
    let node = &row.name;
    let uncordon = cmd!("pitstop uncordon {}", row.name);
    let note = row.cordon.as_ref()?;
    let run = note.run.as_ref()?;
    let owner = records.iter().find(|record| includes_run(record, run));
    if let Some(owner) = owner.filter(|owner| !matches!(owner.state(), RunState::Done | RunState::Aborted)) {
        let id = &owner.header.run;
        let resume = cmd!("pitstop runs resume {}", id);
        let abort = cmd!("pitstop runs abort {}", id);
        return Some(format!(
            "{node} is cordoned by run {id}; resume it with {resume}, or undo it with {abort}"
        ));
    }

    // A cordon or a drain leaves its node cordoned on purpose.
    let is_unintended = note.is_for(Kind::Reboot.rules().name);
    is_unintended.then(|| format!("{node} is cordoned by run {run}; once it is healthy, run {uncordon}"))
}

fn includes_run(record: &Record, run: &RunId) -> bool {
    record.view.as_ref().map(RunView::run_ids).unwrap_or_default().contains(run)
}

/// Fails if kured is installed. It ignores the maintenance lock, so it could reboot a second node at any
/// time.
pub async fn ensure_no_kured(backends: &Backends) -> Result<(), Failure> {
    let is_kured = |name: &str| name.split('-').any(|part| part == "kured");
    let (daemon_sets, _) = backends.cluster.list_daemonsets_and_locks().await?;
    let mut running = daemon_sets.iter().filter(|row| row.desired != Some(0));
    let Some(kured) = running.find(|row| is_kured(&row.name) || is_kured(&row.app)) else { return Ok(()) };
    let namespace = &kured.namespace;
    let name = &kured.name;
    Err(failure!(
        Denied,
        "kured is installed (DaemonSet {namespace}/{name}) and could reboot nodes at the same time"
    )
    .with_hint("uninstall kured, or suspend pitstop's CronJob"))
}
